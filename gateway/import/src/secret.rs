//! Secrets of the source, which the result refers to as environment variables.

use std::collections::{BTreeMap, BTreeSet};

use crate::source::{Notes, SourceNode, Value};

/// The environment variables that the notes ask the operator to set.
#[derive(Debug, Default)]
pub(crate) struct EnvVariables {
    names: BTreeSet<String>,
    /// Variables for addresses that the source contains only in part.
    addresses: BTreeMap<String, String>,
    /// References by the secret value of a header, which many entries may repeat.
    headers: BTreeMap<String, String>,
}

impl Notes {
    /// Returns the reference for a secret. If the source has no reference to a
    /// variable, a new one is named after `hint`, and a note asks to set it.
    pub(crate) fn secret(&mut self, node: &SourceNode, hint: &[&str]) -> String {
        if let Some(reference) = reference(node) {
            return reference;
        }
        let name = self.new_variable(hint);
        let why = match &node.value {
            Value::Text(text) if text.starts_with("vault.") => {
                format!("set the environment variable {name}: Tyr does not read vault references")
            }
            _ => format!("set the environment variable {name} to this value"),
        };
        self.add(node, why);
        format!("env.{name}")
    }

    /// Returns the fields of a mapping of headers or variables. Any of its values may be a secret.
    pub(crate) fn secrets(
        &mut self,
        entries: &[(String, SourceNode)],
        owner: &str,
    ) -> Vec<(String, String)> {
        let entries = entries.iter();
        entries
            .map(|(name, node)| (name.clone(), self.secret(node, &[owner, name])))
            .collect()
    }

    /// Returns the headers for a provider. Those that Tyr would refuse stay unread.
    pub(crate) fn headers(
        &mut self,
        entries: &[(String, SourceNode)],
        owner: &str,
    ) -> Vec<(String, String)> {
        let header = |(name, node): &(String, SourceNode)| {
            let name = name.to_ascii_lowercase();
            let is_name = !name.is_empty()
                && name
                    .bytes()
                    .all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it));
            let text = node.peek_text().filter(|it| {
                is_name && !it.is_empty() && !gateway_config::RESERVED_HEADERS.contains(&&*name)
            })?;
            let is_plain = text.trim() == text
                && text.bytes().all(|it| matches!(it, b' '..=b'~'))
                && !text.starts_with("file.");
            node.mark_all_read();
            if is_plain && !may_be_secret(&name, text) {
                return Some((name, text.to_owned()));
            }
            let known = self.env.headers.get(text).cloned();
            let reference = known.unwrap_or_else(|| self.secret(node, &[owner, &name]));
            self.env.headers.insert(text.to_owned(), reference.clone());
            Some((name, reference))
        };
        BTreeMap::from_iter(entries.iter().filter_map(header))
            .into_iter()
            .collect()
    }

    /// Returns a reference to a new variable for a secret that the source lacks.
    pub(crate) fn missing_secret(&mut self, node: &SourceNode, hint: &[&str], why: &str) -> String {
        let name = self.new_variable(hint);
        self.at(
            &node.at,
            format!("set the environment variable {name}: {why}"),
        );
        format!("env.{name}")
    }

    /// Returns an address as text or as a reference to a variable. An address with a
    /// password is treated as a secret.
    pub(crate) fn address(&mut self, node: &SourceNode, hint: &[&str]) -> Option<String> {
        if let Some(reference) = reference(node) {
            return Some(reference);
        }
        let text = node.as_text()?;
        if crate::address::has_password(text) || text.starts_with("file.") {
            return Some(self.secret(node, hint));
        }
        Some(text.to_owned())
    }

    /// Returns a reference to the variable for an address with a part that only the
    /// environment has, written as `$NAME`.
    pub(crate) fn address_variable(
        &mut self,
        node: &SourceNode,
        hint: &[&str],
        address: &str,
    ) -> String {
        if let Some(known) = self.env.addresses.get(address) {
            return format!("env.{known}");
        }
        let name = self.new_variable(hint);
        let why = format!("set the environment variable {name} to {address}");
        self.at(&node.at, why);
        self.env.addresses.insert(address.to_owned(), name.clone());
        format!("env.{name}")
    }

    /// Returns a name such as `TYR_OPENAI_MAIN_KEY`, with a number if it is in use.
    fn new_variable(&mut self, hint: &[&str]) -> String {
        let word = |c: char| {
            if c.is_ascii_alphanumeric() {
                c.to_ascii_uppercase()
            } else {
                '_'
            }
        };
        let mut stem: String = hint.join("_").chars().map(word).collect();
        stem.truncate(80);
        let stem = format!("TYR_{}", stem.trim_matches('_'));
        let mut name = stem.clone();
        let mut number = 1;
        while !self.env.names.insert(name.clone()) {
            number += 1;
            name = format!("{stem}_{number}");
        }
        name
    }
}

/// Returns the environment variable that a value refers to, in any syntax of the
/// sources: `env.NAME`, `os.environ/NAME`, `{type: env, ref: NAME}`,
/// `{env_var: NAME}`.
pub(crate) fn variable(node: &SourceNode) -> Option<String> {
    let text = match &node.value {
        Value::Text(text) => text.as_str(),
        Value::Map(_) => {
            let named = |name: &str| match &node.field(name)?.value {
                Value::Text(text) => Some(text.as_str()),
                _ => None,
            };
            let is_env = named("type") == Some("env");
            match named("ref").filter(|_| is_env).or_else(|| named("env_var")) {
                Some(name) => return is_name(name.trim_start_matches("env.")),
                None => named("value")?,
            }
        }
        _ => return None,
    };
    let name = text
        .strip_prefix("env.")
        .or_else(|| text.strip_prefix("os.environ/"))?;
    is_name(name)
}

/// Returns Tyr's reference to the variable that a value refers to, and marks the value as read.
pub(crate) fn reference(node: &SourceNode) -> Option<String> {
    let name = variable(node)?;
    node.mark_all_read();
    Some(format!("env.{name}"))
}

/// Returns true if a field must not be written into the result as it is.
pub(crate) fn may_be_secret(name: &str, value: &str) -> bool {
    let name = name.to_ascii_lowercase().replace("tokens", "");
    [
        "auth",
        "cookie",
        "credential",
        "key",
        "pass",
        "secret",
        "signature",
        "token",
    ]
    .iter()
    .any(|word| name.contains(word))
        || value.starts_with("env.")
        || value.contains("os.environ/")
        || gateway_content::secret_detector::redact(value) != value
}

fn is_name(name: &str) -> Option<String> {
    let starts = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    (starts && plain).then(|| name.to_owned())
}

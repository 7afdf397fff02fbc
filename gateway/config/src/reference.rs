//! References in the configuration: `env.NAME` and `file.PATH`.
//!
//! A reference is read only on request, and error messages never contain its
//! value. Relative paths are relative to the working directory.

use std::collections::BTreeMap;
use std::env;
use std::path::{Path, PathBuf};

use gateway_net::upstream::Secret;

use crate::load::bytes;

/// The values of `file.` references, by the path that is opened.
pub type FileValues = BTreeMap<PathBuf, Secret>;

/// The `$comment` that marks the fields of the JSON Schema in which references are resolved.
pub(crate) const TAKES_REFERENCES: &str = "May be `env.NAME` or `file.PATH`.";

/// Returns true if a text is a reference, `env.…` or `file.…`.
pub fn is_reference(text: &str) -> bool {
    text.starts_with("env.") || text.starts_with("file.")
}

/// The environment variables and files from which `env.NAME` and `file.PATH` references get their values.
#[derive(Clone, Debug)]
pub struct Environment {
    /// The environment variables. `None` reads the variables of this process.
    variables: Option<BTreeMap<String, String>>,
    /// Base of relative paths; empty for the working directory.
    folder: PathBuf,
    /// Values that are used in place of the files on disk.
    pinned: FileValues,
}

impl Environment {
    /// This process's variables and working directory.
    pub fn of_process() -> Self {
        Environment {
            variables: None,
            folder: PathBuf::new(),
            pinned: FileValues::new(),
        }
    }

    /// Returns an environment with these variables, in which file paths are relative to `folder`.
    pub fn of(variables: BTreeMap<String, String>, folder: PathBuf) -> Self {
        Environment {
            variables: Some(variables),
            folder,
            pinned: FileValues::new(),
        }
    }

    /// Returns a copy that takes these values instead of reading the files on disk.
    pub fn with_files(&self, pinned: FileValues) -> Self {
        Environment {
            pinned,
            ..self.clone()
        }
    }

    /// Returns the text itself, or the value that it refers to.
    ///
    /// # Errors
    ///
    /// Says why the reference cannot be read, without any part of the value.
    pub fn secret(&self, text: &str) -> Result<String, String> {
        match References::Resolve(self).read(text)? {
            ResolvedText::Text(text) => Ok(text),
            ResolvedText::Unread => Err("the reference was not read".to_owned()),
        }
    }

    /// Returns the variables whose names `is_wanted` accepts, for code that does its own lookups.
    pub(crate) fn variables(&self, is_wanted: impl Fn(&str) -> bool) -> BTreeMap<String, String> {
        let all = match &self.variables {
            Some(variables) => variables.clone(),
            None => env::vars_os()
                .filter_map(|(name, value)| {
                    Some((name.into_string().ok()?, value.into_string().ok()?))
                })
                .collect(),
        };
        all.into_iter()
            .filter(|(name, _)| is_wanted(name))
            .collect()
    }

    /// Returns the name and value of a proxy variable, such as `HTTPS_PROXY`. As in curl, the
    /// lower-case name takes precedence.
    pub fn proxy_variable(&self, name: &str) -> Option<(String, String)> {
        let mut names = [name.to_lowercase(), name.to_owned()].into_iter();
        names.find_map(|name| self.variable(&name).ok().map(|value| (name, value)))
    }

    fn variable(&self, name: &str) -> Result<String, String> {
        let value = match &self.variables {
            Some(variables) => variables.get(name).cloned(),
            None => match env::var(name) {
                Ok(value) => Some(value),
                Err(env::VarError::NotPresent) => None,
                Err(env::VarError::NotUnicode(_)) => {
                    return Err(format!("the environment variable {name} is not UTF-8"));
                }
            },
        };
        match value {
            None => Err(format!("the environment variable {name} is not set")),
            Some(value) if value.is_empty() => {
                Err(format!("the environment variable {name} is empty"))
            }
            Some(value) => Ok(value),
        }
    }

    /// Returns the location of a referenced file, taking a relative path from this environment's
    /// directory.
    pub(crate) fn locate(&self, path: &str) -> PathBuf {
        self.folder.join(path)
    }

    fn content(&self, path: &str) -> Result<String, String> {
        let located = self.locate(path);
        match self.pinned.get(&located) {
            Some(value) => Ok(value.expose().to_owned()),
            None => file_value(&located).map_err(|fault| format!("the file {path} {fault}")),
        }
    }
}

/// Reads the files at `paths`, and skips any that is missing, empty or not text.
pub fn file_values<'a>(paths: impl IntoIterator<Item = &'a PathBuf>) -> FileValues {
    let read = |path: &PathBuf| Some((path.clone(), Secret::new(file_value(path).ok()?)));
    paths.into_iter().filter_map(read).collect()
}

fn file_value(path: &Path) -> Result<String, String> {
    let content = bytes(path).map_err(|error| format!("cannot be read: {error}"))?;
    let text = crate::encoding::decode(&content).map_err(|_| "is not UTF-8")?;
    // Editors and `echo` add a trailing newline, which is not part of the secret.
    match text.trim_ascii_end() {
        "" => Err("is empty".to_owned()),
        text => Ok(text.to_owned()),
    }
}

/// The directory for settings of the user who runs this process.
pub fn user_directory() -> Option<PathBuf> {
    let named = std::env::var_os("XDG_CONFIG_HOME").filter(|directory| !directory.is_empty());
    let home = || Some(PathBuf::from(std::env::var_os("HOME")?).join(".config"));
    named.map(PathBuf::from).or_else(home)
}

/// The host name, on Linux. `None` if it is unknown or not printable ASCII.
pub fn host_name() -> Option<String> {
    let text = std::fs::read_to_string("/proc/sys/kernel/hostname").ok()?;
    let name = text.trim();
    let plain = name.chars().all(|c| c.is_ascii_graphic());
    (plain && !name.is_empty()).then(|| name.to_owned())
}

/// Whether `env.NAME` and `file.PATH` references are replaced by their values, or only checked for syntax.
#[derive(Clone, Copy, Debug)]
pub enum References<'a> {
    /// Read references from this environment. A missing variable or file is reported as a problem.
    Resolve(&'a Environment),
    /// Check only the syntax of references, without reading them.
    Skip,
}

/// The result of resolving a text that may be a reference.
#[derive(Debug, PartialEq, Eq)]
pub enum ResolvedText {
    /// The literal text, or the value that the reference points to.
    Text(String),
    /// An `env.` or `file.` reference whose value is unknown, because `References::Skip` is in effect.
    Unread,
}

/// A text, parsed as a literal or a reference.
#[derive(Debug, PartialEq, Eq)]
pub enum TextSource<'a> {
    Literal(&'a str),
    Variable(&'a str),
    FilePath(&'a str),
}

/// Parses a text. A malformed reference is an error.
pub fn text_source(text: &str) -> Result<TextSource<'_>, String> {
    if let Some(name) = text.strip_prefix("env.") {
        let starts = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_');
        let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
        return if starts && plain {
            Ok(TextSource::Variable(name))
        } else {
            Err("expected the name of an environment variable after `env.`".to_owned())
        };
    }
    if let Some(path) = text.strip_prefix("file.") {
        return if path.trim().is_empty() || path.contains('\0') {
            Err("expected a path after `file.`".to_owned())
        } else {
            Ok(TextSource::FilePath(path))
        };
    }
    if let Some(name) = foreign(text) {
        return Err(format!(
            "references of the form `{text}` are not supported: write `env.{name}`"
        ));
    }
    Ok(TextSource::Literal(text))
}

/// Returns the variable name if `text` is a reference in the syntax of Compose,
/// Helm or LiteLLM. Used literally, it would be a secret that everybody knows.
fn foreign(text: &str) -> Option<&str> {
    let braced = text
        .strip_prefix("${")
        .and_then(|text| text.strip_suffix('}'));
    // In `${NAME:-value}`, the name ends where the default begins.
    let braced = braced.map(|text| text.split([':', '-', '?']).next().unwrap_or(text));
    let name = braced.or_else(|| text.strip_prefix("os.environ/"))?;
    let plain = name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    (plain && !name.is_empty()).then_some(name)
}

impl References<'_> {
    /// Returns a literal text unchanged, or the value that a reference points to.
    pub fn read(&self, text: &str) -> Result<ResolvedText, String> {
        Ok(match (text_source(text)?, self) {
            (TextSource::Literal(text), _) => ResolvedText::Text(text.to_owned()),
            (_, References::Skip) => ResolvedText::Unread,
            (TextSource::Variable(name), References::Resolve(environment)) => {
                ResolvedText::Text(environment.variable(name)?)
            }
            (TextSource::FilePath(path), References::Resolve(environment)) => {
                ResolvedText::Text(environment.content(path)?)
            }
        })
    }

    /// Checks that a file named in the configuration can be read. Always succeeds with `References::Skip`.
    pub(crate) fn opens(&self, path: &Path) -> Result<(), String> {
        let References::Resolve(environment) = self else {
            return Ok(());
        };
        bytes(&environment.folder.join(path))
            .map(|_| ())
            .map_err(|error| format!("the file {} cannot be read: {error}", path.display()))
    }
}

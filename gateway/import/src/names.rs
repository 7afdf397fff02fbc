//! Valid and unique names for entities that the source names freely.

use std::cell::LazyCell;
use std::collections::BTreeSet;
use std::sync::LazyLock;

use gateway_config::file::text::{MCP_NAME, MODEL_NAME, NAME, PROVIDER_NAME};
use regex::Regex;

use crate::source::{Notes, SourcePosition};

/// Why a name of a model is refused.
pub(crate) const INVALID_MODEL: &str =
    "a model name has 1 to 80 printable characters, or up to 200 in ASCII";

/// Hands out unique names for one kind of entity, and remembers the names in use.
#[derive(Debug, Default)]
pub(crate) struct NameAllocator(BTreeSet<String>);

/// The characters that a name may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Alphabet {
    Any,
    Model,
    Provider,
    McpServer,
}

impl Alphabet {
    /// Returns true if the configuration accepts the name.
    fn allows(self, name: &str) -> bool {
        static PATTERNS: LazyLock<[Regex; 4]> = LazyLock::new(|| {
            [NAME, MODEL_NAME, PROVIDER_NAME, MCP_NAME]
                .map(|pattern| Regex::new(pattern).expect("the schema compiles the same patterns"))
        });
        let [any, model, provider, mcp_server] = &*PATTERNS;
        let pattern = match self {
            Alphabet::Any => any,
            Alphabet::Model => model,
            Alphabet::Provider => provider,
            Alphabet::McpServer => mcp_server,
        };
        pattern.is_match(name)
    }

    /// Returns a valid name that resembles `wanted`, and is short enough for a numeric suffix.
    fn stem(self, wanted: &str) -> String {
        let mut stem = String::new();
        for letter in wanted.trim().chars() {
            let fits = |it: &char| self.allows(&format!("{stem}{it}-99999"));
            stem.extend([letter, '_'].into_iter().find(fits));
        }
        match stem.trim_end() {
            "" => "unnamed".to_owned(),
            stem => stem.to_owned(),
        }
    }
}

impl NameAllocator {
    /// Returns `wanted`, or a similar name if `wanted` is invalid or in use. Adds a
    /// note if the name changes.
    pub(crate) fn take(
        &mut self,
        notes: &mut Notes,
        at: &SourcePosition,
        wanted: &str,
        alphabet: Alphabet,
    ) -> String {
        let name = self.fit(wanted, alphabet, |_| true);
        if name != wanted {
            notes.at(
                at,
                format!("renamed to `{name}`: the original name is invalid in Tyr or in use"),
            );
        }
        name
    }

    /// Like `take`, but adds no note and returns only names that `accepts` allows.
    pub(crate) fn fit(
        &mut self,
        wanted: &str,
        alphabet: Alphabet,
        accepts: impl Fn(&str) -> bool,
    ) -> String {
        let stem = LazyCell::new(|| alphabet.stem(wanted));
        let mut name = if alphabet.allows(wanted) {
            wanted.to_owned()
        } else {
            stem.clone()
        };
        let mut number = 1;
        while !accepts(&name) || !self.0.insert(name.clone()) {
            number += 1;
            name = format!("{}-{number}", *stem);
        }
        name
    }
}

/// Returns true if `name` is a valid model name in Tyr.
pub(crate) fn is_model(name: &str) -> bool {
    Alphabet::Model.allows(name) && !name.contains('*')
}

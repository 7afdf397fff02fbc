//! The names of tools in other protocols.
//!
//! This API groups tools in namespaces and has tools of its own that clients run. Other protocols
//! have one list of functions, and a call is mapped back without the request. So the function's
//! name says which tool it is: `namespace--name`.

use super::builtin_tools::{self, BuiltinTool};

const SEPARATOR: &str = "--";

/// The namespace of tools that are in none.
const DEFAULT_NAMESPACE: &str = "functions";

/// The namespace of this API's own tools.
const BUILTIN_NAMESPACE: &str = "openai";

/// A tool as this API identifies it.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum ToolName<'a> {
    /// A function or a custom tool of the caller.
    Own {
        /// `None`: the default one.
        namespace: Option<&'a str>,
        name: &'a str,
    },
    /// A tool of this API that the client runs.
    Builtin(&'static BuiltinTool),
}

impl<'a> ToolName<'a> {
    /// Reads the name of a function.
    pub(super) fn parse(flat: &'a str) -> Self {
        let (namespace, name) = match flat.split_once(SEPARATOR) {
            Some((BUILTIN_NAMESPACE, kind)) => {
                if let Some(tool) = builtin_tools::by_kind(kind) {
                    return ToolName::Builtin(tool);
                }
                (Some(BUILTIN_NAMESPACE), kind)
            }
            Some((DEFAULT_NAMESPACE, name)) => (None, name),
            Some((namespace, name)) if !namespace.is_empty() => (Some(namespace), name),
            _ => (None, flat),
        };
        ToolName::Own { namespace, name }
    }

    /// The name of the function. `None` if it could not be mapped back.
    pub(super) fn flatten(self) -> Option<String> {
        let flat = match self {
            ToolName::Builtin(tool) => [BUILTIN_NAMESPACE, tool.kind].join(SEPARATOR),
            ToolName::Own { namespace, name } => match namespace {
                Some(namespace) => [namespace, name].join(SEPARATOR),
                None if name.contains(SEPARATOR) => [DEFAULT_NAMESPACE, name].join(SEPARATOR),
                None => name.to_owned(),
            },
        };
        (ToolName::parse(&flat) == self).then_some(flat)
    }

    /// A tool of the caller.
    pub(super) fn own(namespace: Option<&'a str>, name: &'a str) -> Self {
        let namespace = namespace.filter(|it| !it.is_empty() && *it != DEFAULT_NAMESPACE);
        ToolName::Own { namespace, name }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_mapped_back() {
        for (namespace, name, flat) in [
            (None, "exec", "exec"),
            (Some("functions"), "exec", "exec"),
            (Some(""), "mcp__git__log", "mcp__git__log"),
            (None, "my--tool", "functions--my--tool"),
            (None, "--x", "functions----x"),
            (Some("goals"), "get", "goals--get"),
            (Some("a"), "-b", "a---b"),
            (Some("a"), "b--c", "a--b--c"),
            (Some("openai"), "search", "openai--search"),
        ] {
            let tool = ToolName::own(namespace, name);
            assert_eq!(tool.flatten().as_deref(), Some(flat));
            assert_eq!(ToolName::parse(flat), tool);
        }
        let shell = ToolName::parse("openai--local_shell");
        assert!(matches!(shell, ToolName::Builtin(_)), "{shell:?}");
        assert_eq!(shell.flatten().as_deref(), Some("openai--local_shell"));
    }

    #[test]
    fn ambiguous_names_are_refused() {
        for (namespace, name) in [("a-", "b"), ("a--b", "c"), ("openai", "local_shell")] {
            assert_eq!(ToolName::own(Some(namespace), name).flatten(), None);
        }
    }
}

//! The names of tools and prompts for clients: `SERVER__TOOL`.
//!
//! Anthropic and OpenAI accept 1 to 64 letters, digits, `_` and `-`. A name that does not fit, or
//! could be read in two ways, gets a part of its hash, so that it is unique and the same on every
//! node.

use sha2::{Digest, Sha256};

/// Between the names of the server and of the tool.
const SEPARATOR: &str = "__";
/// Longest name.
const NAME_MAX: usize = 64;
/// Bytes of a hash in a name.
const HASH_BYTES: usize = 4;

/// Returns the name that clients use.
pub fn exposed(server: &str, name: &str) -> String {
    let plain = format!("{server}{SEPARATOR}{name}");
    let fits = plain.len() <= NAME_MAX && plain.bytes().all(is_allowed);
    if fits && is_plain(server) && !has_hash(&plain) {
        return plain;
    }
    let hash = Sha256::digest(format!("{server}/{name}"));
    let mut short: String = plain
        .chars()
        .map(|letter| match letter {
            letter if letter.is_ascii() && is_allowed(letter as u8) => letter,
            _ => '_',
        })
        .take(NAME_MAX - 2 * HASH_BYTES - 1)
        .collect();
    short.push('_');
    short + &hex::encode(&hash[..HASH_BYTES])
}

/// Returns the server and its own name for the tool; `None` if the name has a hash and has to be
/// looked up.
pub fn split(exposed: &str) -> Option<(&str, &str)> {
    let (server, name) = exposed.split_once(SEPARATOR)?;
    (self::exposed(server, name) == exposed).then_some((server, name))
}

/// Returns true if a pattern covers the tool that a model calls by this name. An MCP tool has several
/// names: `SERVER/TOOL`, `SERVER__TOOL`, and `mcp__ALIAS__SERVER__TOOL` at a coding agent.
pub fn covers(pattern: &str, name: &str) -> bool {
    let common = match pattern.split_once('/') {
        Some((server, tool)) if !pattern.contains('*') => exposed(server, tool),
        Some(_) => pattern.replacen('/', SEPARATOR, 1),
        None => without_alias(pattern).to_owned(),
    };
    // A pattern without a server, such as `Write`, is not meant for the tools of any server.
    policy::name_matches(pattern, name)
        || common.contains(SEPARATOR) && policy::name_matches(&common, without_alias(name))
}

/// Removes the prefix of a coding agent. For a server that it reaches without Tyr, the alias stays.
fn without_alias(name: &str) -> &str {
    let Some(rest) = name.strip_prefix("mcp__") else {
        return name;
    };
    let own = rest.split_once(SEPARATOR).map(|(_, own)| own);
    own.filter(|own| own.contains(SEPARATOR)).unwrap_or(rest)
}

/// Returns true if the first separator in a name ends this server's name.
fn is_plain(server: &str) -> bool {
    !server.contains(SEPARATOR) && !server.ends_with('_')
}

/// Returns true for a name that ends like those with a hash.
fn has_hash(name: &str) -> bool {
    let hash = name.rsplit_once('_').map_or("", |(_, end)| end);
    hash.len() == 2 * HASH_BYTES && hash.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn is_allowed(byte: u8) -> bool {
    byte.is_ascii_alphanumeric() || byte == b'_' || byte == b'-'
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn names() {
        assert_eq!(exposed("files", "read_file"), "files__read_file");
        for (server, tool, start) in [
            ("files", "fs.read", "files__fs_read_"),
            ("files", "ключ", "files_______"),
            ("a_", "b", "a___b_"),
            ("a__b", "c", "a__b__c_"),
            ("a", "b_0123abcd", "a__b_0123abcd_"),
        ] {
            let name = exposed(server, tool);
            assert_eq!(name.len(), start.len() + 2 * HASH_BYTES, "{name}");
            assert!(name.starts_with(start), "{name}");
        }
        assert_eq!(split("files__read_file"), Some(("files", "read_file")));
        assert_eq!(split("files____read"), Some(("files", "__read")));
        assert_eq!(split("read_file"), None);
    }

    #[test]
    fn one_pattern_covers_all_names_of_a_tool() {
        let names = [
            "files__write",
            "mcp__tyr__files__write",
            "mcp__files__write",
        ];
        for pattern in names
            .into_iter()
            .chain(["files/write", "files/*", "files__*"])
        {
            for name in names {
                assert!(covers(pattern, name), "{pattern} {name}");
            }
            for other in ["write", "Bash", "web__write", "mcp__tyr__web__write"] {
                assert!(!covers(pattern, other), "{pattern} {other}");
            }
        }
        assert!(covers("files/fs.write", &exposed("files", "fs.write")));
        for (pattern, name) in [
            ("write", "mcp__web__write"),
            ("f*", "mcp__fetch__get"),
            ("mcp__*", "Bash"),
        ] {
            assert!(!covers(pattern, name), "{pattern} {name}");
        }
    }

    proptest! {
        #[test]
        fn names_are_accepted_and_found(server in "[A-Za-z0-9][A-Za-z0-9_-]{0,31}", tool in ".{1,128}") {
            let name = exposed(&server, &tool);
            prop_assert!(name.len() <= NAME_MAX && name.bytes().all(is_allowed), "{}", name);
            if let Some(found) = split(&name) {
                prop_assert_eq!(found, (&*server, &*tool));
            }
        }
    }
}

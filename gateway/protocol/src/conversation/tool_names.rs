//! Names of tools that a provider's protocol does not accept.
//!
//! MCP clients make names such as `mcp__server__tool`, which may be longer than a provider allows.
//! The provider gets a shorter name, and the client gets its own back.

use std::collections::BTreeMap;

use sha2::{Digest, Sha256};

use super::{Content, Request, ToolCall, ToolChoice, identifier};

/// The names that a provider gets, and those that the client knows.
pub type ToolNames = BTreeMap<String, String>;

/// What a provider requires of a name, besides that it has only letters, digits, `_` and `-`.
#[derive(Clone, Copy, Debug)]
pub struct NameRule {
    /// Most characters.
    pub(crate) max: usize,
    /// The first character is a letter or `_`.
    pub(crate) needs_letter_first: bool,
}

/// Replaces the names that the provider does not accept. Returns the replaced ones.
pub fn replace(request: &mut Request, rule: NameRule) -> ToolNames {
    let mut names = ToolNames::new();
    let mut replace = |name: &mut String| {
        if let Some(short) = shortened(name, rule) {
            names.insert(short.clone(), std::mem::replace(name, short));
        }
    };
    for tool in &mut request.tools {
        replace(&mut tool.name);
    }
    match &mut request.tool_choice {
        ToolChoice::Named(name) => replace(name),
        ToolChoice::Allowed(allowed) => allowed.names.iter_mut().for_each(replace),
        ToolChoice::Auto | ToolChoice::None | ToolChoice::Required => {}
    }
    let parts = request.messages.iter_mut().flat_map(|it| &mut it.parts);
    for part in parts {
        if let Content::ToolCall(ToolCall { name, .. }) = &mut part.content {
            // Calls of tools that are no longer offered keep a valid name, too.
            if let Some(short) = shortened(name, rule) {
                *name = short;
            }
        }
    }
    names
}

fn shortened(name: &str, rule: NameRule) -> Option<String> {
    let is_letter = |first: char| first.is_ascii_alphabetic() || first == '_';
    let prefix = if rule.needs_letter_first && !name.starts_with(is_letter) {
        "_"
    } else {
        ""
    };
    if name.is_empty() || prefix.is_empty() && identifier::is_plain(name, rule.max) {
        return None;
    }
    let hash = hex::encode(&Sha256::digest(name.as_bytes())[..4]);
    let kept = identifier::sanitized(name, rule.max - prefix.len() - hash.len() - 1);
    Some(format!("{prefix}{kept}_{hash}"))
}

#[cfg(test)]
mod tests {
    use super::super::{Message, Role, Tool, ToolKind};
    use super::*;

    #[test]
    fn long_names_are_replaced_everywhere_and_can_be_mapped_back() {
        let long = format!("mcp__{}__read.file", "x".repeat(60));
        let tool = |name: &str| Tool {
            name: name.to_owned(),
            description: None,
            kind: ToolKind::Custom,
            cache: None,
        };
        let call = ToolCall {
            id: "1".to_owned(),
            name: long.clone(),
            arguments: "{}".to_owned(),
            is_custom: false,
        };
        let mut request = Request {
            tools: vec![tool("short"), tool(&long)],
            tool_choice: ToolChoice::Named(long.clone()),
            messages: vec![Message {
                role: Role::Assistant,
                parts: vec![Content::ToolCall(call).into()],
            }],
            ..Request::default()
        };
        let mut rule = NameRule {
            max: 64,
            needs_letter_first: false,
        };
        let names = replace(&mut request, rule);
        let short = &request.tools[1].name;
        assert_eq!((short.len(), names.get(short)), (64, Some(&long)));
        assert_eq!(names.len(), 1);
        assert_eq!(request.tool_choice, ToolChoice::Named(short.clone()));
        let call = &request.messages[0].parts[0].content;
        assert!(matches!(call, Content::ToolCall(call) if call.name == *short));
        assert_eq!(shortened("a.b", rule).map(|it| it.len()), Some(12));
        assert_eq!(shortened("3d", rule), None);
        rule.needs_letter_first = true;
        assert!(shortened("3d", rule).is_some_and(|it| it.starts_with("_3d_")));
    }
}

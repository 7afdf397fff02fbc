//! Tags: labels of requests, for usage records and reports.
//!
//! A client sends tags in a header, and a virtual key and its team can have their own. The team's tags
//! override the key's, and these override the client's, so that a client cannot change who pays.

use std::collections::{BTreeMap, BTreeSet};

use gateway_protocol::header_text;
use http::{HeaderMap, HeaderName};

/// The header in which clients send tags, as in `x-tyr-tags: project=search,env=prod`.
pub const HEADER: HeaderName = HeaderName::from_static("x-tyr-tags");

/// The maximum number of tags of a request, including the tags of its key and team.
pub const MOST: usize = 10;

const MOST_OF_NAME: usize = 40;
const MOST_OF_VALUE: usize = 80;

/// The value of each tag, keyed by the tag's name.
pub type Tags = BTreeMap<String, String>;

/// The tags of all teams.
#[derive(Clone, Debug, Default)]
pub struct TeamTags {
    /// The tags of each team, keyed by the team's name.
    pub by_team: BTreeMap<String, Tags>,
    /// The tag names that any team sets. Clients cannot set these, or they could book to another team's
    /// cost centre.
    pub names: BTreeSet<String>,
}

/// Why tags are not valid.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum TagError {
    /// A tag has no `=`.
    #[error("'{0}' is not a tag such as project=search")]
    NoValue(String),
    /// A name is empty, too long, or has invalid characters.
    #[error("'{0}' is not a valid tag name: use 1 to {MOST_OF_NAME} letters, digits, '-' and '_'")]
    Name(String),
    /// A value is empty, too long, or has invalid characters.
    #[error(
        "tag '{0}' needs a value of 1 to {MOST_OF_VALUE} bytes, without commas and control characters"
    )]
    Value(String),
    /// Two values for one name.
    #[error("tag '{0}' has two values")]
    Twice(String),
    #[error("a request has at most {MOST} tags")]
    TooMany,
}

/// Returns the tags of a request: the client's header, overridden by the tags of its key and then of its
/// team.
pub fn of_request(
    headers: &HeaderMap,
    of_key: &Tags,
    team: Option<&str>,
    teams: &TeamTags,
) -> Result<Tags, TagError> {
    let mut tags = Tags::new();
    for value in headers.get_all(HEADER) {
        let text = header_text::decode(value.as_bytes());
        for tag in text.split(',').map(str::trim).filter(|tag| !tag.is_empty()) {
            let (name, value) = tag
                .split_once('=')
                .ok_or_else(|| TagError::NoValue(shortened(tag)))?;
            let name = checked(name.trim(), value.trim())?;
            if tags.len() == MOST {
                return Err(TagError::TooMany);
            }
            if tags.insert(name.clone(), value.trim().to_owned()).is_some() {
                return Err(TagError::Twice(name));
            }
        }
    }
    if !teams.names.is_empty() {
        tags.retain(|name, _| !teams.names.contains(name));
    }
    for (name, value) in of_key {
        tags.insert(name.clone(), value.clone());
    }
    if !teams.by_team.is_empty()
        && let Some(of_team) = team.and_then(|team| teams.by_team.get(team))
    {
        tags.extend(of_team.clone());
    }
    if tags.len() > MOST {
        Err(TagError::TooMany)
    } else {
        Ok(tags)
    }
}

/// Validates the name and the value of a tag, and returns the name in lower case.
pub fn checked(name: &str, value: &str) -> Result<String, TagError> {
    let is_of_name = |byte: u8| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_');
    if !(1..=MOST_OF_NAME).contains(&name.len()) || !name.bytes().all(is_of_name) {
        return Err(TagError::Name(shortened(name)));
    }
    let is_odd = |character: char| character.is_control() || character == ',';
    if !(1..=MOST_OF_VALUE).contains(&value.len()) || value.contains(is_odd) {
        return Err(TagError::Value(name.to_owned()));
    }
    Ok(name.to_ascii_lowercase())
}

fn shortened(text: &str) -> String {
    text.chars().take(MOST_OF_NAME).collect()
}

#[cfg(test)]
mod tests {
    use http::HeaderValue;

    use super::*;

    fn read(headers: &[&str], of_key: &[(&str, &str)]) -> Result<Vec<String>, TagError> {
        let mut map = HeaderMap::new();
        for header in headers {
            let value = HeaderValue::from_bytes(header.as_bytes()).expect("a header");
            map.append(HEADER, value);
        }
        let of_key = of_key
            .iter()
            .map(|(name, value)| (name.to_string(), value.to_string()));
        let tags = of_request(&map, &of_key.collect(), None, &TeamTags::default())?;
        Ok(tags
            .iter()
            .map(|(name, value)| format!("{name}={value}"))
            .collect())
    }

    #[test]
    fn tags_of_the_key_win() {
        let sent = ["Project=a b , env=prod,", "stadt=Köln"];
        let found = read(&sent, &[("env", "test")]).expect("they are valid");
        assert_eq!(found, ["env=test", "project=a b", "stadt=Köln"]);
        assert_eq!(read(&[], &[]), Ok(Vec::new()));
    }

    #[test]
    fn invalid_ones_are_refused_with_the_reason() {
        let long = format!("a={}", "x".repeat(MOST_OF_VALUE + 1));
        let many: Vec<String> = (0..=MOST).map(|tag| format!("t{tag}=1")).collect();
        for (header, reason) in [
            ("prod", "'prod' is not a tag"),
            ("a.b=1", "'a.b' is not a valid tag name"),
            ("=1", "'' is not a valid tag name"),
            ("a=", "tag 'a' needs a value"),
            (&long, "tag 'a' needs a value"),
            ("a=1,A=2", "tag 'a' has two values"),
            (&many.join(","), "at most 10 tags"),
        ] {
            let error = read(&[header], &[]).expect_err(header).to_string();
            assert!(error.contains(reason), "{header}: {error}");
        }
        assert_eq!(
            read(&[&many[1..].join(",")], &[("x", "y")]),
            Err(TagError::TooMany)
        );
    }
}

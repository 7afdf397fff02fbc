//! The types of variables, and the values that requests send for them.

use std::collections::BTreeMap;

use gateway_protocol::JsonObject;

use super::template::escaped;

/// The type of a variable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum VariableType {
    /// Text.
    String,
    /// A number.
    Number,
    /// A whole number.
    Integer,
    /// `true` or `false`.
    Boolean,
}

/// A variable of a prompt.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Variable {
    /// The type of its values.
    pub(crate) kind: VariableType,
    /// The value without one in the request, as JSON.
    pub(crate) default: Option<Box<str>>,
}

/// Most names in an error message.
const NAMES_MAX: usize = 10;

impl VariableType {
    /// Describes its values.
    pub(crate) fn expected(self) -> &'static str {
        match self {
            VariableType::String => "a string",
            VariableType::Number => "a number",
            VariableType::Integer => "an integer",
            VariableType::Boolean => "true or false",
        }
    }

    /// Returns a JSON value as text, escaped for JSON. `None` if it is of another type.
    pub(crate) fn read(self, value: &str) -> Option<String> {
        let is_number = value.starts_with(|first: char| first == '-' || first.is_ascii_digit());
        let is_valid = match self {
            // The same text can be written in several ways, and providers cache prompts by their bytes.
            VariableType::String => {
                return Some(escaped(&serde_json::from_str::<String>(value).ok()?));
            }
            VariableType::Number => is_number,
            VariableType::Integer => is_number && !value.contains(['.', 'e', 'E']),
            VariableType::Boolean => matches!(value, "true" | "false"),
        };
        is_valid.then(|| value.to_owned())
    }
}

/// Returns the escaped value of each variable, by the request or by default.
///
/// # Errors
/// Names all variables that are missing, unknown or of another type.
pub(super) fn values<'a>(
    variables: &'a BTreeMap<Box<str>, Variable>,
    sent: &JsonObject<'_>,
) -> Result<BTreeMap<&'a str, String>, Box<str>> {
    let mut values = BTreeMap::new();
    let mut problems = Vec::new();
    for (name, variable) in variables {
        let own = sent.value(name);
        match own.or(variable.default.as_deref()) {
            None => problems.push(format!("'{name}' is missing")),
            Some(value) => match variable.kind.read(value) {
                Some(value) => {
                    values.insert(&**name, value);
                }
                None => problems.push(format!("'{name}' must be {}", variable.kind.expected())),
            },
        }
    }
    for (name, _) in sent
        .iter()
        .filter(|(name, _)| !variables.contains_key(*name))
    {
        let name: String = name.chars().take(64).collect();
        problems.push(format!("'{name}' is unknown"));
        if problems.len() > NAMES_MAX {
            break;
        }
    }
    if problems.is_empty() {
        Ok(values)
    } else {
        Err(problems.join(", ").into())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_have_the_type_of_their_variable() {
        use VariableType::{Boolean, Integer, Number, String};
        for (kind, value, expected) in [
            (String, r#""a\/\u0062""#, Some("a/b")),
            (String, r#""\"\n""#, Some(r#"\"\n"#)),
            (String, r#""\ud800""#, None),
            (String, "1", None),
            (Number, "1.50", Some("1.50")),
            (Number, "-2e3", Some("-2e3")),
            (Number, r#""1""#, None),
            (Integer, "-12", Some("-12")),
            (Integer, "12.0", None),
            (Boolean, "true", Some("true")),
            (Boolean, "1", None),
            (Boolean, "{}", None),
        ] {
            assert_eq!(kind.read(value).as_deref(), expected, "{kind:?} {value}");
        }
    }

    #[test]
    fn all_wrong_variables_are_named() {
        let variable = |kind, default: Option<&str>| Variable {
            kind,
            default: default.map(Box::from),
        };
        let variables = BTreeMap::from([
            ("count".into(), variable(VariableType::Integer, None)),
            ("name".into(), variable(VariableType::String, None)),
            (
                "tone".into(),
                variable(VariableType::String, Some("\"kind\"")),
            ),
        ]);
        let read = |sent| values(&variables, &JsonObject::parse(sent).unwrap());
        let found = read(r#"{"count":3,"name":"Ada","tone":null}"#).unwrap();
        let found: Vec<_> = found
            .iter()
            .map(|(name, value)| (*name, &**value))
            .collect();
        assert_eq!(found, [("count", "3"), ("name", "Ada"), ("tone", "kind")]);
        let refused = read(r#"{"count":"3","nmae":"Ada"}"#).unwrap_err();
        let expected = "'count' must be an integer, 'name' is missing, 'nmae' is unknown";
        assert_eq!(&*refused, expected);
    }
}

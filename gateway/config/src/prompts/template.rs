//! Text with variables: `{{name}}` stands for a value.
//!
//! All other text means itself. Values are text, too: they are never read as templates.

use std::collections::BTreeMap;

use gateway_protocol::json_text;

use super::PromptError;

/// A template, with its text escaped for JSON.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Template(Box<[Part]>);

#[derive(Clone, Debug, PartialEq, Eq)]
enum Part {
    /// Escaped for JSON.
    Text(Box<str>),
    /// The name of a variable.
    Variable(Box<str>),
}

impl Template {
    pub(crate) fn parse(text: &str) -> Self {
        let mut parts = Vec::new();
        let mut literal = String::new();
        let mut rest = text;
        while let Some(at) = rest.find("{{") {
            let (before, from) = rest.split_at(at);
            literal.push_str(before);
            rest = match variable(&from[2..]) {
                Some((name, after)) => {
                    add_text(&mut parts, &std::mem::take(&mut literal));
                    parts.push(Part::Variable(name.into()));
                    after
                }
                None => {
                    literal.push('{');
                    &from[1..]
                }
            };
        }
        literal.push_str(rest);
        add_text(&mut parts, &literal);
        Template(parts.into())
    }

    /// Returns true if a variable can have this name.
    pub(crate) fn is_name(name: &str) -> bool {
        variable(&format!("{name}}}}}")).is_some_and(|(found, _)| found == name)
    }

    /// The names of its variables, in order.
    pub(crate) fn variables(&self) -> impl Iterator<Item = &str> {
        self.0.iter().filter_map(|part| match part {
            Part::Variable(name) => Some(&**name),
            Part::Text(_) => None,
        })
    }

    /// Returns the text as a JSON string without its quotes. `values` has the escaped value of each
    /// variable. The text may take `left` bytes, from which it is subtracted.
    pub(super) fn render(
        &self,
        values: &BTreeMap<&str, String>,
        left: &mut usize,
    ) -> Result<String, PromptError> {
        let mut text = String::new();
        for part in &self.0 {
            let part = match part {
                Part::Text(part) => part,
                Part::Variable(name) => values.get(&**name).map_or("", String::as_str),
            };
            *left = left.checked_sub(part.len()).ok_or(PromptError::TooLarge)?;
            text.push_str(part);
        }
        Ok(text)
    }
}

fn add_text(parts: &mut Vec<Part>, text: &str) {
    if !text.is_empty() {
        parts.push(Part::Text(escaped(text).into()));
    }
}

/// A text as a JSON string without its quotes.
pub(super) fn escaped(text: &str) -> String {
    let mut quoted = json_text(text);
    quoted.pop();
    quoted.remove(0);
    quoted
}

/// Reads `name}}`, with spaces around the name, and returns the text after it.
fn variable(text: &str) -> Option<(&str, &str)> {
    let text = text.trim_start_matches(' ');
    let is_of_name = |letter: char| letter.is_ascii_alphanumeric() || "_-.".contains(letter);
    let end = text.find(|letter| !is_of_name(letter))?;
    let (name, after) = text.split_at(end);
    if !name.starts_with(|first: char| first.is_ascii_alphabetic() || first == '_') {
        return None;
    }
    let after = after.trim_start_matches(' ').strip_prefix("}}")?;
    Some((name, after))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn render(template: &str, values: &[(&str, &str)]) -> String {
        let values = values.iter().map(|(name, value)| (*name, escaped(value)));
        let rendered = Template::parse(template).render(&values.collect(), &mut 1_000_000);
        serde_json::from_str(&format!("\"{}\"", rendered.unwrap())).expect("it is JSON")
    }

    #[test]
    fn only_names_in_double_braces_are_variables() {
        let values = [("a", "1"), ("b.c", "{{a}}"), ("_d-1", "\"\\\n")];
        for (template, expected) in [
            ("", ""),
            ("{{a}}", "1"),
            ("x{{ a }}y{{a}}", "x1y1"),
            ("{{b.c}} {{_d-1}}", "{{a}} \"\\\n"),
            (r#"{"a":{{a}}}"#, r#"{"a":1}"#),
            ("{{{a}}}", "{1}"),
            ("{{", "{{"),
            ("{{a", "{{a"),
            ("{{a}", "{{a}"),
            ("{{ }} {{1}} {{a b}} {{a\n}}", "{{ }} {{1}} {{a b}} {{a\n}}"),
            ("{{#if a}}{{a}}{{/if}}", "{{#if a}}1{{/if}}"),
            ("Köln {{a}} \u{1f600}", "Köln 1 \u{1f600}"),
        ] {
            assert_eq!(render(template, &values), expected, "{template}");
        }
    }

    #[test]
    fn a_large_text_is_refused() {
        let values = BTreeMap::from([("a", "x".repeat(10))]);
        let template = Template::parse("{{a}}{{a}}-");
        let mut left = 21;
        assert_eq!(template.render(&values, &mut left).unwrap().len(), 21);
        assert_eq!(left, 0);
        let refused = template.render(&values, &mut 20);
        assert_eq!(refused, Err(PromptError::TooLarge));
    }

    proptest! {
        #[test]
        fn values_are_inserted_as_they_are(before in "[^{]*", value in ".*", after in "[^}]*") {
            let template = format!("{before}{{{{x}}}}{after}");
            // Text after the variable may contain others, which have no value.
            prop_assume!(!after.contains("{{"));
            let expected = format!("{before}{value}{after}");
            prop_assert_eq!(render(&template, &[("x", &value)]), expected);
        }

        #[test]
        fn text_without_variables_means_itself(text in "[{} a\"\\\\]*") {
            let template = Template::parse(&text);
            prop_assume!(template.variables().next().is_none());
            prop_assert_eq!(render(&text, &[]), text);
        }
    }
}

//! Reads JSON objects as Google's API does: names in camelCase or in snake_case, numbers that may
//! be text, and single items where a list is expected.

use crate::conversation::{Fields, FromJson, Notes, TranslationError};
use crate::json_index::RawJson;

/// The fields of an object that were not read yet. Names are given in camelCase.
#[derive(Debug)]
pub(super) struct Object<'a>(Fields<'a>);

impl<'a> Object<'a> {
    /// Reads a whole body.
    pub(super) fn body(body: RawJson<'a>) -> Result<Self, TranslationError> {
        Fields::body(body).map(Object)
    }

    /// The path of a field.
    pub(super) fn path(&self, name: &str) -> String {
        self.0.path(name)
    }

    /// Takes a field as it was written. `None` if it is absent or null.
    pub(super) fn raw(&mut self, name: &str) -> Option<RawJson<'a>> {
        let value = self.0.raw(name);
        value.or_else(|| self.0.raw(&snake_case(name)))
    }

    /// Takes a field. `None` if it is absent or null.
    pub(super) fn take<T: FromJson<'a>>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, TranslationError> {
        match self.0.take(name)? {
            None => self.0.take(&snake_case(name)),
            value => Ok(value),
        }
    }

    /// Takes a text that is not empty.
    pub(super) fn text(&mut self, name: &str) -> Result<Option<String>, TranslationError> {
        let text: Option<String> = self.take(name)?;
        Ok(text.filter(|text| !text.is_empty()))
    }

    /// Takes a text that must be there.
    pub(super) fn require(&mut self, name: &str) -> Result<String, TranslationError> {
        let text = self.text(name)?;
        text.ok_or_else(|| TranslationError::invalid(self.path(name), "it is required"))
    }

    /// Takes the name of an enum's value, in upper case. The unspecified value is absent.
    pub(super) fn word(&mut self, name: &str) -> Result<Option<String>, TranslationError> {
        let word = self.text(name)?.map(|word| word.to_ascii_uppercase());
        Ok(word.filter(|word| !word.ends_with("UNSPECIFIED")))
    }

    /// Takes a number. SDKs send some whole numbers as fractions, such as `40.0`.
    pub(super) fn number(&mut self, name: &str) -> Result<Option<f64>, TranslationError> {
        let Some(value) = self.raw(name) else {
            return Ok(None);
        };
        match value.get().trim_matches('"').parse::<f64>() {
            Ok(number) if number.is_finite() => Ok(Some(number)),
            _ => Err(TranslationError::invalid(
                self.path(name),
                "expected a number",
            )),
        }
    }

    /// Takes a number that is not negative.
    pub(super) fn count(&mut self, name: &str) -> Result<Option<u64>, TranslationError> {
        match self.number(name)? {
            Some(number) if number < 0.0 => {
                Err(TranslationError::invalid(self.path(name), "it is negative"))
            }
            number => Ok(number.map(|number| number as u64)),
        }
    }

    /// Takes a field that is an object.
    pub(super) fn object(&mut self, name: &str) -> Result<Option<Object<'a>>, TranslationError> {
        let path = self.path(name);
        let value = self.raw(name);
        value
            .map(|value| Fields::new(path, value).map(Object))
            .transpose()
    }

    /// Takes a field that is a list of objects or one of them. An absent one is empty.
    pub(super) fn objects(&mut self, name: &str) -> Result<Vec<Object<'a>>, TranslationError> {
        let path = self.path(name);
        let Some(value) = self.raw(name) else {
            return Ok(Vec::new());
        };
        if !value.get().starts_with('[') {
            return Ok(vec![Object(Fields::new(path, value)?)]);
        }
        let values = value.items().enumerate();
        values
            .map(|(index, value)| Fields::new(format!("{path}[{index}]"), value).map(Object))
            .collect()
    }

    /// Returns true if every field was taken.
    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Lists the fields that nobody took.
    pub(super) fn ignore_rest(self, notes: &mut Notes) {
        self.0.ignore_rest(notes);
    }
}

/// The other spelling of a name: `max_output_tokens` for `maxOutputTokens`.
fn snake_case(name: &str) -> String {
    let mut snake = String::with_capacity(name.len() + 4);
    for letter in name.chars() {
        if letter.is_ascii_uppercase() {
            snake.push('_');
        }
        snake.push(letter.to_ascii_lowercase());
    }
    snake
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_index::unindexed;

    #[test]
    fn names_numbers_and_lists_are_read_leniently() {
        let body = br#"{"top_k": 40.0, "maxOutputTokens": "100", "contents": {"role": "user"},
            "tools": [{}, {"google_search": {}}], "mode": "any", "level": "LEVEL_UNSPECIFIED",
            "seed": "x", "thinkingBudget": -1}"#;
        let mut object = Object::body(unindexed(body)).unwrap();
        assert_eq!(object.count("topK").unwrap(), Some(40));
        assert_eq!(object.count("maxOutputTokens").unwrap(), Some(100));
        assert_eq!(object.number("temperature").unwrap(), None);
        let mut contents = object.objects("contents").unwrap();
        assert_eq!(contents[0].require("role").unwrap(), "user");
        assert!(contents[0].is_empty());
        let mut tools = object.objects("tools").unwrap();
        assert!(tools[1].object("googleSearch").unwrap().is_some());
        assert_eq!(object.word("mode").unwrap().as_deref(), Some("ANY"));
        assert_eq!(object.word("level").unwrap(), None);
        let error = object.number("seed").unwrap_err().to_string();
        assert_eq!(error, "invalid 'seed': expected a number");
        let error = object.count("thinkingBudget").unwrap_err().to_string();
        assert_eq!(error, "invalid 'thinkingBudget': it is negative");
        let error = tools[0].require("name").unwrap_err().to_string();
        assert_eq!(error, "invalid 'tools[0].name': it is required");
    }
}

//! Reads JSON objects field by field, so that no field is overlooked.

use std::borrow::Cow;
use std::fmt;
use std::rc::Rc;

use serde::de::{Deserialize, IgnoredAny};

use super::{Notes, Text, TranslationError};
use crate::json_index::RawJson;

/// The longest string that an error quotes, and what stands for a longer one.
const QUOTED_MAX: usize = 4_096;
const ELIDED: &str = "\"…\"";

/// The fields of an object that were not read yet.
#[derive(Debug)]
pub(crate) struct Fields<'a> {
    path: Path<'a>,
    left: Vec<(Cow<'a, str>, RawJson<'a>)>,
}

/// Where an object is, such as `messages[3]`; empty for the body itself. It is written out only for
/// errors and notes, because a long conversation has thousands.
#[derive(Clone, Debug)]
struct Path<'a> {
    parent: Option<Rc<Path<'a>>>,
    name: Cow<'a, str>,
    index: Option<usize>,
}

impl fmt::Display for Path<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if let Some(parent) = self.parent.as_ref().filter(|it| !it.name.is_empty()) {
            write!(f, "{parent}.")?;
        }
        f.write_str(&self.name)?;
        self.index.map_or(Ok(()), |index| write!(f, "[{index}]"))
    }
}

/// A value that is one thing or a list of things.
#[derive(Debug)]
pub(crate) enum Items<'a> {
    /// Plain text.
    Text(Text),
    /// A list of objects.
    Objects(Vec<Fields<'a>>),
}

/// A type that a field can be read as.
pub(crate) trait FromJson<'a>: Sized {
    fn from_json(value: RawJson<'a>) -> serde_json::Result<Self>;
}

impl<'a, T: Deserialize<'a>> FromJson<'a> for T {
    fn from_json(value: RawJson<'a>) -> serde_json::Result<Self> {
        let text = value.get();
        // The error would quote all of a string that stands for another type.
        if text.len() > QUOTED_MAX && text.starts_with('"') {
            serde_json::from_str::<T>(ELIDED)?;
        }
        serde_json::from_str(text)
    }
}

impl FromJson<'_> for Text {
    fn from_json(value: RawJson<'_>) -> serde_json::Result<Self> {
        Text::undecoded(value).map_or_else(|| String::from_json(value).map(Text::from), Ok)
    }
}

/// A string that is copied only if it has escapes.
struct Borrowed<'a>(Cow<'a, str>);

impl<'a> FromJson<'a> for Borrowed<'a> {
    fn from_json(value: RawJson<'a>) -> serde_json::Result<Self> {
        value.string().map(Borrowed)
    }
}

impl<'a> Fields<'a> {
    /// Reads a whole body.
    pub(crate) fn body(body: RawJson<'a>) -> Result<Self, TranslationError> {
        Self::new(String::new(), body)
    }

    /// Reads the object at `path`.
    pub(crate) fn new(path: String, value: RawJson<'a>) -> Result<Self, TranslationError> {
        let path = Path {
            parent: None,
            name: path.into(),
            index: None,
        };
        Self::at(path, value)
    }

    fn at(path: Path<'a>, value: RawJson<'a>) -> Result<Self, TranslationError> {
        let not_an_object = || TranslationError::invalid(path.to_string(), "expected an object");
        if !value.get().starts_with('{') {
            return Err(not_an_object());
        }
        let mut left = Vec::new();
        for (name, value) in value.fields() {
            left.push((name.string().map_err(|_| not_an_object())?, value));
        }
        Ok(Fields { path, left })
    }

    /// The path of a field.
    pub(crate) fn path(&self, name: &str) -> String {
        if self.path.name.is_empty() {
            return name.to_owned();
        }
        format!("{}.{name}", self.path)
    }

    /// Takes a field as it was written. `None` if it is absent or null.
    #[inline]
    pub(crate) fn raw(&mut self, name: &str) -> Option<RawJson<'a>> {
        self.entry(name).map(|(_, value)| value)
    }

    #[inline]
    fn entry(&mut self, name: &str) -> Option<(Cow<'a, str>, RawJson<'a>)> {
        let at = self.left.iter().position(|(known, _)| known == name)?;
        Some(self.left.remove(at)).filter(|(_, value)| value.get() != "null")
    }

    /// Takes a field that has further fields, with its path.
    fn nested(&mut self, name: &str) -> Option<(Path<'a>, RawJson<'a>)> {
        let (name, value) = self.entry(name)?;
        let path = Path {
            parent: Some(Rc::new(self.path.clone())),
            name,
            index: None,
        };
        Some((path, value))
    }

    /// Takes a field. `None` if it is absent or null.
    pub(crate) fn take<T: FromJson<'a>>(
        &mut self,
        name: &str,
    ) -> Result<Option<T>, TranslationError> {
        let Some(value) = self.raw(name) else {
            return Ok(None);
        };
        match T::from_json(value) {
            Ok(value) => Ok(Some(value)),
            Err(error) => {
                // The position within the value would mislead.
                let text = error.to_string();
                let reason = text.split(" at line ").next().unwrap_or_default();
                Err(TranslationError::invalid(self.path(name), reason))
            }
        }
    }

    /// Takes a field that must be there.
    pub(crate) fn require<T: FromJson<'a>>(&mut self, name: &str) -> Result<T, TranslationError> {
        self.take(name)?
            .ok_or_else(|| TranslationError::invalid(self.path(name), "it is required"))
    }

    /// Takes a string that must be there, such as a type. Most need no copy.
    pub(crate) fn require_str(&mut self, name: &str) -> Result<Cow<'a, str>, TranslationError> {
        self.require(name).map(|Borrowed(text)| text)
    }

    /// Takes a field that is an object.
    pub(crate) fn object(&mut self, name: &str) -> Result<Option<Fields<'a>>, TranslationError> {
        let nested = self.nested(name);
        nested
            .map(|(path, value)| Fields::at(path, value))
            .transpose()
    }

    /// Takes a field that must be there, and must be an object.
    pub(crate) fn require_object(&mut self, name: &str) -> Result<Fields<'a>, TranslationError> {
        self.object(name)?
            .ok_or_else(|| TranslationError::invalid(self.path(name), "it is required"))
    }

    /// Takes a field that is a list of objects. An absent one is empty.
    pub(crate) fn objects(&mut self, name: &str) -> Result<Vec<Fields<'a>>, TranslationError> {
        let mut found = self.left.iter().filter(|(known, _)| known == name);
        if found
            .next()
            .is_some_and(|(_, value)| !value.get().starts_with('['))
        {
            // The error names the type.
            return self.take::<Vec<IgnoredAny>>(name).map(|_| Vec::new());
        }
        let Some((path, list)) = self.nested(name) else {
            return Ok(Vec::new());
        };
        let mut objects = Vec::new();
        for (index, value) in list.items().enumerate() {
            let path = Path {
                index: Some(index),
                ..path.clone()
            };
            objects.push(Fields::at(path, value)?);
        }
        Ok(objects)
    }

    /// Takes a field that is a text or a list of objects.
    pub(crate) fn items(&mut self, name: &str) -> Result<Option<Items<'a>>, TranslationError> {
        let found = self.left.iter().find(|(known, _)| known == name);
        match found.map(|(_, value)| value.get().as_bytes()[0]) {
            None => Ok(None),
            Some(b'"') => Ok(self.take(name)?.map(Items::Text)),
            Some(b'[') => self
                .objects(name)
                .map(|objects| Some(Items::Objects(objects))),
            Some(_) if self.raw(name).is_none() => Ok(None),
            Some(_) => {
                let reason = "expected a string or a list";
                Err(TranslationError::invalid(self.path(name), reason))
            }
        }
    }

    /// Returns true if all fields were taken.
    pub(crate) fn is_empty(&self) -> bool {
        self.left.is_empty()
    }

    /// Lists the fields that nobody took. Indexes are left out: `messages[3].name` is
    /// `messages[].name`.
    pub(crate) fn ignore_rest(self, notes: &mut Notes) {
        for (name, value) in &self.left {
            if value.get() != "null" {
                notes.ignore(&without_indexes(&self.path(name)));
            }
        }
    }
}

fn without_indexes(path: &str) -> String {
    let mut is_inside = false;
    let kept = path.chars().filter(|letter| {
        is_inside &= *letter != ']';
        let keeps = !is_inside;
        is_inside |= *letter == '[';
        keeps
    });
    kept.collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::json_index::unindexed;

    #[test]
    fn fields_are_read_once_and_the_rest_is_listed() {
        let body = br#"{"model": "m", "n": null, "messages": [{"role": "user", "name": "x", "content": "hi"}],
            "se\u0065d": 3, "user": {"id": 1}, "stop": null}"#;
        let mut fields = Fields::body(unindexed(body)).unwrap();
        assert_eq!(fields.require::<String>("model").unwrap(), "m");
        assert_eq!(fields.take::<u64>("n").unwrap(), None);
        let mut messages = fields.objects("messages").unwrap();
        let mut message = messages.remove(0);
        assert!(
            matches!(message.items("content").unwrap(), Some(Items::Text(text)) if &*text == "hi")
        );
        let wrong = message.take::<u64>("role").unwrap_err();
        assert_eq!(wrong.field(), "messages[0].role");
        let mut notes = Notes::default();
        message.ignore_rest(&mut notes);
        fields.ignore_rest(&mut notes);
        assert_eq!(
            notes.header().as_deref(),
            Some("messages[].name, seed, user")
        );
    }

    #[test]
    fn errors_name_the_field() {
        let mut fields = Fields::body(unindexed(br#"{"a": {"b": "x"}, "c": 1}"#)).unwrap();
        let mut inner = fields.object("a").unwrap().unwrap();
        let error = inner.take::<bool>("b").unwrap_err().to_string();
        assert_eq!(
            error,
            "invalid 'a.b': invalid type: string \"x\", expected a boolean"
        );
        let error = fields.items("c").unwrap_err().to_string();
        assert_eq!(error, "invalid 'c': expected a string or a list");
        let error = fields.require::<u64>("d").unwrap_err().to_string();
        assert_eq!(error, "invalid 'd': it is required");
        assert!(Fields::body(unindexed(b"[]")).is_err());
    }
}

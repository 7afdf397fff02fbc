//! A serde deserializer for the configuration tree.
//!
//! An error names the line of the value that caused it. A number that is read
//! as text keeps the digits as written. The schema has validated the tree
//! before, so errors are rare here.

use std::fmt;
use std::path::PathBuf;

use serde::de::value::{MapDeserializer, SeqDeserializer, StrDeserializer};
use serde::de::{Deserializer, IntoDeserializer, Visitor};
use serde::forward_to_deserialize_any;

use crate::file::text::MONEY;
use crate::tree::{ConfigNode, Value, number};

/// Why a value could not be typed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct TypeError {
    /// Unknown until the error has passed the value it is about.
    pub(crate) place: Option<(PathBuf, u32)>,
    pub(crate) message: String,
}

impl TypeError {
    fn at(mut self, node: &ConfigNode) -> Self {
        self.place
            .get_or_insert_with(|| (node.file.to_path_buf(), node.line));
        self
    }
}

impl serde::de::Error for TypeError {
    fn custom<T: fmt::Display>(message: T) -> Self {
        TypeError {
            place: None,
            message: message.to_string(),
        }
    }
}

/// Returns the value of `2.0` or `2e+06`. Tools write integers so, and JSON Schema allows it.
pub fn whole_float(number: &serde_json::Value) -> Option<u64> {
    let float = number.as_f64().filter(|_| number.is_f64())?;
    float.to_string().parse().ok()
}

impl<'de> Deserializer<'de> for &'de ConfigNode {
    type Error = TypeError;

    fn deserialize_u64<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        match whole_float(&self.to_json()) {
            Some(whole) => visitor
                .visit_u64(whole)
                .map_err(|error: TypeError| error.at(self)),
            None => self.deserialize_any(visitor),
        }
    }

    fn deserialize_u32<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        self.deserialize_u64(visitor)
    }

    fn deserialize_u16<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        self.deserialize_u64(visitor)
    }

    fn deserialize_u8<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        self.deserialize_u64(visitor)
    }

    fn deserialize_any<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        let result = match &self.value {
            Value::Null => visitor.visit_unit(),
            Value::Bool(value) => visitor.visit_bool(*value),
            Value::Number(text) => match number(text) {
                Some(json) => json
                    .deserialize_any(visitor)
                    .map_err(<TypeError as serde::de::Error>::custom),
                None => visitor.visit_str(text),
            },
            Value::Text(text) => visitor.visit_borrowed_str(text),
            Value::List(items) => visitor.visit_seq(SeqDeserializer::new(items.iter())),
            Value::Map(entries) => {
                let fields = entries
                    .iter()
                    .map(|entry| (entry.key.as_str(), &entry.node));
                visitor.visit_map(MapDeserializer::new(fields))
            }
        };
        result.map_err(|error| error.at(self))
    }

    fn deserialize_str<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        match &self.value {
            Value::Number(text) => visitor
                .visit_borrowed_str(text)
                .map_err(|error: TypeError| error.at(self)),
            _ => self.deserialize_any(visitor),
        }
    }

    fn deserialize_string<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        self.deserialize_str(visitor)
    }

    fn deserialize_option<V: Visitor<'de>>(self, visitor: V) -> Result<V::Value, TypeError> {
        match self.value {
            Value::Null => visitor.visit_none(),
            _ => visitor.visit_some(self),
        }
    }

    fn deserialize_newtype_struct<V: Visitor<'de>>(
        self,
        name: &'static str,
        visitor: V,
    ) -> Result<V::Value, TypeError> {
        match &self.value {
            // Money is read from its text, never through a float.
            Value::Number(text) if name == MONEY => visitor.visit_borrowed_str(text),
            _ => visitor.visit_newtype_struct(self),
        }
    }

    fn deserialize_enum<V: Visitor<'de>>(
        self,
        name: &'static str,
        variants: &'static [&'static str],
        visitor: V,
    ) -> Result<V::Value, TypeError> {
        let result = match &self.value {
            Value::Text(text) => {
                let text: StrDeserializer<'_, TypeError> = text.as_str().into_deserializer();
                text.deserialize_enum(name, variants, visitor)
            }
            _ => Err(<TypeError as serde::de::Error>::custom(
                "expected one of the allowed words",
            )),
        };
        result.map_err(|error| error.at(self))
    }

    forward_to_deserialize_any! {
        bool i8 i16 i32 i64 i128 u128 f32 f64 char bytes byte_buf
        unit unit_struct seq tuple tuple_struct map struct identifier ignored_any
    }
}

impl<'de> IntoDeserializer<'de, TypeError> for &'de ConfigNode {
    type Deserializer = Self;

    fn into_deserializer(self) -> Self {
        self
    }
}

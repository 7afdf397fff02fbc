//! Why the body of a request is refused.

/// Why a body is refused; the text is meant for the client.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RequestBodyError {
    /// A form that is malformed, or that servers could read differently.
    #[error("{}", form_message(.field.as_deref(), .why))]
    Form {
        /// The field at fault, if it has a name.
        field: Option<Box<str>>,
        /// What is wrong with it.
        why: &'static str,
    },
    /// A request of a batch is refused.
    #[error("{place}: {error}")]
    InBatch {
        /// Where it is.
        place: Box<str>,
        /// Why.
        error: Box<RequestBodyError>,
    },
    /// A batch that is refused as a whole.
    #[error("the batch is not valid: {why}")]
    Batch {
        /// Why.
        why: Box<str>,
    },
    /// Some bytes are not UTF-8.
    #[error("the request body is not valid UTF-8")]
    NotUtf8,
    /// More levels of arrays and objects than allowed.
    #[error("the request body is nested deeper than {limit} levels")]
    TooDeep {
        /// The deepest nesting accepted.
        limit: usize,
    },
    /// The top-level object has too many fields.
    #[error("the request body has more than {limit} top-level fields")]
    TooManyFields {
        /// The most that are accepted.
        limit: usize,
    },
    /// Not one complete JSON document.
    #[error("the request body is not valid JSON: {message}")]
    NotJson {
        /// The parser's reason with line and column; never quotes the body.
        message: String,
    },
    /// Valid JSON, but not an object.
    #[error("the request body must be a JSON object")]
    NotAnObject,
    /// `model` is absent or empty.
    #[error("you must provide a model parameter: a non-empty string")]
    MissingModel,
    /// A field that the gateway reads has another type.
    #[error("invalid type for '{field}': expected {expected}")]
    WrongType {
        /// Path of the field.
        field: &'static str,
        /// What it should be.
        expected: &'static str,
    },
    /// A field that asks for something the gateway does not support.
    #[error("'{field}' is not supported: {why}")]
    Unsupported {
        /// Its name.
        field: &'static str,
        /// Why, and what to do instead.
        why: &'static str,
    },
    /// Too many additional models.
    #[error("the request names more than {limit} additional models")]
    TooManyModels {
        /// Most models accepted.
        limit: usize,
    },
    /// Too many files.
    #[error("the request refers to more than {limit} files")]
    TooManyFiles {
        /// Most files accepted.
        limit: usize,
    },
    /// A field that the gateway reads is given twice, so that the gateway and
    /// the provider could read different values.
    #[error("duplicate field '{field}'")]
    DuplicateField {
        /// Path of the field.
        field: &'static str,
    },
    /// A field that the gateway reads is given in another letter case, which some providers
    /// ignore.
    #[error("the field '{field}' must be written in lower case")]
    LetterCase {
        /// Its name.
        field: &'static str,
    },
}

impl RequestBodyError {
    /// The same error in a request of a batch.
    pub fn within(self, place: String) -> Self {
        Self::InBatch {
            place: place.into(),
            error: Box::new(self),
        }
    }

    /// The parameter at fault, for the `param` field of an OpenAI error.
    pub fn param(&self) -> Option<&str> {
        match self {
            RequestBodyError::MissingModel => Some("model"),
            RequestBodyError::Form { field, .. } => field.as_deref(),
            RequestBodyError::WrongType { field, .. }
            | RequestBodyError::Unsupported { field, .. }
            | RequestBodyError::DuplicateField { field }
            | RequestBodyError::LetterCase { field } => Some(field),
            _ => None,
        }
    }
}

fn form_message(field: Option<&str>, why: &str) -> String {
    match field {
        Some(field) => format!("the form field '{field}' is not valid: {why}"),
        None => format!("the form is not valid: {why}"),
    }
}

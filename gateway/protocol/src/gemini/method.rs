//! The methods of Google's models, and the places in which their requests name the model.

use crate::conversation::TranslationError;
use crate::{ApiOperation, JsonObject, json_text, json_view as view, percent_encoded};

/// Most texts that are embedded at once. Google takes far fewer.
const REQUESTS_MAX: usize = 10_000;

/// Each method with its endpoint, and true if it streams.
const METHODS: [(&str, (ApiOperation, bool)); 5] = [
    ("generateContent", (ApiOperation::GenerateContent, false)),
    (
        "streamGenerateContent",
        (ApiOperation::GenerateContent, true),
    ),
    ("countTokens", (ApiOperation::CountContentTokens, false)),
    ("embedContent", (ApiOperation::EmbedContent, false)),
    (
        "batchEmbedContents",
        (ApiOperation::BatchEmbedContents, false),
    ),
];

/// Both spellings of the field with the request whose tokens are counted.
pub(crate) const COUNTED: [&str; 2] = ["generateContentRequest", "generate_content_request"];

/// Returns the endpoint of a method, and true if it streams.
pub fn endpoint_of_method(method: &str) -> Option<(ApiOperation, bool)> {
    let found = METHODS.iter().find(|(name, _)| *name == method);
    found.map(|(_, target)| *target)
}

/// The path of a request for a model, below the version.
pub(crate) fn path(endpoint: ApiOperation, model: &str, stream: bool) -> String {
    let found = METHODS.iter().find(|(_, it)| *it == (endpoint, stream));
    let method = found.map_or("", |(name, _)| name);
    model_path(model, method)
}

/// The path of a method of a model. The `@` before a version stays, as in the SDKs.
pub fn model_path(model: &str, method: &str) -> String {
    let model = percent_encoded(bare(model)).replace("%40", "@");
    format!("/models/{model}:{method}")
}

/// The name of a model in a body.
pub fn resource_name(model: &str) -> String {
    format!("models/{}", bare(model))
}

/// Returns the request inside a body of `countTokens`, unless the body has the prompt itself.
pub(crate) fn counted_request(body: &[u8]) -> Option<&[u8]> {
    COUNTED
        .iter()
        .filter_map(|name| view::field(body, name.as_bytes()))
        .find(|request| request.starts_with(b"{"))
}

fn bare(model: &str) -> &str {
    model.strip_prefix("models/").unwrap_or(model)
}

/// Bodies for embeddings and token counts repeat the model of the path. Returns the body with
/// `model` in these places, or `None` if it names no other one.
pub fn with_model(body: &[u8], model: &str) -> Result<Option<String>, TranslationError> {
    let text = String::from_utf8_lossy(body);
    let mut renamer = ModelRenamer {
        name: json_text(&resource_name(model)),
        has_changed: false,
    };
    let mut object = renamer.rename("body", &text)?;
    for field in COUNTED {
        if let Some(request) = object.value(field) {
            let request = renamer.rename(field, request)?.to_string();
            object.set(field, request);
        }
    }
    if let Some(requests) = object.value("requests") {
        if !requests.starts_with('[') {
            return Err(TranslationError::invalid("requests", "expected an array"));
        }
        let mut renamed = Vec::new();
        for request in view::items(requests.as_bytes()) {
            if renamed.len() == REQUESTS_MAX {
                let reason = format!("it has more than {REQUESTS_MAX} items");
                return Err(TranslationError::invalid("requests", reason));
            }
            let request = String::from_utf8_lossy(request);
            renamed.push(renamer.rename("requests", &request)?.to_string());
        }
        object.set("requests", format!("[{}]", renamed.join(",")));
    }
    Ok(renamer.has_changed.then(|| object.to_string()))
}

/// Replaces the field `model` of objects.
struct ModelRenamer {
    /// The new value, as JSON.
    name: String,
    has_changed: bool,
}

impl ModelRenamer {
    fn rename<'a>(
        &mut self,
        field: &str,
        text: &'a str,
    ) -> Result<JsonObject<'a>, TranslationError> {
        let mut object = JsonObject::parse(text).map_err(|_| {
            TranslationError::invalid(field, "expected an object with distinct fields")
        })?;
        if object.value("model").is_some_and(|name| name != self.name) {
            object.set("model", self.name.clone());
            self.has_changed = true;
        }
        Ok(object)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_body_names_only_the_model_of_the_path() {
        for (body, expected) in [
            (r#"{"content": {"model": "x"}}"#, None),
            (r#"{"requests": [ {"model": "models/m"} ]}"#, None),
            (
                r#"{"model":"x","n":1.50}"#,
                Some(r#"{"model":"models/m","n":1.50}"#),
            ),
            (
                r#"{"requests":[{},{"\u006dodel":"models/x"}]}"#,
                Some(r#"{"requests":[{},{"model":"models/m"}]}"#),
            ),
            (
                r#"{"generate_content_request":{"model":"x"}}"#,
                Some(r#"{"generate_content_request":{"model":"models/m"}}"#),
            ),
        ] {
            let written = with_model(body.as_bytes(), "models/m").unwrap();
            assert_eq!(written.as_deref(), expected, "{body}");
        }
    }

    #[test]
    fn requests_that_could_hide_a_model_are_refused() {
        for body in [
            r#"{"requests":{"model":"x"}}"#,
            r#"{"requests":[[{"model":"x"}]]}"#,
            r#"{"requests":[{"model":"models/m","model":"x"}]}"#,
        ] {
            let error = with_model(body.as_bytes(), "m").unwrap_err();
            assert_eq!(error.field(), "requests", "{body}");
        }
    }
}

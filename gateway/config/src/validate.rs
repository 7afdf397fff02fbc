//! Validates a tree by the JSON schema and explains problems in terms of the
//! file.
//!
//! All unknown fields, missing fields, wrong types and malformed values are
//! reported at once, each with its line. Values of secrets are not shown.

use jsonschema::error::{TypeKind, ValidationErrorKind};
use jsonschema::{JsonType, ValidationError};
use serde_json::Value as Json;

use crate::file::text::expectation;
use crate::index::EntityKind;
use crate::problem::{FieldPath, Finding, Problem};
use crate::schema::{Compiled, entity_validator, validator};
use crate::tree::{ConfigNode, Value};

const KEYS: &str = "virtual_keys";

/// The result of validating a document by the schema.
#[derive(Default)]
pub(crate) struct SchemaReport {
    /// The problems, sorted by file and line. Empty if the document is valid.
    pub problems: Vec<Problem>,
    /// The paths of the unknown fields, or `None` if there are other problems too. The caller removes
    /// these fields and goes on, so that one run reports as much as possible.
    pub unknown: Option<Vec<FieldPath>>,
}

/// Validates a document by the schema.
pub(crate) fn validate(root: &ConfigNode) -> SchemaReport {
    let mut findings = Findings::new(root, validator());
    let Some(Value::List(keys)) = root.entry(KEYS).map(|entry| &entry.node.value) else {
        findings.check(&root.to_json());
        return findings.finish();
    };
    // Validate one virtual key at a time, because all as JSON would take twice the tree's memory.
    findings.check(&root.without(KEYS).to_json());
    for (index, key) in keys.iter().enumerate() {
        findings.first_key = index;
        findings.check(&serde_json::json!({"version": 1, KEYS: [key.to_json()]}));
    }
    findings.finish()
}

/// Validates an entity of the API by the schema of its kind.
pub fn validate_entity(kind: EntityKind, root: &ConfigNode) -> Vec<Problem> {
    let mut findings = Findings::new(root, entity_validator(kind));
    findings.check(&root.to_json());
    findings.finish().problems
}

struct Findings<'a> {
    root: &'a ConfigNode,
    compiled: &'a Compiled,
    problems: Vec<Problem>,
    unknown: Vec<FieldPath>,
    others: bool,
    /// The index in `virtual_keys` of the key that is being checked. Each key is checked in a list of its
    /// own, so the validator always reports index 0.
    first_key: usize,
}

impl<'a> Findings<'a> {
    fn new(root: &'a ConfigNode, compiled: &'a Compiled) -> Self {
        Findings {
            root,
            compiled,
            problems: Vec::new(),
            unknown: Vec::new(),
            others: false,
            first_key: 0,
        }
    }

    fn check(&mut self, json: &Json) {
        for error in self.compiled.validator.iter_errors(json) {
            self.add(&error);
        }
    }

    fn finish(self) -> SchemaReport {
        let mut problems = self.problems;
        problems.sort_by(|a, b| (&a.file, a.line, &a.path).cmp(&(&b.file, b.line, &b.path)));
        problems.dedup();
        let unknown = (!self.others).then_some(self.unknown);
        SchemaReport { problems, unknown }
    }

    fn add(&mut self, error: &ValidationError<'_>) {
        let path = self.field_path(error.instance_path().as_str());
        match error.kind() {
            ValidationErrorKind::AdditionalProperties { unexpected } => {
                let known = self.known_fields(error.schema_path().as_str());
                for name in unexpected {
                    let message = unknown_field(name, &known);
                    let path = path.key(name);
                    self.problems.push(self.root.problem(&path, message));
                    self.unknown.push(path);
                }
            }
            ValidationErrorKind::AnyOf { context }
            | ValidationErrorKind::OneOfNotValid { context } => {
                match closest(context, error.instance_path().as_str()) {
                    Some(branch) => branch.iter().for_each(|error| self.add(error)),
                    None => self.report(&path, alternatives(context, error.instance())),
                }
            }
            ValidationErrorKind::Required { property } => {
                let name = property.as_str().unwrap_or_default();
                self.report(&path, Finding::missing_field(name));
            }
            // Skip the mismatch with a schema `const` if the value's type is wrong too, because that error is
            // reported separately.
            ValidationErrorKind::Constant { expected_value }
                if std::mem::discriminant(&**expected_value)
                    != std::mem::discriminant(&**error.instance()) => {}
            kind => {
                let message = value_problem(kind, error);
                self.report(&path, message);
            }
        }
    }

    fn report(&mut self, path: &FieldPath, finding: impl Into<Finding>) {
        self.others = true;
        self.problems.push(self.root.problem(path, finding));
    }

    /// Converts a JSON pointer to a `FieldPath`.
    fn field_path(&self, pointer: &str) -> FieldPath {
        let mut path = FieldPath::root();
        let mut node = Some(self.root);
        for token in pointer.split('/').skip(1) {
            let token = token.replace("~1", "/").replace("~0", "~");
            let (next, below) = match node.map(|node| &node.value) {
                Some(Value::List(items)) => {
                    let offset = if path.segments().len() == 1 {
                        self.first_key
                    } else {
                        0
                    };
                    let index = token
                        .parse()
                        .map_or(usize::MAX, |index: usize| index + offset);
                    (path.index(index), items.get(index))
                }
                _ => {
                    let below = node.and_then(|node| node.entry(&token));
                    (path.key(&token), below.map(|entry| &entry.node))
                }
            };
            (path, node) = (next, below);
        }
        path
    }

    /// The fields that the schema object around `schema_path` declares.
    fn known_fields(&self, schema_path: &str) -> Vec<String> {
        let object = schema_path
            .rsplit_once('/')
            .and_then(|(object, _)| self.compiled.schema.pointer(object));
        object
            .and_then(|object| object.get("properties"))
            .and_then(Json::as_object)
            .map(|fields| fields.keys().cloned().collect())
            .unwrap_or_default()
    }
}

/// Returns the errors of the `anyOf` or `oneOf` branch that the author probably meant: the first whose
/// type fits.
fn closest<'a>(
    context: &'a [Vec<ValidationError<'static>>],
    pointer: &str,
) -> Option<&'a [ValidationError<'static>]> {
    context
        .iter()
        .find(|branch| {
            !branch.iter().any(|error| {
                error.instance_path().as_str() == pointer
                    && matches!(
                        error.kind(),
                        ValidationErrorKind::Type { .. } | ValidationErrorKind::Constant { .. }
                    )
            })
        })
        .map(Vec::as_slice)
}

fn alternatives(context: &[Vec<ValidationError<'static>>], found: &Json) -> String {
    if found.is_null() {
        return NO_VALUE.to_owned();
    }
    let mut expected = Vec::new();
    for error in context.iter().flatten() {
        let words = match error.kind() {
            ValidationErrorKind::Constant { expected_value } => shown(expected_value),
            ValidationErrorKind::Type { kind } => types(kind),
            _ => continue,
        };
        // Leave "text" out of the expected forms, because the message lists the allowed strings instead.
        if words != "text" && !expected.contains(&words) {
            expected.push(words);
        }
    }
    format!(
        "expected {}, found {}",
        expected.join(" or "),
        found_value(found)
    )
}

const NO_VALUE: &str = "has no value: give it one or remove the line";

fn unknown_field(name: &str, known: &[String]) -> String {
    match nearest(name, known) {
        Some(close) => format!("unknown field `{name}`, did you mean `{close}`?"),
        None => format!("unknown field `{name}`; known fields: {}", quoted(known)),
    }
}

fn quoted(names: &[String]) -> String {
    let names: Vec<_> = names.iter().map(|name| format!("`{name}`")).collect();
    names.join(", ")
}

fn value_problem(kind: &ValidationErrorKind, error: &ValidationError<'_>) -> String {
    let found: &Json = error.instance();
    match kind {
        ValidationErrorKind::Type { .. } if found.is_null() => NO_VALUE.to_owned(),
        ValidationErrorKind::Type { kind } => {
            let expected = types(kind);
            if expected == "a whole number" && found.is_number() {
                return format!("expected {expected}, found {}", found_value(found));
            }
            let hint = match found {
                Json::Number(_) | Json::Bool(_) if expected == "text" => "; put it in quotes",
                _ => "",
            };
            format!("expected {expected}, found {}{hint}", found_text(found))
        }
        ValidationErrorKind::Enum { options } => {
            let words: Vec<_> = options
                .as_array()
                .into_iter()
                .flatten()
                .map(shown)
                .collect();
            format!(
                "expected one of {}, found {}",
                words.join(", "),
                found_value(found)
            )
        }
        ValidationErrorKind::Constant { expected_value } => format!(
            "expected {}, found {}",
            shown(expected_value),
            found_value(found)
        ),
        ValidationErrorKind::Pattern { pattern } => {
            let expected = expectation(pattern).unwrap_or("another format");
            format!("expected {expected}, found {}", found_value(found))
        }
        ValidationErrorKind::Minimum { limit } => format!("must be {limit} or more, is {found}"),
        ValidationErrorKind::Maximum { limit } => format!("must be {limit} or less, is {found}"),
        ValidationErrorKind::MinLength { .. } | ValidationErrorKind::MinItems { .. } => {
            "must not be empty".to_owned()
        }
        _ => error.masked().to_string(),
    }
}

/// Formats the invalid value for a message. It never gets a secret, because secrets have no pattern,
/// allowed words or range.
fn found_value(found: &Json) -> String {
    match found {
        Json::String(text) => format!("`{}`", text.escape_debug()),
        Json::Number(number) => format!("`{number}`"),
        other => found_text(other).to_owned(),
    }
}

fn found_text(found: &Json) -> &'static str {
    match found {
        Json::Null => "nothing",
        Json::Bool(_) => "true or false",
        Json::Number(_) => "a number",
        Json::String(_) => "text",
        Json::Array(_) => "a list",
        Json::Object(_) => "a mapping",
    }
}

fn shown(value: &Json) -> String {
    match value {
        Json::String(text) => format!("`{text}`"),
        other => format!("`{other}`"),
    }
}

fn types(kind: &TypeKind) -> String {
    match kind {
        TypeKind::Single(one) => type_name(*one).to_owned(),
        TypeKind::Multiple(several) => {
            let names: Vec<_> = several.iter().map(type_name).collect();
            names.join(" or ")
        }
    }
}

fn type_name(kind: JsonType) -> &'static str {
    match kind {
        JsonType::Array => "a list",
        JsonType::Boolean => "true or false",
        JsonType::Integer => "a whole number",
        JsonType::Null => "nothing",
        JsonType::Number => "a number",
        JsonType::Object => "a mapping",
        JsonType::String => "text",
    }
}

/// Returns the known name that is closest to `name`, if it is close enough to be a typo.
pub(crate) fn nearest<'a>(name: &str, known: &'a [String]) -> Option<&'a String> {
    let allowed = (name.chars().count() / 3).clamp(1, 3);
    known
        .iter()
        .map(|candidate| (distance(name, candidate), candidate))
        .filter(|(distance, _)| *distance <= allowed)
        .min()
        .map(|(_, candidate)| candidate)
}

/// Returns the edit distance between two names. Swapping two adjacent characters counts as one edit.
fn distance(a: &str, b: &str) -> usize {
    strsim::osa_distance(&a[..a.floor_char_boundary(64)], b)
}

//! Brings the claims of tokens and of `identities` into one form, in which they are compared.
//!
//! Names of claims contain dots and slashes, as `kubernetes.io` does. Each value is therefore
//! addressed by a JSON pointer (RFC 6901), which cannot confuse a name with a path.

use std::collections::BTreeSet;

use policy::Claim;
use serde_json::{Map, Value};

/// Returns the pointer for a name in the configuration, which may be a pointer already.
pub fn claim_pointer(name: &str) -> String {
    if name.starts_with('/') {
        name.to_owned()
    } else {
        child_pointer("", name)
    }
}

fn child_pointer(parent: &str, name: &str) -> String {
    format!("{parent}/{}", name.replace('~', "~0").replace('/', "~1"))
}

/// Returns all values of a token as text. The elements of a list share its pointer.
pub(crate) fn flatten(payload: Map<String, Value>) -> BTreeSet<Claim> {
    let mut claims = BTreeSet::new();
    collect("", Value::Object(payload), &mut claims);
    claims
}

/// The JSON parser bounds the depth.
fn collect(pointer: &str, value: Value, claims: &mut BTreeSet<Claim>) {
    let claim = |value| Claim {
        pointer: pointer.to_owned(),
        value,
    };
    match value {
        Value::Null => {}
        Value::Object(fields) => {
            for (name, field) in fields {
                collect(&child_pointer(pointer, &name), field, claims);
            }
        }
        Value::Array(items) => {
            // Fields of different objects in a list must not combine into one match.
            for item in items.into_iter().filter(|item| !item.is_object()) {
                collect(pointer, item, claims);
            }
        }
        Value::String(text) => {
            claims.insert(claim(text));
        }
        Value::Bool(_) | Value::Number(_) => {
            claims.insert(claim(value.to_string()));
        }
    }
}

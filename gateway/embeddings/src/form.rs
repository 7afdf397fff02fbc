//! Gives the response of an OpenAI-compatible server the form that its client has requested.
//!
//! OpenAI's SDKs request base64 by themselves, and LM Studio returns floats all the same. The SDK for
//! Node decodes these to a few zeros. Google leaves out an `index` of 0, on which the SDK for Java fails.

use std::borrow::Cow;
use std::collections::BTreeSet;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use gateway_protocol::json_view::{self, Json};

use crate::request::Encoding;
use crate::response::to_base64;

/// Returns true if a response has vectors, and each is in `encoding` and has a unique index. For the
/// beginning of a response, only the complete vectors are checked.
pub fn has_form(response: &[u8], encoding: Encoding) -> bool {
    // Search for `data` by hand, because `json_view::field` needs a complete list and the response may be
    // partial.
    let data = memchr::memmem::find_iter(response, br#""data""#).find_map(|at| {
        let rest = &response[at + br#""data""#.len()..];
        rest.trim_ascii_start().strip_prefix(b":")
    });
    let mut indexes = BTreeSet::new();
    let is_right = Json(data.unwrap_or_default()).items().all(|item| {
        let [index, vector] = item.pick(["index", "embedding"]);
        !needs_conversion(vector.0, encoding) && index.index().is_some_and(|it| indexes.insert(it))
    });
    is_right && !indexes.is_empty()
}

/// Returns the response with all vectors in `encoding` and with unique indexes. Other fields are kept.
/// `None` if a vector cannot be converted.
pub fn with_form(response: Vec<u8>, encoding: Encoding) -> Option<Vec<u8>> {
    let data = Json(&response).at("data");
    if !data.is_list() || has_form(&response, encoding) {
        return Some(response);
    }
    let mut stated = BTreeSet::new();
    let mut indexes = data.items().filter_map(|item| item.at("index").index());
    // If any index is repeated, all indexes are ignored and the vectors are numbered by position.
    let are_distinct = indexes.all(|index| stated.insert(index));
    let mut unused = (0..).filter(|index| !are_distinct || !stated.contains(index));

    let start = data.0.as_ptr().addr() - response.as_ptr().addr();
    let mut out = response[..=start].to_vec();
    for (position, item) in data.items().enumerate() {
        if position > 0 {
            out.push(b',');
        }
        let [index, vector] = item.pick(["index", "embedding"]);
        if !vector.is_set() {
            out.extend_from_slice(item.0);
            continue;
        }
        let index = index.index().filter(|_| are_distinct);
        write_item(&mut out, item, index.or_else(|| unused.next())?, encoding)?;
    }
    out.extend_from_slice(&response[start + data.0.len() - 1..]);
    Some(out)
}

fn write_item(out: &mut Vec<u8>, item: Json<'_>, index: usize, encoding: Encoding) -> Option<()> {
    out.extend_from_slice(format!(r#"{{"index":{index}"#).as_bytes());
    for (name, value) in json_view::fields(item.0) {
        let value = match name {
            b"index" => continue,
            b"embedding" if needs_conversion(value, encoding) => converted(value, encoding)?.into(),
            _ => Cow::Borrowed(value),
        };
        for part in [b",\"", name, b"\":", &value] {
            out.extend_from_slice(part);
        }
    }
    out.push(b'}');
    Some(())
}

fn needs_conversion(vector: &[u8], encoding: Encoding) -> bool {
    match encoding {
        Encoding::Float => vector.starts_with(b"\""),
        Encoding::Base64 => vector.starts_with(b"["),
    }
}

/// Converts a vector from floats to base64 or back, so that it is in `encoding`.
fn converted(vector: &[u8], encoding: Encoding) -> Option<Vec<u8>> {
    match encoding {
        Encoding::Base64 => Some(to_base64(serde_json::from_slice(vector).ok()?).into_bytes()),
        Encoding::Float => {
            let bytes = STANDARD.decode(json_view::owned_text(vector)?).ok()?;
            let (words, rest) = bytes.as_chunks();
            let numbers = Vec::from_iter(words.iter().copied().map(f32::from_le_bytes));
            // JSON cannot represent NaN or infinity.
            let is_valid = rest.is_empty() && numbers.iter().all(|number| number.is_finite());
            serde_json::to_vec(&numbers).ok().filter(|_| is_valid)
        }
    }
}

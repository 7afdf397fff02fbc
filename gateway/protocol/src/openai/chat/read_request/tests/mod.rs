use serde_json::{Value, json};

use super::*;
use crate::json_index::unindexed;

mod messages;
mod options;

/// Reads a request that is good, and returns what was ignored, too.
fn read(body: Value) -> (Request, String) {
    let mut notes = Notes::default();
    let request = read_request(unindexed(body.to_string().as_bytes()), &mut notes).unwrap();
    (request, notes.header().unwrap_or_default())
}

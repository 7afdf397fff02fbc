//! The selection of objects that providers keep for virtual keys.

use std::collections::BTreeMap;

use crate::record::{StoredObject, UsageRecord};

/// The selection of one page of listed objects, which are those with a body.
#[derive(Clone, Copy, Debug)]
pub struct ObjectQuery<'a> {
    /// The name of the virtual key.
    pub owner: &'a str,
    pub kind: &'a str,
    /// The id of the last object of the previous page.
    pub after: Option<&'a str>,
    /// Maximum number of objects. Ask for one more to learn if there is another page.
    pub limit: u32,
    /// Otherwise the newest come first.
    pub oldest_first: bool,
}

/// Returns the last state of each object of these records, sorted by id and owner, so that
/// transactions lock rows in the same order.
pub(crate) fn last_states<'a>(
    records: impl Iterator<Item = &'a UsageRecord>,
) -> impl Iterator<Item = &'a StoredObject> {
    let mut states = BTreeMap::new();
    for object in records.flat_map(|record| &record.objects) {
        states.insert((&object.id, &object.owner), object);
    }
    states.into_values()
}

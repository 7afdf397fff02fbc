//! The part of the hub's price list that a site receives.
//!
//! The prices of the configured models would not be enough: a response may name another model of the
//! same vendor, and a price may be scheduled to change while the site is offline. So a site gets all
//! entries that a lookup for its providers can reach. Providers that only its own file has keep the
//! built-in list.

use std::collections::BTreeSet;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::json;
use serde_json::value::RawValue;

use crate::prices::{ListError, PriceList};

/// The hub's prices at a site.
#[derive(Clone, Debug, Default)]
pub struct HubPrices {
    pub providers: BTreeSet<String>,
    pub list: Arc<PriceList>,
}

#[derive(Deserialize)]
struct PriceRecord<'a> {
    providers: BTreeSet<String>,
    #[serde(borrow)]
    list: &'a RawValue,
}

impl HubPrices {
    pub fn to_body(&self) -> String {
        let list = self.list.to_bytes();
        let list = String::from_utf8_lossy(&list);
        format!(r#"{{"providers":{},"list":{list}}}"#, json!(self.providers))
    }

    pub fn from_body(body: &str) -> Result<Self, ListError> {
        let record: PriceRecord<'_> =
            serde_json::from_str(body).map_err(|error| ListError::NotAList(error.to_string()))?;
        let list = match PriceList::from_bytes(record.list.get().as_bytes()) {
            // The hub serves none of these models either.
            Err(ListError::Empty) => PriceList::default(),
            list => list?,
        };
        Ok(Self {
            providers: record.providers,
            list: Arc::new(list),
        })
    }
}

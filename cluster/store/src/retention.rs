//! The settings of retention. The thread `tyr-retention` of a node applies them.

use std::time::Duration;

use crate::archive::Archive;
use crate::expiry::RetainedData;

/// How long rows are kept in the store; `None` keeps them for ever.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Retention {
    pub usage: Option<Duration>,
    pub daily_sums: Option<Duration>,
    pub audit: Option<Duration>,
    pub content: Option<Duration>,
    /// Keeps the removed rows.
    pub archive: Option<Archive>,
}

impl Retention {
    /// Returns how long rows of this kind are kept.
    pub fn of(&self, data: RetainedData) -> Option<Duration> {
        match data {
            RetainedData::Usage => self.usage,
            RetainedData::DailySums => self.daily_sums,
            RetainedData::Audit => self.audit,
            RetainedData::Content => self.content,
        }
    }
}

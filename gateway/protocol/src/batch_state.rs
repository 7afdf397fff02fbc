//! What a provider reports about a batch of requests.

use policy::Usage;

use crate::ApiOperation;

/// A batch, as the provider describes it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct BatchState {
    pub id: Option<String>,
    /// All of its requests have succeeded, failed or expired, or were cancelled.
    pub has_ended: bool,
    /// The endpoint that its requests call.
    pub endpoint: Option<ApiOperation>,
    /// It was refused as a whole.
    pub has_failed: bool,
    /// Its files with results and with errors.
    pub output_file: Option<String>,
    pub(crate) error_file: Option<String>,
    /// The tokens of all requests, if the provider sums them up.
    pub usage: Option<Usage>,
}

impl BatchState {
    /// The ids of its files.
    pub fn files(&self) -> impl Iterator<Item = &str> {
        let files = [&self.output_file, &self.error_file];
        files.into_iter().filter_map(Option::as_deref)
    }
}

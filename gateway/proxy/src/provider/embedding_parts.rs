//! The progress of a request for embeddings that its provider gets in parts.
//!
//! It lasts for all attempts at one model, so a retry sends only the parts without a response.
//! Another model starts again, because vectors of different models cannot be compared.

use gateway_config::{MemoryGrant, NoMemory};
use gateway_embeddings::{Part, PartReader};

/// The provider requests (parts) into which an embedding request was split, and the vectors received so far.
pub(crate) struct EmbeddingParts {
    pub requests: Vec<Part>,
    pub reader: PartReader,
    /// The vectors of each part; empty until it has succeeded.
    pub vectors: Vec<Vec<String>>,
    /// The tokens of the parts that have succeeded.
    pub tokens: u64,
    /// The memory for parts, vectors and the response.
    pub memory: MemoryGrant,
}

impl EmbeddingParts {
    pub(crate) fn new(requests: Vec<Part>, reader: PartReader, memory: MemoryGrant) -> Self {
        EmbeddingParts {
            vectors: vec![Vec::new(); requests.len()],
            requests,
            reader,
            tokens: 0,
            memory,
        }
    }

    /// Reserves the likely memory before anything is sent, so that a refusal costs nothing. It reserves at
    /// most half of `max_memory`, because the model may have fewer dimensions than assumed.
    pub(crate) fn reserve_estimate(
        &mut self,
        in_flight: usize,
        max_memory: u64,
    ) -> Result<(), NoMemory> {
        let texts = |parts| {
            self.requests
                .iter()
                .take(parts)
                .map(|it| it.text_count)
                .sum()
        };
        let likely = self
            .reader
            .likely_peak_bytes(texts(usize::MAX), texts(in_flight));
        let sent: usize = self.requests.iter().map(|part| part.body.len()).sum();
        self.memory
            .grow_to((likely.saturating_add(sent as u64)).min(max_memory / 2))
    }
}

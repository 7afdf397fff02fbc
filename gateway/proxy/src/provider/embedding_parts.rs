//! The progress of a request for embeddings that its provider gets in parts.
//!
//! It lasts for all attempts at one model, so a retry sends only the parts without a response.
//! Another model starts again, because vectors of different models cannot be compared.

use std::sync::Arc;

use gateway_embeddings::{Part, PartReader};

use crate::state::held_bytes::HeldBytes;
use crate::state::services::Services;

/// The parts of one request, and the vectors that have arrived.
pub(crate) struct EmbeddingParts {
    pub requests: Vec<Part>,
    pub reader: PartReader,
    /// The vectors of each part; empty until it has succeeded.
    pub vectors: Vec<Vec<String>>,
    /// The tokens of the parts that have succeeded.
    pub tokens: u64,
    /// Counts parts and vectors, so that a node that is full of them refuses new requests.
    pub held: HeldBytes,
}

impl EmbeddingParts {
    pub(crate) fn new(requests: Vec<Part>, reader: PartReader, services: &Arc<Services>) -> Self {
        let mut held = HeldBytes::new(services);
        held.add(requests.iter().map(|part| part.body.len()).sum());
        EmbeddingParts {
            vectors: vec![Vec::new(); requests.len()],
            requests,
            reader,
            tokens: 0,
            held,
        }
    }
}

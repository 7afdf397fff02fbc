//! Corrects embeddings that do not have the form that the client has requested.
//!
//! A response can have hundreds of megabytes, and a server writes all its vectors alike. So a large one
//! is judged by its beginning, and is relayed in chunks if that is right.

use std::collections::VecDeque;

use bytes::Bytes;
use gateway_embeddings::{Encoding, has_form, with_form};
use gateway_net::encoding::Coding;
use http::response::Parts;

use super::translated::describe;
use super::{RelayEvent, ResponseRelay};
use crate::provider::attempt::embeddings::CONVERTERS;
use crate::provider::outcome::error::AttemptError;
use crate::provider::upstream_response::Body;
use crate::state::request_error::RequestError;

/// The bytes of a large response that are inspected. One vector of 3,072 indented numbers has about 70 KB.
const BEGINNING: usize = 256 * 1024;

/// The largest response whose vectors are re-encoded or renumbered: 2,048 vectors of 256 KiB.
const RESPONSE_MAX: usize = 512 * 1024 * 1024;

impl ResponseRelay<'_> {
    /// Returns the response with its vectors in `encoding` and with unique indexes, or `None` if it can be
    /// relayed unchanged. Updates `parts` to describe the corrected body.
    pub(super) async fn corrected_embeddings(
        &mut self,
        encoding: Encoding,
        parts: &mut Parts,
        coding: Option<Coding>,
    ) -> Result<Option<Bytes>, RequestError> {
        let is_relayed = match (coding, &self.body) {
            (None, _) => true,
            (Some(Coding::Identity), Body::Whole(Some(document))) => has_form(document, encoding),
            (Some(Coding::Identity), _) => self.begins_with_form(encoding).await?,
            (Some(_), _) => false,
        };
        if is_relayed {
            return Ok(None);
        }
        let (document, _memory) = self.read_reserved(coding, RESPONSE_MAX).await?;
        if !self.is_whole() {
            return Err(self.refuse(&AttemptError::broken(None)));
        }
        let corrected = CONVERTERS
            .run_if_large(document.len(), move || with_form(document, encoding))
            .await
            .ok_or_else(|| self.refuse(&AttemptError::Invalid("a vector cannot be converted")))?;
        self.account.note_cost();
        describe(&mut parts.headers, Some(corrected.len()));
        Ok(Some(corrected.into()))
    }

    /// Reads ahead, and returns true if the first vectors have the requested encoding and unique indexes.
    async fn begins_with_form(&mut self, encoding: Encoding) -> Result<bool, RequestError> {
        self.arm();
        self.account.await_provider();
        let (mut beginning, mut ahead) = (Vec::new(), VecDeque::new());
        while beginning.len() < BEGINNING && !matches!(ahead.back(), Some(RelayEvent::End)) {
            let step = self.next().await?;
            match &step {
                RelayEvent::Data(chunk) => beginning.extend_from_slice(chunk),
                RelayEvent::Failed(failure) => return Err(self.refuse(failure)),
                RelayEvent::Quiet | RelayEvent::End => {}
            }
            ahead.push_back(step);
        }
        ahead.append(&mut self.ahead);
        self.ahead = ahead;
        Ok(has_form(&beginning, encoding))
    }
}

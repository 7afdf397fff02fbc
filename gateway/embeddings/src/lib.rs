//! Translates OpenAI's requests for embeddings for Bedrock, Vertex AI and Gemini, without I/O.
//!
//! OpenAI embeds up to 2,048 texts at once, and these providers between 1 and 250. [`split`]
//! therefore turns one request into several parts. The caller sends them in any order, reads each
//! response with a [`PartReader`], and passes all vectors in order to [`write_response`].
//!
//! The model's profile in `vendors.yaml` has the wire format and the size of a part.
//!
//! Other providers get the client's request. [`with_form`] corrects their response if it is not what
//! the client has requested.
//!
//! Example: 600 texts for a model that takes 250 at once become parts of 250, 250 and 100 texts. The
//! client gets one response with the indexes 0 to 599.

mod form;
mod parts;
mod request;
mod response;

pub use form::{has_form, with_form};
pub use parts::{Part, SplitRequest, split};
pub use request::{Encoding, has_more_texts};
pub use response::{PartReader, PartResponse, write_response};

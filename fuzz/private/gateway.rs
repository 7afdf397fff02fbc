//! Fuzz targets for the private parts of `gateway`.

#[path = "event_stream.rs"]
mod event_stream;
#[path = "form.rs"]
mod form;
#[path = "translation.rs"]
mod translation;

pub use event_stream::event_stream;
pub use form::form;
pub use translation::{translated_request, translated_response};

//! Reads and edits JSON without building a tree, so that the bytes around an edit stay as they are.
//!
//! [`index`] validates a document once and finds its values quickly. [`view`] reads a few values of a small
//! one. [`object`] changes the fields of an object.

pub mod hash;
pub mod index;
pub mod object;
pub mod size;
pub mod surrogates;
pub mod view;

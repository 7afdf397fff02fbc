//! Builds large values directly on the heap.
//!
//! `Box::new(value)` builds the value on the stack and then copies all of it. A future is mostly room
//! for later states, so `Box::pin` of an 8 kB future copies 8 kB of which a few words matter. If the box
//! is allocated first, the compiler writes only those words. Use this for boxes that every request has.

use std::pin::Pin;

/// Like `Box::new(make())`, without the copy.
#[inline(always)]
pub(crate) fn boxed<T>(make: impl FnOnce() -> T) -> Box<T> {
    Box::write(Box::new_uninit(), make())
}

/// Like `Box::pin(make())`, without the copy.
#[inline(always)]
pub(crate) fn pinned<T>(make: impl FnOnce() -> T) -> Pin<Box<T>> {
    Box::into_pin(boxed(make))
}

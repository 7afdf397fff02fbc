//! Builds large values directly on the heap.
//!
//! `Box::new(value)` builds the value on the stack and then copies all of it. A new future holds
//! only its arguments, but `Box::pin` copies its whole size, such as 8 kB. These functions allocate first,
//! so the compiler writes only the initialized fields. Use them for boxes that every request has.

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

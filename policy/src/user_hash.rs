//! Hashes that stand for end users in rules and overrides.
//!
//! Any user may appear at any edge site, so each site needs the rules and overrides of all users. It
//! gets them under these hashes, and so learns only the names of the users that it serves.

use std::fmt::Write;

use crate::virtual_key::KeyHash;

const PREFIX: &str = "(hashed)";

/// Returns the name that stands for `user` in the configuration of a site.
#[must_use]
pub fn hashed_user(user: &str) -> String {
    let digest = KeyHash::new(format!("{PREFIX}{user}").as_bytes());
    let mut name = PREFIX.to_owned();
    for byte in &digest.0[..16] {
        write!(name, "{byte:02x}").expect("a string accepts any text");
    }
    name
}

/// Returns true for a result of [`hashed_user`]. A client that sends one must not get the settings
/// of that user.
pub(crate) fn is_hashed_user(name: &str) -> bool {
    name.starts_with(PREFIX)
}

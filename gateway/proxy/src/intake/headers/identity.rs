//! Recognizes the headers in which chat front ends, auth proxies and load balancers describe the
//! person behind a request.

use gateway_protocol::vendor;

/// Words that mark a header as identifying a person, as in `x-user-email` or `x-acme-user`.
const IDENTITY_WORDS: [&[u8]; 7] = [
    b"email",
    b"groups",
    b"upn",
    b"user",
    b"userid",
    b"userinfo",
    b"username",
];

const TOKEN_WORDS: &[&str] = &["authorization", "jwt", "secret", "token"];

/// Returns true if the header with this lower-case name says who the person is.
pub(super) fn describes_person(name: &str) -> bool {
    let mut words = name.as_bytes().split(|byte| *byte == b'-');
    // Names without `x-`, such as `helicone-user-id`, are parts of a provider's API.
    let has_identity_word = name.starts_with("x-")
        && !name.ends_with("-user-agent")
        && words.any(|word| IDENTITY_WORDS.contains(&word));
    has_identity_word || vendor::request_headers().is_identity(name)
}

/// Returns true if an identity header is a credential, which would let its holder act as the person.
pub(super) fn is_token(name: &str) -> bool {
    TOKEN_WORDS.iter().any(|word| name.contains(word))
}

//! Recognizes the headers in which chat front ends, auth proxies and load balancers describe the
//! person behind a request.

/// What a header reveals.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PersonalHeader {
    /// The client's address, or its path through the network.
    Address,
    /// Who the person is.
    Identity,
    /// A credential that lets its holder act as the person.
    Token,
}

const ADDRESS_PREFIXES: &[&str] = &[
    "cf-connecting-",
    "cf-pseudo-",
    "cloudfront-viewer-",
    "x-azure-clientip",
    "x-azure-socketip",
    "x-envoy-",
    "x-forwarded-",
    "x-original-forwarded-",
];

const IDENTITY_PREFIXES: &[&str] = &[
    "cf-access-",
    "gap-auth",
    "ngrok-auth-",
    "oidc-",
    "remote-",
    "ssl-client-",
    "tailscale-user-",
    "teleport-",
    "x-access-token",
    "x-amzn-ava-",
    "x-amzn-mtls-",
    "x-amzn-oidc-",
    "x-auth-",
    "x-authenticated-",
    "x-authentik-",
    "x-client-cert",
    "x-consumer-",
    "x-credential-",
    "x-goog-authenticated-",
    "x-goog-iap-",
    "x-id-token",
    "x-jwt",
    "x-librechat-",
    "x-litellm-",
    "x-lobe-",
    "x-ms-client-principal",
    "x-ms-token-",
    "x-oidc-",
    "x-openwebui-",
    "x-pomerium-",
    "x-refresh-token",
    "x-remote-",
    "x-ssl-client-",
    "x-vouch-",
    "x-webauth-",
];

/// Operators choose the header names of many front ends, such as `x-user-email` or `x-acme-user`.
const IDENTITY_WORDS: &[&str] = &[
    "email", "groups", "upn", "user", "userid", "userinfo", "username",
];

const TOKEN_WORDS: &[&str] = &["authorization", "jwt", "secret", "token"];

/// Returns what the header with this lower-case name reveals, if anything.
pub(super) fn classify(name: &str) -> Option<PersonalHeader> {
    let has_prefix = |prefixes: &[&str]| prefixes.iter().any(|it| name.starts_with(it));
    // Names without `x-`, such as `helicone-user-id`, are parts of a provider's API.
    let has_identity_word = name.starts_with("x-")
        && !name.ends_with("-user-agent")
        && name.split('-').any(|word| IDENTITY_WORDS.contains(&word));
    if has_identity_word || has_prefix(IDENTITY_PREFIXES) {
        return Some(match TOKEN_WORDS.iter().any(|word| name.contains(word)) {
            true => PersonalHeader::Token,
            false => PersonalHeader::Identity,
        });
    }
    (name.ends_with("-client-ip") || has_prefix(ADDRESS_PREFIXES))
        .then_some(PersonalHeader::Address)
}

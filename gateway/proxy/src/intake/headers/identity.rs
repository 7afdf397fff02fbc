//! Recognizes the headers in which chat front ends, auth proxies and load balancers describe the
//! person behind a request.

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

/// Words that mark a header as identifying a person, as in `x-user-email` or `x-acme-user`.
const IDENTITY_WORDS: &[&str] = &[
    "email", "groups", "upn", "user", "userid", "userinfo", "username",
];

const TOKEN_WORDS: &[&str] = &["authorization", "jwt", "secret", "token"];

/// Returns true if the header with this lower-case name says who the person is.
pub(super) fn describes_person(name: &str) -> bool {
    // Names without `x-`, such as `helicone-user-id`, are parts of a provider's API.
    let has_identity_word = name.starts_with("x-")
        && !name.ends_with("-user-agent")
        && name.split('-').any(|word| IDENTITY_WORDS.contains(&word));
    has_identity_word || IDENTITY_PREFIXES.iter().any(|it| name.starts_with(it))
}

/// Returns true if an identity header is a credential, which would let its holder act as the person.
pub(super) fn is_token(name: &str) -> bool {
    TOKEN_WORDS.iter().any(|word| name.contains(word))
}

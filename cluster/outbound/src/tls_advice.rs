//! Remedies for TLS errors. rustls refuses some certificates that OpenSSL accepts, and names the
//! reason only by an identifier.

/// A part of the error's text, and its remedy. rustls does not export the types of most of these.
const ADVICE: [(&str, &str); 4] = [
    (
        "UnsupportedCertVersion",
        "the certificate is X.509 version 1: issue it again with a subjectAltName extension",
    ),
    (
        "CaUsedAsEndEntity",
        "the certificate is that of a CA: issue it again with basicConstraints=CA:FALSE",
    ),
    (
        "UnknownIssuer",
        "if a private CA signed the certificate, configure it as trusted",
    ),
    (
        "HandshakeFailure",
        "the server may need a client certificate, or have an unsupported key such as P-521",
    ),
];

/// Returns the text of an error, with its remedy if there is one.
#[must_use]
pub fn with_tls_advice(error: String) -> String {
    match ADVICE.iter().find(|(name, _)| error.contains(name)) {
        Some((_, advice)) if !error.contains(advice) => format!("{error} ({advice})"),
        _ => error,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn advice_is_added_once() {
        let error = rustls::Error::from(rustls::CertificateError::UnknownIssuer);
        let advised = with_tls_advice(error.to_string());
        assert!(advised.ends_with("configure it as trusted)"), "{advised}");
        assert_eq!(with_tls_advice(advised.clone()), advised);
        assert_eq!(with_tls_advice("reset".to_owned()), "reset");
    }
}

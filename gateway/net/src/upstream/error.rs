//! Failures between this node and a provider, before the head of a response.
//!
//! The cause is kept for the log. The variant alone shows if a retry makes sense.

use std::error::Error;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::{fmt, io};

use thiserror::Error;

/// The error of any HTTP client.
pub(super) type BoxError = Box<dyn Error + Send + Sync>;

/// Why a provider cannot be used as configured.
#[derive(Debug, Error)]
pub enum UpstreamError {
    /// Requests cannot be sent to `base_url`.
    #[error("base_url '{url}': {reason}")]
    BaseUrl {
        /// The URL as the configuration has it.
        url: String,
        reason: &'static str,
    },
    /// The named field of the provider's `tls` settings contains no valid certificate.
    #[error("`tls.{0}` contains no PEM certificate")]
    Certificate(&'static str),
    /// The key of the client certificate cannot be used.
    #[error("`tls.key` must be the private key of `tls.cert`, in PEM and not encrypted")]
    Key,
    /// The TLS library refused the settings.
    #[error("invalid TLS settings: {0}")]
    Tls(#[from] rustls::Error),
}

/// Why a request received no response. Only `Connect`, `ConnectTimeout`, `EgressDenied`
/// and `Credential` guarantee that the provider has not received the request.
#[derive(Debug, Error)]
pub enum SendError {
    /// No connection: DNS, TCP or TLS failed.
    #[error("cannot connect: {}", Causes(.0.as_ref()))]
    Connect(#[source] BoxError),
    /// No connection within the connect timeout, TLS included.
    #[error("no connection within the connect timeout")]
    ConnectTimeout,
    /// The name resolves to an address that the egress rule does not allow.
    #[error("the address {address} is {why}")]
    EgressDenied {
        /// The address that was refused.
        address: IpAddr,
        /// The kind of address, and the setting that would allow it, for the error message.
        why: &'static str,
    },
    /// The cloud has issued no credential, or it cannot be used for the request.
    #[error("this gateway has no credential for it: {0}")]
    Credential(String),
    /// The connection ended before the head of a response.
    #[error("the connection was closed before a response: {}", Causes(.0.as_ref()))]
    Closed(#[source] BoxError),
    /// A pooled connection ended right after the send. The provider had closed it as idle, so it cannot have
    /// processed the request.
    #[error("an idle connection was closed before a response: {}", Causes(.0.as_ref()))]
    Stale(#[source] BoxError),
    /// The provider's response is not valid HTTP, or does not come from an API.
    #[error("the response is not valid: {}", Causes(.0.as_ref()))]
    Protocol(#[source] BoxError),
}

impl SendError {
    /// Returns true if another attempt at the same provider can succeed. After
    /// `Closed` and `Protocol`, the provider may have processed the request; the
    /// caller decides if that matters.
    pub fn is_retryable(&self) -> bool {
        !matches!(
            self,
            SendError::EgressDenied { .. } | SendError::Credential(_)
        )
    }

    /// Returns true if an HTTP/2 server guarantees that it has not processed the request: it refused the
    /// stream, or began to close the connection before it (RFC 9113, section 8.7).
    pub(super) fn is_unprocessed(&self) -> bool {
        let Some(error) = find::<h2::Error>(self).filter(|error| error.is_remote()) else {
            return false;
        };
        match error.reason() {
            Some(h2::Reason::REFUSED_STREAM) => error.is_reset(),
            Some(h2::Reason::NO_ERROR) => error.is_go_away(),
            _ => false,
        }
    }

    /// Returns true if the whole connection has ended, and not only one HTTP/2 stream.
    pub(super) fn is_connection_lost(&self) -> bool {
        matches!(self, SendError::Closed(_))
            && !find::<h2::Error>(self).is_some_and(h2::Error::is_reset)
    }
}

impl From<hyper::Error> for SendError {
    fn from(error: hyper::Error) -> Self {
        if error.is_parse() {
            SendError::Protocol(error.into())
        } else {
            SendError::Closed(error.into())
        }
    }
}

impl From<h2::Error> for SendError {
    fn from(error: h2::Error) -> Self {
        SendError::Closed(error.into())
    }
}

impl From<ConnectError> for SendError {
    fn from(error: ConnectError) -> Self {
        match error {
            ConnectError::Denied { address, why } => SendError::EgressDenied { address, why },
            other => SendError::Connect(other.into()),
        }
    }
}

/// Why no connection was established. All requests that waited for it get a copy.
#[derive(Clone, Debug, Error)]
pub(super) enum ConnectError {
    #[error("cannot resolve '{host}': {source}")]
    Unresolved {
        host: String,
        source: Arc<io::Error>,
    },
    #[error("the host has no address")]
    NoAddress,
    #[error("{address} is not allowed")]
    Denied { address: IpAddr, why: &'static str },
    #[error("{address}: {source}")]
    Dial {
        address: SocketAddr,
        source: Arc<io::Error>,
    },
}

impl ConnectError {
    pub(super) fn dial(address: SocketAddr, source: io::Error) -> Self {
        ConnectError::Dial {
            address,
            source: Arc::new(source),
        }
    }

    /// Picks the more informative failure of two addresses. A TLS or proxy error is preferred to an error of
    /// the operating system, which may only lack a route for IPv6.
    pub(super) fn or_later(self, later: Self) -> Self {
        match &self {
            ConnectError::Dial { source, .. } if source.raw_os_error().is_none() => self,
            _ => later,
        }
    }
}

/// Returns the first error of type `T` in the chain of causes, starting with `error` itself.
pub(super) fn find<'a, T: Error + 'static>(error: &'a (dyn Error + 'static)) -> Option<&'a T> {
    causes(error).find_map(|cause| cause.downcast_ref())
}

fn causes<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), cause_of)
}

fn cause_of<'a>(error: &&'a (dyn Error + 'static)) -> Option<&'a (dyn Error + 'static)> {
    let error: &'a (dyn Error + 'static) = *error;
    // `io::Error::source` skips the error that it wraps and returns the source of
    // that one, so the wrapped error is read first.
    match error
        .downcast_ref::<io::Error>()
        .or_else(|| error.downcast_ref::<Arc<io::Error>>().map(Arc::as_ref))
        .and_then(io::Error::get_ref)
    {
        Some(inner) => Some(inner),
        None => error.source(),
    }
}

/// Formats all causes on one line; the libraries show only the outermost one.
#[derive(Debug)]
pub struct Causes<'a>(pub &'a (dyn Error + 'static));

impl fmt::Display for Causes<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut all = self.0.to_string();
        for cause in causes(self.0).skip(1) {
            let text = cause.to_string();
            // Skip a cause whose text the outer error has already included.
            if !all.ends_with(&text) {
                all = format!("{all}: {text}");
            }
        }
        f.write_str(&outbound::with_tls_advice(all))?;
        let no_record = rustls::InvalidMessage::InvalidContentType;
        if find::<rustls::Error>(self.0) == Some(&no_record.into()) {
            f.write_str(" (the server does not use TLS: its URL may need http://)")?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_refused_connection_names_the_port_and_its_cause_once() {
        let address = ([127, 0, 0, 1], 9001).into();
        let source = io::Error::from(io::ErrorKind::ConnectionRefused);
        let error = SendError::from(ConnectError::dial(address, source));
        assert_eq!(
            error.to_string(),
            "cannot connect: 127.0.0.1:9001: connection refused"
        );
    }
}

//! What all outbound connections share: the HTTP proxy, the trusted CAs and advice for TLS errors.
//!
//! The clients for providers, the store, discovery and the hub are in different crates, which depend
//! on this one rather than on each other.

mod http_client;
mod pem;
mod proxy;
mod root_certificates;
mod tls_advice;

pub use http_client::{HttpClient, LineError, Lines, http_client};
pub use pem::read_pem;
pub use proxy::{InvalidProxy, OutboundProxy, ProxyRules};
pub use root_certificates::{RootCertificatesError, root_certificates};
pub use tls_advice::with_tls_advice;

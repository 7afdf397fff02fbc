//! HTTP proxies for outbound connections.
//!
//! The default proxy belongs to the process, like its trusted CAs, so that no client can overlook it.

use std::io;
use std::sync::OnceLock;

use http::uri::{Authority, Scheme};
use http::{HeaderValue, StatusCode, Uri};
use hyper_util::client::proxy::matcher::Matcher;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::TcpStream;

/// Longest head of a proxy's response, in bytes.
const HEAD_MAX: usize = 16 * 1024;

static DEFAULT: OnceLock<ProxyRules> = OnceLock::new();

/// An HTTP proxy.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct OutboundProxy {
    /// Its host and port, without credentials.
    pub authority: Authority,
    /// The value of `proxy-authorization`. It is marked as sensitive, so `Debug` hides it.
    pub authorization: Option<HeaderValue>,
}

/// The URL of a proxy cannot be used. The message omits the URL, which may have a password.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error(
    "must be `http://[USER:PASSWORD@]HOST[:PORT]`, with user and password percent-encoded \
     (SOCKS and TLS to the proxy are not supported)"
)]
pub struct InvalidProxy;

/// Which proxy serves which destination.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProxyRules {
    /// For destinations without TLS.
    pub http: Option<OutboundProxy>,
    /// For destinations with TLS.
    pub https: Option<OutboundProxy>,
    /// Destinations that are reached directly, in the format of `NO_PROXY`.
    pub no_proxy: String,
}

impl ProxyRules {
    /// Makes these the rules of the process. Only the first call has an effect.
    pub fn install(self) {
        DEFAULT.get_or_init(|| self);
    }

    fn select(&self, destination: &Uri) -> Option<OutboundProxy> {
        let (proxy, default_port) = if destination.scheme() == Some(&Scheme::HTTPS) {
            (self.https.as_ref()?, 443)
        } else {
            (self.http.as_ref()?, 80)
        };
        // The matcher knows neither ports nor `*.`, and applies `*` only to names.
        let port = format!(":{}", destination.port_u16().unwrap_or(default_port));
        let entries = self.no_proxy.split([',', ' ']).map(|entry| {
            match entry.strip_suffix(&port).unwrap_or(entry) {
                "*" => "*,0.0.0.0/0,::/0",
                host => host.trim_matches(['*', '[', ']']),
            }
        });
        let matcher = Matcher::builder()
            .all(proxy.authority.as_str())
            .no(entries.collect::<Vec<_>>().join(","));
        matcher
            .build()
            .intercept(destination)
            .map(|_| proxy.clone())
    }
}

impl OutboundProxy {
    /// Parses the URL of a proxy. As in curl, the scheme is optional.
    pub fn parse(url: &str) -> Result<Self, InvalidProxy> {
        let matcher = Matcher::builder().all(url.trim()).build();
        let parsed = matcher.intercept(&Uri::from_static("http://any/"));
        let parsed = parsed.filter(|it| it.uri().scheme() == Some(&Scheme::HTTP));
        let parsed = parsed.ok_or(InvalidProxy)?;
        let authority = parsed.uri().authority().ok_or(InvalidProxy)?;
        // With `@` or `/` in a password, a part of it would end up here, and so in logs.
        let is_plain = !authority.as_str().contains('@')
            && url.contains('@') == parsed.basic_auth().is_some()
            && (authority.port().is_some() || authority.as_str() == authority.host());
        if !is_plain || authority.host().is_empty() {
            return Err(InvalidProxy);
        }
        Ok(OutboundProxy {
            authority: authority.clone(),
            authorization: parsed.basic_auth().cloned(),
        })
    }

    /// The proxy that the rules of the process select for a destination.
    pub fn default_for(destination: &Uri) -> Option<Self> {
        DEFAULT.get()?.select(destination)
    }

    /// Its address, as `host:port`.
    pub fn address(&self) -> String {
        let port = self.authority.port_u16().unwrap_or(80);
        format!("{}:{port}", self.authority.host())
    }

    /// Turns a connection to the proxy into a tunnel to `destination`, which is `host:port`.
    pub async fn tunnel(&self, stream: &mut TcpStream, destination: &str) -> io::Result<()> {
        let mut request = format!("CONNECT {destination} HTTP/1.1\r\nHost: {destination}\r\n");
        if let Some(value) = self.authorization.as_ref().and_then(|it| it.to_str().ok()) {
            request.extend(["Proxy-Authorization: ", value, "\r\n"]);
        }
        request.push_str("\r\n");
        stream.write_all(request.as_bytes()).await?;
        // Byte by byte, because whatever follows the head comes from the destination.
        let mut head = Vec::new();
        while !head.ends_with(b"\n\r\n") && !head.ends_with(b"\n\n") {
            if head.len() == HEAD_MAX {
                return Err(io::Error::other("the response of the proxy is too long"));
            }
            head.push(stream.read_u8().await?);
        }
        let code = head.strip_prefix(b"HTTP/1.").and_then(|it| it.get(2..5));
        match code.map(StatusCode::from_bytes) {
            Some(Ok(status)) if status.is_success() => Ok(()),
            Some(Ok(status)) => Err(io::Error::other(format!("the proxy returned {status}"))),
            _ => Err(io::Error::other("the response of the proxy is not HTTP")),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn urls_are_read_as_curl_reads_them() {
        for (url, address, authorization) in [
            ("http://proxy:3128", "proxy:3128", None),
            ("HTTP://proxy/ ", "proxy:80", None),
            ("proxy:3128", "proxy:3128", None),
            ("http://a:%40@[::1]:1", "[::1]:1", Some("Basic YTpA")),
        ] {
            let proxy = OutboundProxy::parse(url).unwrap();
            assert_eq!(proxy.address(), address);
            assert!(!format!("{proxy:?}").contains("YTpA"));
            assert_eq!(
                proxy.authorization,
                authorization.map(HeaderValue::from_static)
            );
        }
        for url in [
            "",
            "socks5://a:1",
            "https://a",
            "http://u:p@ss@a",
            "http://u:1/2@a",
            "a:b",
        ] {
            assert!(OutboundProxy::parse(url).is_err(), "{url}");
        }
    }

    #[test]
    fn no_proxy_takes_domains_networks_and_ports() {
        for (no_proxy, host, is_direct) in [
            ("", "a.example", false),
            ("x, A.example", "a.example", true),
            ("a.example", "b.a.example", true),
            ("a.example", "ba.example", false),
            ("*.example", "a.example", true),
            ("a.example:443", "a.example", true),
            ("a.example:8443", "a.example", false),
            ("10.0.0.0/8", "10.1.2.3", true),
            ("10.0.0.0/8", "11.1.2.3", false),
            ("[::1]", "[::1]", true),
            ("*", "11.1.2.3", true),
        ] {
            let rules = ProxyRules {
                http: None,
                https: OutboundProxy::parse("proxy:1").ok(),
                no_proxy: no_proxy.to_owned(),
            };
            let select = |scheme| rules.select(&format!("{scheme}://{host}").parse().unwrap());
            assert_eq!(select("https").is_none(), is_direct, "{no_proxy} {host}");
            assert_eq!(select("http"), None);
        }
    }
}

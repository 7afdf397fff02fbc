//! Requests of web pages from other origins (Fetch standard, section 3.3).
//!
//! A browser lets a page read a response only if the response names the page's origin. Keys are
//! sent in headers, so cookies and other credentials of the browser are never allowed.

use http::Method;
use http::header::{self, HeaderMap, HeaderName, HeaderValue};

/// How long a browser keeps the response to a preflight request, in seconds.
const MAX_AGE: &str = "600";

/// Headers that are not listed as exposed, because pages can read them anyway or have no use for them.
const NOT_EXPOSED: [HeaderName; 8] = [
    header::CACHE_CONTROL,
    header::CONTENT_LANGUAGE,
    header::CONTENT_LENGTH,
    header::CONTENT_TYPE,
    header::TRANSFER_ENCODING,
    header::VARY,
    header::CONNECTION,
    header::ACCESS_CONTROL_ALLOW_ORIGIN,
];

/// The CORS decision for one request, which determines the CORS headers of its response.
#[derive(Clone, Debug, Default)]
pub struct CrossOrigin {
    /// True if any origin is configured, so that responses need `Vary: origin` for caches.
    varies: bool,
    /// The request's `Origin` header, if that origin is allowed.
    allowed: Option<HeaderValue>,
}

impl CrossOrigin {
    /// Looks the origin of a request up in `server.cors.origins`.
    pub fn new(request: &HeaderMap, origins: &[HeaderValue]) -> Self {
        let origin = request.get(header::ORIGIN);
        let allowed = origin.filter(|origin| origins.contains(origin));
        Self {
            varies: !origins.is_empty(),
            allowed: allowed.cloned(),
        }
    }

    /// Returns true for a request of a page from a listed origin.
    pub fn is_allowed(&self) -> bool {
        self.allowed.is_some()
    }

    /// Returns true for a CORS preflight request from an allowed origin.
    pub fn is_preflight(&self, method: &Method, request: &HeaderMap) -> bool {
        let asks = request.contains_key(header::ACCESS_CONTROL_REQUEST_METHOD);
        self.allowed.is_some() && method == Method::OPTIONS && asks
    }

    /// The headers of the response to a preflight request: the page may send any header to any endpoint.
    pub fn preflight_headers(&self, request: &HeaderMap) -> Option<HeaderMap> {
        let mut head = HeaderMap::with_capacity(6);
        let methods = HeaderValue::from_static("GET, HEAD, POST, DELETE");
        head.insert(header::ACCESS_CONTROL_ALLOW_METHODS, methods);
        head.insert(
            header::ACCESS_CONTROL_MAX_AGE,
            HeaderValue::from_static(MAX_AGE),
        );
        if let Some(wanted) = request.get(header::ACCESS_CONTROL_REQUEST_HEADERS) {
            head.insert(header::ACCESS_CONTROL_ALLOW_HEADERS, wanted.clone());
        }
        self.insert(&mut head)?;
        head.remove(header::ACCESS_CONTROL_EXPOSE_HEADERS);
        Some(head)
    }

    /// Adds the headers that let the page read the response with all its headers.
    pub fn insert(&self, head: &mut HeaderMap) -> Option<()> {
        if self.varies {
            head.append(header::VARY, HeaderValue::from_static("origin"));
        }
        let Some(origin) = &self.allowed else {
            return Some(());
        };
        let names = head.keys();
        let exposed = names.filter(|name| !NOT_EXPOSED.contains(name));
        let exposed: Vec<&str> = exposed.map(HeaderName::as_str).collect();
        let exposed = exposed.join(", ");
        let exposed = exposed.try_into().ok()?;
        head.insert(header::ACCESS_CONTROL_EXPOSE_HEADERS, exposed);
        head.insert(header::ACCESS_CONTROL_ALLOW_ORIGIN, origin.clone());
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_listed_origins_may_read() {
        let listed = [HeaderValue::from_static("https://app.example")];
        for (origins, origin, allowed, vary) in [
            (&listed[..], Some("https://app.example"), true, true),
            (&listed, Some("https://app.example.evil"), false, true),
            (&listed, Some("http://app.example"), false, true),
            (&listed, Some("null"), false, true),
            (&listed, None, false, true),
            (&[], Some("https://app.example"), false, false),
        ] {
            let mut request = HeaderMap::new();
            if let Some(origin) = origin {
                request.insert(header::ORIGIN, origin.parse().expect("a value"));
            }
            let mut head = HeaderMap::new();
            head.insert("x-request-id", HeaderValue::from_static("1"));
            head.insert(header::VARY, HeaderValue::from_static("accept"));
            let cross_origin = CrossOrigin::new(&request, origins);
            cross_origin.insert(&mut head).expect("headers");
            let named = head.get("access-control-allow-origin");
            assert_eq!(named.is_some(), allowed, "{origin:?}");
            let exposed = head.get("access-control-expose-headers");
            assert_eq!(exposed.is_some_and(|it| it == "x-request-id"), allowed);
            let varies = head.get_all("vary").iter().any(|it| it == "origin");
            assert_eq!(varies, vary);
            assert!(!head.contains_key("access-control-allow-credentials"));
        }
    }
}

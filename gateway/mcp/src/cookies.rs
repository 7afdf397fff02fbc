//! The cookies of one connection, by which a load balancer finds the replica with its session.
//!
//! A connection has one origin and is short-lived, so the attributes of cookies are ignored.

use std::collections::BTreeMap;

use http::{HeaderMap, HeaderValue, header};
use parking_lot::Mutex;

/// Most bytes of all names and values. Servers commonly refuse a longer header.
const BYTES_MAX: usize = 8_000;

/// Values by name.
#[derive(Default)]
pub(crate) struct CookieJar(Mutex<BTreeMap<String, String>>);

impl CookieJar {
    /// Keeps the cookies that a response sets. One without a value is removed.
    pub(crate) fn store(&self, response: &HeaderMap) {
        let lines = response.get_all(header::SET_COOKIE).iter();
        let pairs = lines.filter_map(|line| line.to_str().ok()?.split(';').next()?.split_once('='));
        for (name, value) in pairs.map(|(name, value)| (name.trim(), value.trim())) {
            let mut cookies = self.0.lock();
            cookies.remove(name);
            let size: usize = cookies.iter().map(|it| it.0.len() + it.1.len()).sum();
            if !value.is_empty() && size + name.len() + value.len() <= BYTES_MAX {
                cookies.insert(name.to_owned(), value.to_owned());
            }
        }
    }

    /// Returns the header `cookie`; `None` if there is none to send.
    pub(crate) fn header(&self) -> Option<HeaderValue> {
        let cookies = self.0.lock();
        let pairs = cookies
            .iter()
            .map(|(name, value)| format!("{name}={value}"));
        let mut header = HeaderValue::try_from(pairs.collect::<Vec<_>>().join("; ")).ok()?;
        header.set_sensitive(true);
        (!header.is_empty()).then_some(header)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cookies_are_replaced_removed_and_bounded() {
        let jar = CookieJar::default();
        assert_eq!(jar.header(), None);
        let long = format!("long={}", "x".repeat(BYTES_MAX));
        for (line, expected) in [
            ("lb=1; Path=/; Secure", "lb=1"),
            ("a = b=c", "a=b=c; lb=1"),
            ("lb=2", "a=b=c; lb=2"),
            ("a=; Max-Age=0", "lb=2"),
            (&long, "lb=2"),
            ("no pair", "lb=2"),
        ] {
            let line = HeaderValue::from_str(line).unwrap();
            jar.store(&HeaderMap::from_iter([(header::SET_COOKIE, line)]));
            assert_eq!(jar.header().unwrap(), expected);
        }
    }
}

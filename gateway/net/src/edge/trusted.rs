//! Load balancers and other proxies that are trusted to name their client.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use http::{HeaderMap, HeaderName};
use ipnet::IpNet;

const FORWARDED_FOR: HeaderName = HeaderName::from_static("x-forwarded-for");

/// Maximum number of `x-forwarded-for` entries that are read, from the last one.
const MAX_HOPS: usize = 32;

/// The networks of `server.trusted_proxies`.
#[derive(Clone, Debug, Default)]
pub struct TrustedProxies(Arc<[IpNet]>);

impl TrustedProxies {
    /// Trusts proxies in these networks.
    pub fn new(networks: &[IpNet]) -> Self {
        TrustedProxies(networks.into())
    }

    /// Returns true if a proxy at `address` is trusted.
    pub fn contains(&self, address: IpAddr) -> bool {
        let address = address.to_canonical();
        self.0.iter().any(|network| network.contains(&address))
    }

    /// Returns the client of a request that `sender` delivered.
    ///
    /// Each proxy appends the address of its own peer to `x-forwarded-for`, so
    /// the header is read from its end. An entry counts only if the proxy that
    /// added it is trusted. Entries that a client wrote itself never count.
    pub fn client_of(&self, sender: IpAddr, headers: &HeaderMap) -> IpAddr {
        let mut client = sender;
        let lists = headers.get_all(FORWARDED_FOR).iter().rev();
        let entries = lists.flat_map(|list| list.as_bytes().rsplit(|byte| *byte == b','));
        for entry in entries.take(MAX_HOPS) {
            if !self.contains(client) {
                break;
            }
            match forwarded(entry) {
                Some(address) => client = address,
                None => break,
            }
        }
        client.to_canonical()
    }
}

/// Parses an address with or without a port; proxies write both.
fn forwarded(entry: &[u8]) -> Option<IpAddr> {
    let text = std::str::from_utf8(entry).ok()?.trim().trim_matches('"');
    let with_port = || Some(text.parse::<SocketAddr>().ok()?.ip());
    let bare = text.trim_start_matches('[').trim_end_matches(']');
    bare.parse().ok().or_else(with_port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_entries_of_trusted_proxies_count() {
        let networks = ["10.0.0.0/8", "fd00::/8"].map(|net| net.parse().unwrap());
        let trusted = TrustedProxies::new(&networks);
        let cases: &[(&str, &[&str], &str)] = &[
            ("10.0.0.1", &[], "10.0.0.1"),
            ("10.0.0.1", &["192.0.2.7"], "192.0.2.7"),
            ("10.0.0.1", &["203.0.113.9, 192.0.2.7"], "192.0.2.7"),
            ("10.0.0.1", &["192.0.2.7,10.2.2.2 , 10.3.3.3"], "192.0.2.7"),
            ("10.0.0.1", &["192.0.2.7", "10.2.2.2"], "192.0.2.7"),
            ("10.0.0.1", &["192.0.2.7:4711"], "192.0.2.7"),
            ("10.0.0.1", &["[2001:db8::7]:4711"], "2001:db8::7"),
            ("10.0.0.1", &["[2001:db8::7]"], "2001:db8::7"),
            ("fd00::1", &["2001:db8::7"], "2001:db8::7"),
            ("::ffff:10.0.0.1", &["192.0.2.7"], "192.0.2.7"),
            ("10.0.0.1", &["192.0.2.7, unknown"], "10.0.0.1"),
            ("10.0.0.1", &["10.4.4.4"], "10.4.4.4"),
            ("198.51.100.1", &["192.0.2.7"], "198.51.100.1"),
        ];
        for (sender, lists, client) in cases {
            let mut headers = HeaderMap::new();
            for list in *lists {
                headers.append("x-forwarded-for", list.parse().unwrap());
            }
            let found = trusted.client_of(sender.parse().unwrap(), &headers);
            assert_eq!(found.to_string(), *client, "{sender} {lists:?}");
        }
    }
}

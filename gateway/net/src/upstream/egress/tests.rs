use std::net::IpAddr;

use super::EgressRule::{AllowPrivate, PublicOnly};

fn address(text: &str) -> IpAddr {
    text.parse().expect("a literal of the table")
}

#[test]
fn addresses_inside_are_refused_unless_allowed() {
    for text in [
        "0.0.0.0",
        "0.1.2.3",
        "10.0.0.1",
        "10.255.255.255",
        "100.64.0.1",
        "100.127.255.255",
        "127.0.0.1",
        "127.255.0.9",
        "168.63.129.16",
        "169.254.0.1",
        "172.16.0.1",
        "172.31.255.255",
        "192.0.0.1",
        "192.0.2.1",
        "192.88.99.1",
        "192.168.1.1",
        "198.18.0.1",
        "198.19.255.255",
        "198.51.100.7",
        "203.0.113.9",
        "224.0.0.1",
        "239.1.1.1",
        "240.0.0.1",
        "255.255.255.255",
        "::",
        "::1",
        "::7f00:1",
        "::ffff:127.0.0.1",
        "::ffff:10.1.2.3",
        "::ffff:0:10.1.2.3",
        "64:ff9b::7f00:1",
        "64:ff9b::a00:1",
        "64:ff9b:1::1",
        "2002:7f00:1::",
        "2002:c0a8:101::1",
        "100::1",
        "fc00::1",
        "fd12:3456::1",
        "fe80::1",
        "fec0::1",
        "ff02::1",
        "2001::1",
        "2001:db8::1",
        "2001:20::1",
        "3fff:123::1",
        "4000::1",
        "5f00::1",
    ] {
        assert!(!PublicOnly.allows(address(text)), "{text}");
        assert!(AllowPrivate.allows(address(text)), "{text}");
    }
}

#[test]
fn credentials_of_the_machine_are_never_reachable() {
    for text in [
        "169.254.169.254",
        "169.254.170.2",
        "169.254.170.23",
        "100.100.100.200",
        "192.0.0.192",
        "fd00:ec2::254",
        "fd00:ec2::23",
        "fd20:ce::254",
        "::ffff:169.254.169.254",
        "64:ff9b::a9fe:a9fe",
        "2002:a9fe:a9fe::1",
    ] {
        assert!(!PublicOnly.allows(address(text)), "{text}");
        assert!(!AllowPrivate.allows(address(text)), "{text}");
    }
}

#[test]
fn public_addresses_pass() {
    for text in [
        "1.1.1.1",
        "8.8.8.8",
        "100.63.255.255",
        "100.128.0.1",
        "172.15.0.1",
        "172.32.0.1",
        "192.0.1.1",
        "198.17.0.1",
        "198.20.0.1",
        "223.255.255.254",
        "::ffff:8.8.8.8",
        "64:ff9b::808:808",
        "2002:808:808::1",
        "2001:4860:4860::8888",
        "2606:4700::1111",
        "2a00:1450::1",
    ] {
        assert!(PublicOnly.allows(address(text)), "{text}");
        assert!(AllowPrivate.allows(address(text)), "{text}");
    }
}

#[test]
fn listed_networks_are_the_only_private_ones() {
    let networks = ["10.2.0.0/16", "fd12::/16", "169.254.0.0/16"];
    let rule = super::EgressRule::AllowNetworks(networks.map(|it| it.parse().unwrap()).into());
    for (text, is_allowed) in [
        ("8.8.8.8", true),
        ("10.2.3.4", true),
        ("::ffff:10.2.3.4", true),
        ("fd12::1", true),
        ("10.3.0.1", false),
        ("::ffff:10.3.0.1", false),
        ("64:ff9b::a03:1", false),
        ("127.0.0.1", false),
        ("0.0.0.0", false),
        ("169.254.169.254", false),
    ] {
        assert_eq!(rule.allows(address(text)), is_allowed, "{text}");
    }
}

//! What must hold for gossip. The types are private to `cluster_core::membership`, so this module is
//! part of it, in fuzz builds only.

use foca::Codec;

use super::identity::Identity;
use super::wire::{Exchange, WireCodec};

/// Reads `bytes` both as a packet and as an exchange over TCP. What can be read is the same after
/// it was encoded again.
pub fn gossip(bytes: &[u8]) {
    check_packet(bytes);
    check_exchange(bytes);
}

fn check_packet(mut bytes: &[u8]) {
    let Ok(header) = WireCodec.decode_header(&mut bytes) else {
        return;
    };
    check_identity(&header.src);
    let mut encoded = Vec::new();
    let written = WireCodec.encode_header(&header, &mut encoded);
    written.expect("a vector has room");
    let again = WireCodec.decode_header(encoded.as_slice());
    assert_eq!(again.expect("an encoded header"), header);

    // The number of members stands before them.
    bytes = bytes.get(2..).unwrap_or_default();
    while let Ok(member) = WireCodec.decode_member(&mut bytes) {
        check_identity(member.id());
        let mut encoded = Vec::new();
        let written = WireCodec.encode_member(&member, &mut encoded);
        written.expect("a vector has room");
        let again = WireCodec.decode_member(encoded.as_slice());
        assert_eq!(again.expect("an encoded member"), member);
    }
}

fn check_identity(identity: &Identity) {
    assert!(identity.fits() && identity.is_known(), "{identity:?}");
}

fn check_exchange(bytes: &[u8]) {
    let Ok(exchange) = Exchange::decode(bytes) else {
        return;
    };
    let read = format!("{exchange:?}");
    let again = Exchange::decode(&exchange.encode()).expect("an encoded exchange");
    assert_eq!(format!("{again:?}"), read);
}

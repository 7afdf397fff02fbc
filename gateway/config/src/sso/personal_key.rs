//! The names of the virtual keys of `tyr login`: `PERSON DEVICE-HASH`.

use sha2::{Digest, Sha256};

use super::Person;
use crate::index::EntityKind;
use crate::live::LiveConfig;

/// Maximum number of characters of the person and of the device.
const PERSON_MAX: usize = 70;
const DEVICE_MAX: usize = 40;
const HASH_BYTES: usize = 4;

/// Returns the name of a person's key for one machine. It ends with a part of a hash, because two
/// accounts can have the same name.
pub fn name(issuer: &str, person: &Person, device: &str) -> String {
    let identity = [issuer, &person.subject, device].join("\0");
    let hash = hex::encode(&Sha256::digest(identity)[..HASH_BYTES]);
    let person = printable(&person.name, PERSON_MAX);
    format!("{person} {}-{hash}", printable(device, DEVICE_MAX))
}

/// Returns the names of a person's keys.
pub fn all_of(live: &LiveConfig, issuer: &str, person: &Person) -> Vec<String> {
    let prefix = format!("{} ", printable(&person.name, PERSON_MAX));
    let [_, by_subject] = person.accounts(issuer);
    let names = live
        .policy
        .keys_after(Some(&prefix))
        .map(|key| key.name.to_string());
    // The name alone proves nothing: two people can have the same one.
    names
        .take_while(|name| name.starts_with(&prefix))
        .filter(|name| {
            live.holders(EntityKind::VirtualKey, name)
                .contains(&by_subject)
        })
        .collect()
}

/// Returns the person in the name of a key; `None` if the name has another form.
pub fn person_of(key: &str) -> Option<&str> {
    let (person, rest) = key.split_once(' ')?;
    let (device, hash) = rest.rsplit_once('-')?;
    let is_hash = hex::decode_to_slice(hash, &mut [0; HASH_BYTES]).is_ok();
    (is_hash && !device.contains(' ')).then_some(person)
}

/// Returns true if the key is named after the account `issuer/name`.
pub fn is_of(key: &str, account: &str) -> bool {
    let names = person_of(key).zip(account.split_once('/'));
    names.is_some_and(|(person, (_, name))| person == printable(name, PERSON_MAX))
}

/// Returns an account with the person written as in the names of keys.
pub(crate) fn shortened_account(account: &str) -> String {
    match account.split_once('/') {
        Some((issuer, name)) => format!("{issuer}/{}", printable(name, PERSON_MAX)),
        None => account.to_owned(),
    }
}

fn printable(text: &str, most: usize) -> String {
    let safe = |it: char| if it.is_ascii_graphic() { it } else { '_' };
    text.chars().take(most).map(safe).collect()
}

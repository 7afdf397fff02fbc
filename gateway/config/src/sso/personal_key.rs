//! The names of the virtual keys of `tyr login`: `PERSON DEVICE-HASH`.

use std::collections::BTreeSet;

use sha2::{Digest, Sha256};

use super::Person;
use crate::index::{EntityIndex, EntityKind, RecordKind};
use crate::live::LiveConfig;

/// Maximum number of characters that the person and the device each get in a key's name.
const PERSON_MAX: usize = 70;
const DEVICE_MAX: usize = 40;
const HASH_BYTES: usize = 4;

/// Returns the name under which a person is recorded, which is fixed at their first sign-in. If another
/// person already has that name, a short hash is appended.
pub fn person_name(entries: &EntityIndex, issuer: &str, person: &Person) -> String {
    if let Some((name, _)) = entries.find_person(issuer, &person.subject) {
        return name.to_owned();
    }
    // In the ids of limits, a slash separates the provider, so the name must not have one.
    let name = printable(&person.name, PERSON_MAX).replace('/', "_");
    if !name.is_empty() && entries.stored(RecordKind::Person, &name).is_none() {
        return name;
    }
    format!(
        "{}~{}",
        printable(&name, PERSON_MAX - 2 * HASH_BYTES - 1),
        hash(&[issuer, &person.subject])
    )
}

/// Returns the name of a person's key for one machine. `recorded` is their [`person_name`].
pub fn name(issuer: &str, person: &Person, recorded: &str, device: &str) -> String {
    format!(
        "{recorded} {}-{}",
        printable(device, DEVICE_MAX),
        hash(&[issuer, &person.subject, device])
    )
}

fn hash(parts: &[&str]) -> String {
    hex::encode(&Sha256::digest(parts.join("\0"))[..HASH_BYTES])
}

/// Returns the names of a person's keys.
pub fn all_of(live: &LiveConfig, issuer: &str, person: &Person) -> Vec<String> {
    let [_, by_subject] = person.accounts(issuer);
    let prefixes = BTreeSet::from([
        printable(&person.name, PERSON_MAX),
        person_name(&live.entries, issuer, person),
    ]);
    let names = prefixes
        .iter()
        .flat_map(|prefix| live.entries.keys_named_after(prefix))
        .map(|name| name.to_string());
    // Check the subject too, because two people can have the same name.
    names
        .filter(|name| {
            live.holders(EntityKind::VirtualKey, name)
                .contains(&by_subject)
        })
        .collect()
}

/// Returns true if the key is named after the account `issuer/name`.
pub fn is_of(key: &str, account: &str) -> bool {
    let names = policy::person_of_key(key).zip(account.split_once('/'));
    names.is_some_and(|(person, (_, name))| person == printable(name, PERSON_MAX))
}

/// Shortens and sanitizes the name in `issuer/name` in the same way as in the names of personal keys.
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

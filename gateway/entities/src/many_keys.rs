//! Resolves many virtual keys at once: those of the store at startup, and large imports.
//!
//! The usual way copies the configuration for each key. Here several threads resolve the keys, which
//! are then inserted in place. Most keys differ from others only in their name and value, so each
//! kind is resolved once. What is not an ordinary new key is left to the usual way.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::num::NonZero;
use std::sync::Arc;
use std::sync::mpsc::sync_channel;
use std::thread;

use policy::{KeyHash, VirtualKey};
use serde_json::value::RawValue;

use super::EntityKind;
use super::body::parse_hash;
use super::limits::key_of_limit;
use crate::active_config::{ActiveConfig, ActiveConfigState};
use gateway_config::index::EntityIndex;
use gateway_config::index::RecordKind;
use gateway_config::live::LiveConfig;
use gateway_config::resolve;

/// Fewer keys are not worth the threads.
const FEWEST: usize = 200;
/// Keys that are resolved before they are inserted, which limits the memory.
const CHUNK: usize = 10_000;
const THREADS_MAX: usize = 16;

/// A valid key that only the API has.
struct ResolvedKey {
    hash: KeyHash,
    /// A key with the same rights and limits.
    like: Arc<VirtualKey>,
}

/// What is resolved of the keys so far, by the text of their common fields.
type KeyKinds = HashMap<String, Arc<VirtualKey>>;

/// Adds the keys with these names to `next`. Returns the names of those that need the usual way.
pub(super) fn add_many_keys(
    running: &ActiveConfig,
    state: &ActiveConfigState,
    next: &mut LiveConfig,
    mut names: BTreeSet<Arc<str>>,
) -> BTreeSet<Arc<str>> {
    if names.len() < FEWEST {
        return names;
    }
    let mut left = BTreeSet::new();
    for key in adjusted_keys(&next.entries) {
        left.extend(names.take(&*key));
    }
    let names: Vec<Arc<str>> = names.into_iter().collect();
    let before = &next.clone();
    thread::scope(|scope| {
        // The next keys are resolved while these are inserted.
        let (sender, resolved) = sync_channel(1);
        let mut chunks = names.chunks(CHUNK);
        scope.spawn(move || {
            chunks.try_for_each(|names| sender.send(resolve_all(running, state, before, names)))
        });
        for (name, key) in names.iter().zip(resolved.into_iter().flatten()) {
            match key.filter(|key| is_unique(next, name, key.hash)) {
                Some(ResolvedKey { hash, like }) => {
                    let (revision, name) = (state.revision + 1, Arc::clone(name));
                    next.policy.put_similar_key(revision, name, hash, &like);
                }
                None => {
                    left.insert(Arc::clone(name));
                }
            }
        }
    });
    left
}

/// Returns the keys with a reset or an override of a limit, which no other key has.
fn adjusted_keys(entries: &EntityIndex) -> BTreeSet<String> {
    let resets = entries.all_stored(RecordKind::LimitReset);
    let overrides = entries.all_stored(EntityKind::LimitOverride);
    let limits = resets.chain(overrides).map(|(limit, _)| limit);
    limits.filter_map(|limit| key_of_limit(limit)).collect()
}

fn resolve_all(
    running: &ActiveConfig,
    state: &ActiveConfigState,
    live: &LiveConfig,
    names: &[Arc<str>],
) -> Vec<Option<ResolvedKey>> {
    let into = &running.resolve_with(state, Some(live));
    let threads = thread::available_parallelism().map_or(1, NonZero::get);
    let part = names.len().div_ceil(threads.min(THREADS_MAX));
    let resolve = |part: &[Arc<str>]| -> Vec<_> {
        let mut kinds = KeyKinds::new();
        part.iter()
            .map(|name| resolve_one(live, into, &mut kinds, name))
            .collect()
    };
    thread::scope(|scope| {
        let parts: Vec<_> = names
            .chunks(part)
            .map(|part| scope.spawn(move || resolve(part)))
            .collect();
        let joined = parts.into_iter().map(|part| part.join());
        let resolved =
            joined.map(|part| part.unwrap_or_else(|panic| std::panic::resume_unwind(panic)));
        resolved.flatten().collect()
    })
}

/// Returns a valid key that only the API has.
fn resolve_one(
    live: &LiveConfig,
    into: &resolve::ResolveContext<'_>,
    kinds: &mut KeyKinds,
    name: &str,
) -> Option<ResolvedKey> {
    let entries = &live.entries;
    let is_in_file = entries.file_entity(EntityKind::VirtualKey, name).is_some();
    if is_in_file || live.unresolved.contains_key(name) || !live.dangling.in_key(name).is_empty() {
        return None;
    }
    let stored = entries.stored(EntityKind::VirtualKey, name)?;
    let (hash, common) = split(&stored.body, name)?;
    // The access of a person's key is not in its body.
    if entries.stored(RecordKind::Login, name).is_some() {
        return None;
    }
    if let Some(like) = kinds.get(&common) {
        let like = Arc::clone(like);
        return Some(ResolvedKey { hash, like });
    }
    let plan =
        resolve::plan_stored_key(name, &stored.body, entries, resolve::Tolerate::NONE).ok()?;
    if !plan.dangling.is_empty() {
        return None;
    }
    let like = Arc::new(resolve::build_key(plan, into, entries));
    kinds.insert(common, Arc::clone(&like));
    Some(ResolvedKey { hash, like })
}

/// Splits the body of the key `name` into its hash and the text of the fields that other keys may
/// share. Returns `None` for a body that is written in an unusual way, or has earlier values.
fn split(body: &str, name: &str) -> Option<(KeyHash, String)> {
    let mut fields: BTreeMap<&str, &RawValue> = serde_json::from_str(body).ok()?;
    let mut text = |field| serde_json::from_str::<&str>(fields.remove(field)?.get()).ok();
    let (named, sha256) = (text("name")?, text("sha256")?);
    let hash = parse_hash(sha256)?;
    if named != name || fields.contains_key("retiring") {
        return None;
    }
    let mut common = String::with_capacity(body.len());
    for (field, value) in fields {
        common.extend(["\"", field, "\":", value.get(), ","]);
    }
    Some((hash, common))
}

/// Returns true if no other key has this value.
fn is_unique(live: &LiveConfig, name: &str, hash: KeyHash) -> bool {
    super::write::duplicate_key(live, name, std::iter::once(hash)).is_none()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_that_differ_in_name_and_value_have_the_rest_in_common() {
        let sha = |digit: &str| digit.repeat(64);
        let body = |name: &str, sha: &str, more: &str| {
            format!(r#"{{"name":"{name}","sha256":"{sha}","team":"t"{more}}}"#)
        };
        let split = |body: &str, name| split(body, name);
        let (hash, common) = split(&body("a", &sha("1"), ""), "a").expect("an ordinary key");
        assert_eq!(hash, KeyHash([0x11; 32]));
        let (_, other) = split(&body("b", &sha("2"), ""), "b").expect("an ordinary key");
        assert_eq!(common, other);
        let (_, richer) = split(&body("b", &sha("2"), r#","tags":{"a":"b"}"#), "b").unwrap();
        assert_ne!(common, richer);
        for (odd, name) in [
            (body("a", &sha("1"), ""), "b"),
            (body("a", &sha("x"), ""), "a"),
            (body("a", &sha("1"), r#","retiring":[]"#), "a"),
            (body(r"\u0061", &sha("1"), ""), "a"),
            ("[]".to_owned(), "a"),
        ] {
            assert!(split(&odd, name).is_none(), "{odd}");
        }
    }
}

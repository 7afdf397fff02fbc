//! Resolves many virtual keys at once: those in the store at startup, and large imports.
//!
//! Resolving keys one by one copies the configuration for each key. Here, several threads resolve
//! chunks of keys, which are then inserted in place. Most keys differ only in their name and value, so
//! each thread resolves a set of common fields once and reuses the result as a template.
//!
//! For example, 100,000 keys with 5 different settings make 10 chunks. On 4 threads, that takes at most
//! 200 full resolutions. Keys with overrides, former values or problems are left to the caller.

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
use gateway_config::index::{EntityIndex, RecordKind};
use gateway_config::live::LiveConfig;
use gateway_config::resolve;

/// With fewer keys than this, starting threads costs more than it saves.
const KEYS_MIN: usize = 200;
/// How many keys are resolved before they are inserted. This bounds the memory in use.
const CHUNK: usize = 10_000;
const THREADS_MAX: usize = 16;

/// A valid stored key that the file does not define.
struct ResolvedKey {
    hash: KeyHash,
    /// A resolved key with the same settings, which serves as the template.
    template: Arc<VirtualKey>,
}

/// The template keys that a thread has resolved, by the text of their fields other than name and hash.
type KeyTemplates = HashMap<String, Arc<VirtualKey>>;

/// Adds the keys with these names to `next`. Returns the names of the keys that must be resolved one by
/// one.
pub(super) fn add_many_keys(
    running: &ActiveConfig,
    state: &ActiveConfigState,
    next: &mut LiveConfig,
    mut names: BTreeSet<Arc<str>>,
) -> BTreeSet<Arc<str>> {
    if names.len() < KEYS_MIN {
        return names;
    }
    let mut left = BTreeSet::new();
    for key in adjusted_keys(&next.entries) {
        left.extend(names.take(&*key));
    }
    let names: Vec<Arc<str>> = names.into_iter().collect();
    let before = &next.clone();
    thread::scope(|scope| {
        // Another thread resolves the next chunk while this one inserts the current chunk.
        let (sender, resolved) = sync_channel(1);
        let mut chunks = names.chunks(CHUNK);
        scope.spawn(move || {
            chunks.try_for_each(|names| sender.send(resolve_all(running, state, before, names)))
        });
        for (name, key) in names.iter().zip(resolved.into_iter().flatten()) {
            match key.filter(|key| is_unique(next, name, key.hash)) {
                Some(ResolvedKey { hash, template }) => {
                    let (revision, name) = (state.revision + 1, Arc::clone(name));
                    next.policy.put_similar_key(revision, name, hash, &template);
                }
                None => {
                    left.insert(Arc::clone(name));
                }
            }
        }
    });
    left
}

/// Returns the keys that have a reset or an override of a limit, and so cannot share a template.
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
        let mut templates = KeyTemplates::new();
        part.iter()
            .map(|name| resolve_one(live, into, &mut templates, name))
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

/// Resolves a stored key from a template. Returns `None` if the key must be resolved individually.
fn resolve_one(
    live: &LiveConfig,
    into: &resolve::ResolveContext<'_>,
    templates: &mut KeyTemplates,
    name: &str,
) -> Option<ResolvedKey> {
    let entries = &live.entries;
    let is_in_file = entries.file_entity(EntityKind::VirtualKey, name).is_some();
    if is_in_file || live.unresolved.contains_key(name) || !live.dangling.in_key(name).is_empty() {
        return None;
    }
    let stored = entries.stored(EntityKind::VirtualKey, name)?;
    let (hash, common) = split(&stored.body, name)?;
    // A personal key gets its team and providers from its person, so its body does not determine it.
    if entries.stored(RecordKind::Login, name).is_some() {
        return None;
    }
    if let Some(template) = templates.get(&common) {
        let template = Arc::clone(template);
        return Some(ResolvedKey { hash, template });
    }
    let plan =
        resolve::plan_stored_key(name, &stored.body, entries, resolve::Tolerate::NONE).ok()?;
    if !plan.dangling.is_empty() {
        return None;
    }
    let template = Arc::new(resolve::build_key(plan, into, entries));
    templates.insert(common, Arc::clone(&template));
    Some(ResolvedKey { hash, template })
}

/// Splits the body of the key `name` into its hash and the text of the fields that other keys may share.
/// Returns `None` for a body in an unexpected form, or for a rotated key with a `retiring` list.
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

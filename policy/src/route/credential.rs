//! Which credential of a provider a request uses.

use super::select::{Entry, id_of, select};
use crate::model::Provider;

/// The index of the credential to try next for a model; `None` if none is
/// allowed.
///
/// Of the allowed credentials with the lowest `rank`, which is by index, `seed` selects one by
/// weight. One with weight 0 comes last in its rank. If `pinned` is set, only the credential with
/// that name is allowed, whatever its weight.
///
/// `health` is the part of its share that each credential gets now, in thousandths,
/// by index; empty = all get their full share. One with 0 is not allowed.
#[must_use]
pub fn credential(
    provider: &Provider,
    model: &str,
    pinned: Option<&str>,
    rank: impl Fn(usize) -> u8,
    health: &[u16],
    seed: u64,
) -> Option<usize> {
    let allowed: Vec<_> = provider
        .credentials
        .iter()
        .enumerate()
        .filter(|(index, _)| health.get(*index) != Some(&0))
        .filter(|(_, credential)| pinned.is_none_or(|name| *credential.name == *name))
        .filter(|(_, credential)| credential.models.allows(model))
        .collect();
    let position = select(&allowed, seed, |_, (index, credential)| Entry {
        rank: rank(*index),
        id: id_of(&[&provider.name, &credential.name]),
        weight: u64::from(credential.weight) * health.get(*index).map_or(1, |it| u64::from(*it)),
    });
    position.map(|position| allowed[position].0)
}

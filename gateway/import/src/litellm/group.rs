//! Distribution of requests among the entries of one model name.
//!
//! Tyr selects a provider of the model, and then a credential of that provider, by
//! weights that apply to all models. If weights, `order` or fallbacks of the source
//! cannot be expressed that way, the import adds a routing rule.

use std::collections::BTreeMap;

use super::LiteLlmImport;
use super::entry::ModelListEntry;
use crate::amount::shares;
use crate::plan::{Rule, Target};

/// One entry of a model name.
#[derive(Debug)]
pub(super) struct Member {
    provider: usize,
    /// The index of its credential at the provider.
    key: usize,
    /// `weight`, `rpm` and `tpm`. The first one that any entry has is the weight.
    measures: [Option<String>; 3],
    /// Entries with a lower order are tried first.
    order: Option<i64>,
}

/// The weight of one credential.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Share {
    provider: usize,
    key: usize,
    weight: u64,
}

impl Member {
    pub(super) fn new(entry: &ModelListEntry<'_>, provider: usize, key: usize) -> Self {
        let text = |name| {
            let number = entry.field(name)?.as_number()?;
            Some(number.to_owned())
        };
        Member {
            provider,
            key,
            measures: ["weight", "rpm", "tpm"].map(text),
            order: text("order").and_then(|order| order.parse().ok()),
        }
    }
}

/// Returns the shares of a model name, one list per `order`.
fn levels(members: &[Member], is_shuffled: bool) -> Vec<Vec<Share>> {
    let mut levels: BTreeMap<i64, Vec<&Member>> = BTreeMap::new();
    for member in members {
        // Entries without an order come after those that have one.
        let order = member.order.unwrap_or(i64::MAX);
        levels.entry(order).or_default().push(member);
    }
    levels
        .into_values()
        .map(|level| divide(&level, is_shuffled))
        .collect()
}

/// Distributes requests by the first measure that any entry has. Entries
/// without this measure get weight 0. With routing strategies other than the default,
/// `rpm` and `tpm` count only if all entries have them; otherwise all are equal.
fn divide(members: &[&Member], is_shuffled: bool) -> Vec<Share> {
    let by = |measure: usize| {
        let has = |one: &&Member| one.measures[measure].is_some();
        let given = if is_shuffled || measure == 0 {
            members.iter().any(has)
        } else {
            members.iter().all(has)
        };
        let numbers = members.iter().map(|one| {
            let number = one.measures[measure].as_deref();
            number.unwrap_or("0").to_owned()
        });
        let weights = shares(&numbers.collect::<Vec<_>>());
        (given && weights.iter().any(|weight| *weight > 0)).then_some(weights)
    };
    let weights = (0..3)
        .find_map(by)
        .unwrap_or_else(|| vec![1; members.len()]);
    let mut level: Vec<Share> = Vec::new();
    for (member, weight) in members.iter().zip(weights) {
        let (provider, key) = (member.provider, member.key);
        let known = |share: &&mut Share| (share.provider, share.key) == (provider, key);
        match level.iter_mut().find(known) {
            Some(share) => share.weight += weight,
            None => level.push(Share {
                provider,
                key,
                weight,
            }),
        }
    }
    level
}

/// Returns the weights as the smallest whole numbers; 1 for a single share.
fn reduced(level: &[Share]) -> Vec<u64> {
    let numbers: Vec<String> = level.iter().map(|one| one.weight.to_string()).collect();
    match numbers.len() {
        1 => vec![1],
        _ => shares(&numbers),
    }
}

impl<'a> LiteLlmImport<'a> {
    /// Sets the weight of each credential from the first model that uses it. Removes
    /// the model list of credentials that serve every model of their provider.
    pub(super) fn finish_credentials(&mut self) {
        let mut known: Vec<(usize, usize)> = Vec::new();
        let groups = self.order.iter().flat_map(|name| self.levels(name));
        for level in groups.collect::<Vec<_>>() {
            for share in &level {
                let beside = level.iter().filter(|one| one.provider == share.provider);
                let beside: Vec<Share> = beside.copied().collect();
                let weights = reduced(&beside);
                for (one, weight) in beside.iter().zip(weights) {
                    let place = (one.provider, one.key);
                    if !known.contains(&place) {
                        known.push(place);
                        self.plan.providers[one.provider].keys[one.key].weight = weight;
                    }
                }
            }
        }
        for provider in &mut self.plan.providers {
            if !provider.models.is_empty() {
                // Without its list, a key would serve the models of the pattern, too.
                continue;
            }
            let models = self.plan.models.iter();
            let all = models.filter(|model| model.provider == provider.name);
            let all = all.count();
            for key in &mut provider.keys {
                if key.models.as_ref().is_some_and(|own| own.len() == all) {
                    key.models = None;
                }
            }
        }
    }

    fn levels(&self, name: &str) -> Vec<Vec<Share>> {
        let members = self.groups.get(name).map_or(&[][..], Vec::as_slice);
        levels(members, self.is_shuffled)
    }

    /// Returns true if Tyr distributes requests like the source without a rule.
    fn is_plain(&self, levels: &[Vec<Share>]) -> bool {
        let [level] = levels else {
            return false;
        };
        let sum = |provider| {
            let own = level.iter().filter(move |share| share.provider == provider);
            own.map(|share| share.weight).sum::<u64>()
        };
        let first = level.first().map_or(0, |share| sum(share.provider));
        level.iter().all(|share| sum(share.provider) == first) && self.has_own_weights(level)
    }

    /// Returns true if the shares of each provider match the weights of its
    /// credentials.
    fn has_own_weights(&self, level: &[Share]) -> bool {
        let weight = |share: &Share| self.plan.providers[share.provider].keys[share.key].weight;
        level.iter().all(|one| {
            let mut beside = level.iter().filter(|two| two.provider == one.provider);
            beside.all(|two| {
                u128::from(one.weight) * u128::from(weight(two))
                    == u128::from(two.weight) * u128::from(weight(one))
            })
        })
    }

    /// Returns the targets of a rule that gives each entry its share. Entries with a
    /// higher `order` get weight 0, so they are tried when the others fail.
    fn targets(&self, model: &str, levels: &[Vec<Share>]) -> Vec<Target> {
        let mut targets: Vec<Target> = Vec::new();
        let is_apart = |provider: usize| {
            let is_there = |level: &&Vec<Share>| level.iter().any(|one| one.provider == provider);
            levels.iter().filter(is_there).count() > 1
        };
        for (index, level) in levels.iter().enumerate() {
            for share in level {
                let provider = &self.plan.providers[share.provider];
                let beside = level.iter().filter(|one| one.provider == share.provider);
                let beside: Vec<Share> = beside.copied().collect();
                let pinned = is_apart(share.provider) || !self.has_own_weights(&beside);
                if !pinned && beside.first() != Some(share) {
                    continue;
                }
                let weight = if pinned {
                    share.weight
                } else {
                    beside.iter().map(|one| one.weight).sum()
                };
                targets.push(Target {
                    provider: Some(provider.name.clone()),
                    model: Some(model.to_owned()),
                    key: pinned.then(|| provider.keys[share.key].name.clone()),
                    weight: if index == 0 { weight } else { 0 },
                });
            }
        }
        let weights: Vec<String> = targets.iter().map(|one| one.weight.to_string()).collect();
        for (target, weight) in targets.iter_mut().zip(shares(&weights)) {
            target.weight = weight;
        }
        targets
    }

    /// Returns the full names of a model name's entries, in the order of use.
    pub(super) fn choices(&self, name: &str) -> Vec<String> {
        let mut choices = Vec::new();
        for mut level in self.levels(name) {
            level.sort_by_key(|share| std::cmp::Reverse(share.weight));
            for share in level {
                let provider = &self.plan.providers[share.provider].name;
                let full = format!("{provider}/{name}");
                if !choices.contains(&full) {
                    choices.push(full);
                }
            }
        }
        if choices.is_empty() {
            choices.extend(self.by_wildcard(name));
        }
        choices
    }

    /// Returns the rule for a model name and its aliases; `None` if Tyr does the same
    /// without a rule.
    pub(super) fn routes(&self, name: &str, fallbacks: Vec<String>) -> Option<Rule> {
        let levels = self.levels(name);
        if levels.is_empty() {
            return None;
        }
        let is_plain = self.is_plain(&levels);
        let aliases = self.aliases.iter().filter(|(_, model)| *model == name);
        let mut asked: Vec<&str> = aliases.map(|(alias, _)| *alias).collect();
        let is_one = self.choices(name).len() == 1;
        if is_plain && fallbacks.is_empty() && (asked.is_empty() || is_one) {
            return None;
        }
        // Tyr tries the choices of an alias in order, but selects one of a model by weight.
        let by_name = Target {
            model: (!asked.is_empty()).then(|| name.to_owned()),
            weight: 1,
            ..Target::default()
        };
        let names_model = !is_plain || by_name.model.is_some();
        if !is_plain || !fallbacks.is_empty() {
            asked.insert(0, name);
        }
        // Names are printable, so only quotes and backslashes need escapes.
        let literal = |name: &&str| name.replace('\\', "\\\\").replace('\'', "\\'");
        let asked = asked
            .iter()
            .map(|name| format!("model == '{}'", literal(name)));
        let asked = asked.collect::<Vec<_>>().join(" || ");
        Some(Rule {
            name: format!("routes of {name}"),
            scope: "global",
            when: if names_model {
                // A request for `provider/name` selects the provider explicitly.
                format!("provider == '' && ({asked})")
            } else {
                asked
            },
            targets: if is_plain {
                vec![by_name]
            } else {
                self.targets(name, &levels)
            },
            fallbacks,
            ..Rule::default()
        })
    }
}

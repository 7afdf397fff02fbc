//! `governance.pricing_overrides`.

use std::collections::BTreeMap;

use gateway_config::prices::ModelMode;

use super::BifrostImport;
use super::permissions::ModelListOwner;
use crate::plan::{Model, Provider, listed_mode, listed_models};
use crate::price::{PART, PriceFieldOutcome, Prices, is_price};
use crate::source::{SourceNode, json};

/// Request types without output tokens.
const WITHOUT_OUTPUT: &[&str] = &["embedding", "rerank"];

/// Prices by index of the model, with the last override that applies to it.
type ByModel<'a> = BTreeMap<usize, (Prices, &'a SourceNode)>;

/// Precedence of an override. Higher ranks replace lower ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    is_for_provider: bool,
    is_exact: bool,
    pattern_length: usize,
}

impl<'a> BifrostImport<'a> {
    /// Sets the prices of the models. An override with a higher rank replaces only
    /// the fields that it has.
    pub(super) fn prices(&mut self, nodes: &'a [SourceNode]) {
        let mut ranked: Vec<(Rank, &'a SourceNode)> = Vec::new();
        for node in nodes {
            let scope = node.text("scope_kind").unwrap_or("global");
            if !matches!(scope, "global" | "provider") {
                let why = "not imported: a price in Tyr applies to all clients";
                self.notes.add(node, why);
                continue;
            }
            let match_type = node.text("match_type").unwrap_or("exact");
            if !matches!(match_type, "exact" | "wildcard") {
                self.notes.add(
                    node,
                    "not imported: `match_type` must be `exact` or `wildcard`",
                );
                continue;
            }
            let rank = Rank {
                is_for_provider: scope == "provider",
                is_exact: match_type == "exact",
                pattern_length: node.peek("pattern").map_or(0, str::len),
            };
            ranked.push((rank, node));
        }
        ranked.sort_by_key(|(rank, _)| *rank);
        let mut all = ByModel::new();
        for (rank, node) in ranked {
            self.price(rank, node, &mut all);
        }
        for (model, (prices, node)) in all {
            let model = &mut self.plan.models[model];
            model.price = prices.price();
            if model.price.is_none() {
                let why = format!(
                    "`{}/{}` does not have both an input and an output price: the price list \
                     applies",
                    model.provider, model.name
                );
                self.notes.at(&node.at, why);
            }
        }
    }

    fn price(&mut self, rank: Rank, node: &'a SourceNode, all: &mut ByModel<'a>) {
        node.mark_read(&["id", "name"]);
        let kinds = node.texts("request_types").unwrap_or_default();
        let Some(pattern) = node.text("pattern") else {
            self.notes.add(node, "not imported: `pattern` is missing");
            return;
        };
        let provider = node.text("provider_id").or_else(|| node.text("provider"));
        let providers = provider.map(|name| self.providers_of(node, name));
        let own = self.own_prices(node, &kinds);
        let is_complete = own.has("input") && own.has("output");
        for provider in 0..self.plan.providers.len() {
            if is_complete && providers.as_ref().is_none_or(|it| it.contains(&provider)) {
                let is_wanted = |name: &str| {
                    is_match(name, pattern, rank.is_exact) && (rank.is_exact || !is_for_media(name))
                };
                self.add_listed_models(node, provider, &kinds, is_wanted);
            }
        }
        let mut found = false;
        for (index, model) in self.plan.models.iter().enumerate() {
            let is_there = providers.as_ref().is_none_or(|providers| {
                let mut own = providers.iter();
                own.any(|own| self.plan.providers[*own].name == model.provider)
            });
            let upstream = model.upstream.as_deref().unwrap_or(&model.name);
            let provider = self
                .plan
                .providers
                .iter()
                .find(|it| it.name == model.provider);
            if is_there
                && is_meant(model, pattern, rank.is_exact)
                && provider.is_none_or(|it| answers_any(it, upstream, &kinds))
            {
                found = true;
                let (known, last) = all.entry(index).or_insert((Prices::default(), node));
                known.replace(&own);
                *last = node;
            }
        }
        if !found {
            self.notes.add(
                node,
                "not imported: no model in this file matches `pattern` and `request_types`",
            );
        }
    }

    /// Adds entries for wanted models that a key for all models serves. Only an entry can have a price.
    fn add_listed_models(
        &mut self,
        node: &SourceNode,
        provider: usize,
        kinds: &[&str],
        is_wanted: impl Fn(&str) -> bool,
    ) {
        let serves_all = self.permissions.iter().any(|(owner, permissions)| {
            matches!(owner, ModelListOwner::Key(at, _) if *at == provider)
                && permissions.allows_others()
        });
        if !serves_all {
            return;
        }
        for name in listed_models(&self.plan.providers[provider]) {
            if is_wanted(&name)
                && answers_any(&self.plan.providers[provider], &name, kinds)
                && self.not_in_cloud(provider, &name).is_none()
            {
                self.model(node, provider, &name, None);
            }
        }
    }

    /// Returns the prices of an override, which are a mapping or JSON in a text.
    fn own_prices(&mut self, node: &'a SourceNode, kinds: &[&str]) -> Prices {
        let mut prices = Prices::default();
        let patch = node.field("patch").or_else(|| node.field("pricing_patch"));
        let Some(patch) = patch else {
            return prices;
        };
        let parsed = patch.as_text().and_then(|text| json(text).ok());
        let source = parsed.as_ref().unwrap_or(patch);
        for (name, value) in source.as_entries() {
            match prices.read(name, value) {
                PriceFieldOutcome::Unknown if is_price(name) => {
                    self.notes.at(&patch.at, format!("`{name}`: {PART}"));
                }
                PriceFieldOutcome::Inexact => {
                    let why =
                        format!("`{name}` is not imported: Tyr cannot store this price exactly");
                    self.notes.at(&patch.at, why);
                }
                _ => {}
            }
        }
        if !kinds.is_empty() && kinds.iter().all(|kind| WITHOUT_OUTPUT.contains(kind)) {
            prices.or_free("output");
        }
        prices
    }
}

/// Returns true if the pattern of an override matches the provider's name or the
/// client's name of a model.
fn is_meant(model: &Model, pattern: &str, is_exact: bool) -> bool {
    let upstream = model.upstream.as_deref().unwrap_or(&model.name);
    [upstream, &model.name]
        .iter()
        .any(|name| is_match(name, pattern, is_exact))
}

fn is_match(name: &str, pattern: &str, is_exact: bool) -> bool {
    if is_exact {
        name == pattern
    } else {
        name.starts_with(pattern.trim_end_matches('*'))
    }
}

/// Prices of text must not replace those of audio and images, only because the name begins alike.
fn is_for_media(model: &str) -> bool {
    let words = ["audio", "image", "transcribe", "tts", "whisper"];
    words.iter().any(|word| model.contains(word))
}

/// Returns false if a model is known to answer none of the `request_types` of an override.
fn answers_any(provider: &Provider, model: &str, kinds: &[&str]) -> bool {
    let answered: &[&str] = match listed_mode(provider, model) {
        Some(ModelMode::Chat | ModelMode::Responses) => &["chat_completion", "responses"],
        Some(ModelMode::Completion) => &["text_completion"],
        Some(ModelMode::Embedding) => &["embedding"],
        Some(ModelMode::Rerank) => &["rerank"],
        Some(ModelMode::AudioSpeech) => &["speech"],
        Some(ModelMode::AudioTranscription) => &["transcription"],
        Some(ModelMode::ImageGeneration | ModelMode::ImageEdit) => &["image_"],
        Some(ModelMode::Moderation) => &[],
        _ => return true,
    };
    kinds.is_empty()
        || kinds
            .iter()
            .any(|kind| answered.iter().any(|start| kind.starts_with(start)))
}

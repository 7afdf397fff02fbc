//! Warns of models that are served, but probably not as the operator expects.

use std::collections::BTreeSet;

use gateway_protocol::vendor::{self, ResponsesApi};
use policy::{Dialect, Model};

use super::provider::dialect;
use super::{BasePlan, Checks};
use crate::file::ConfigFile;
use crate::prices::ModelMode;
use crate::problem::FieldPath;

/// Reports an alias that mixes different embedding models. Their vectors cannot be compared, so
/// requests never fail over between them.
pub(super) fn mixed_embeddings(checks: &mut Checks<'_>, file: &ConfigFile, plan: &BasePlan) {
    let listed_mode = |model: &Model| {
        let provider = file.providers.get(usize::from(model.provider.0))?;
        let vendor = plan.prices.vendors.get(usize::from(model.provider.0))?;
        let query = vendor.query(&provider.name, dialect(provider), &model.base_model);
        Some(
            vendor
                .price_list(&plan.prices.list)
                .find(&query)?
                .facts
                .mode,
        )
    };
    let says_embed = |name: &str| name.to_ascii_lowercase().contains("embed");
    for (alias, ids) in &plan.aliases {
        let mut models = ids
            .iter()
            .filter_map(|id| Some(&plan.models.get(id.0 as usize)?.policy));
        let names: BTreeSet<&str> = models.clone().map(|model| &*model.identity).collect();
        let embeds = |model: &Model| match listed_mode(model) {
            Some(mode) => mode == ModelMode::Embedding,
            None => says_embed(&model.base_model) || says_embed(alias),
        };
        if names.len() > 1
            && models.any(embeds)
            && let Some(index) = file
                .models
                .iter()
                .position(|entry| entry.name.as_str() == &**alias)
        {
            let message = format!(
                "the alias '{alias}' mixes embedding models ({}), whose vectors cannot be compared: \
                 keep one, or give them the same `base_model` if they are the same model",
                Vec::from_iter(names).join(", ")
            );
            let at = FieldPath::root().key("models").index(index).key("choices");
            checks.unsafe_setting(&at, message);
        }
    }
}

/// Warns of a model whose name captures another provider's requests. Bare names are looked up first, so
/// an entry named `openai/gpt-5` at a reseller gets the requests that were meant for the provider
/// `openai`.
pub(super) fn captured_names(checks: &mut Checks<'_>, file: &ConfigFile, plan: &BasePlan) {
    for (index, entry) in file.models.iter().enumerate() {
        if let Some(owner) = &entry.provider
            && let Some((provider, model)) = entry.name.split_once('/')
            && provider != owner
            && plan.names.has(provider, model)
            && !plan.names.is_unlisted(provider, model)
        {
            let message = format!(
                "requests for '{}' go to provider '{owner}', and not to model '{model}' of provider \
                 '{provider}': give this entry another `name`, and keep this one as `upstream_name`",
                entry.name
            );
            checks.warning(
                &FieldPath::root().key("models").index(index).key("name"),
                message,
            );
        }
    }
}

/// Warns of a provider that is named after a vendor but has its own address, and therefore does not get
/// that vendor's default protocol or Responses API.
pub(super) fn lost_vendor_defaults(checks: &mut Checks<'_>, file: &ConfigFile, plan: &BasePlan) {
    let vendors = &plan.prices.vendors;
    for (index, (provider, resolved)) in file.providers.iter().zip(&plan.providers).enumerate() {
        let Some(known) = vendor::find(&provider.name).filter(|_| provider.kind.is_none()) else {
            continue;
        };
        let at = FieldPath::root().key("providers").index(index).key("name");
        let upstream = &resolved.upstream;
        let mut paths = upstream
            .endpoints
            .iter()
            .map(|endpoint| endpoint.base_url.path());
        if known.dialect() == Dialect::Bedrock
            && upstream.dialect == Dialect::OpenAi
            && !paths.any(|path| path.contains("/v1"))
        {
            let message = "with its own address, this provider gets OpenAI's protocol: \
                           set `kind: bedrock` for Converse, or else `kind: openai`";
            checks.warning(&at, message);
        }
        let mut models = plan.models.iter().map(|model| &model.policy);
        if known.responses_api == ResponsesApi::Preferred
            && upstream.responses_api == ResponsesApi::Passed
            && provider.profile.is_none()
            && !(vendors[index].is_unread || vendors[index].is_direct)
            && let Some(model) = models.find(|model| {
                usize::from(model.provider.0) == index && needs_responses_for_agents(model)
            })
        {
            let message = format!(
                "with its own address, this provider gets translated requests as chat completions, \
                 where '{}' cannot reason while it has tools: set `responses_api` to say whether \
                 the address has that API",
                model.name
            );
            checks.warning(&at, message);
        }
    }
}

fn needs_responses_for_agents(model: &Model) -> bool {
    let agent_request = br#"{"reasoning_effort":"high","tools":[{"function":{}}]}"#;
    gateway_protocol::openai::needs_responses_api(&model.base_model, agent_request)
}

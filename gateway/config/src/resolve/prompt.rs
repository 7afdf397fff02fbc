//! `prompts` and `prompt_deployments`: checks variables, models and versions.

use std::collections::{BTreeMap, BTreeSet};

use gateway_protocol::{PromptParameters, PromptRole};
use serde_json::json;

use super::Checks;
use super::names::EntityNames;
use crate::file;
use crate::index::EntityKind;
use crate::problem::{FieldPath, Finding};
use crate::prompts::{Prompt, PromptLibrary, Template, Variable, VariableType};

/// Most variables of a prompt.
const VARIABLES_MAX: usize = 100;

/// Largest text of a prompt, in bytes.
const TEXT_MAX: usize = 512 * 1024;

/// Resolves the prompts of `file` with their deployments.
pub(super) fn prompts(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    file: &file::ConfigFile,
) -> PromptLibrary {
    let mut library = PromptLibrary::default();
    let all = FieldPath::root().key("prompts");
    let full_names: Vec<String> = file.prompts.iter().map(file::Prompt::full_name).collect();
    let mut seen = BTreeMap::new();
    let mut by_name = BTreeMap::new();
    for (index, prompt) in file.prompts.iter().enumerate() {
        let at = all.index(index);
        if checks.once(&mut seen, "prompt", &full_names[index], &at.key("version")) {
            let resolved = self::prompt(checks, names, &at, prompt);
            library.add(&prompt.name, prompt.version, resolved);
            let versions: &mut BTreeMap<u32, &file::Prompt> =
                by_name.entry(&*prompt.name).or_default();
            versions.insert(prompt.version, prompt);
        }
    }
    let all = FieldPath::root().key("prompt_deployments");
    let deployments = &file.prompt_deployments;
    let full_names: Vec<String> = deployments.iter().map(|it| it.full_name()).collect();
    let mut seen = BTreeMap::new();
    for (index, deployment) in deployments.iter().enumerate() {
        let at = all.index(index);
        let what = "prompt deployment";
        if checks.once(&mut seen, what, &full_names[index], &at.key("label")) {
            let weights = self::deployment(checks, &by_name, &at, deployment);
            if weights.values().any(|weight| *weight > 0) {
                library.deploy(&deployment.prompt, &deployment.label, weights);
            }
        }
    }
    library
}

fn prompt(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    prompt: &file::Prompt,
) -> Prompt {
    if let Some(model) = &prompt.model {
        checks.check_model(names, &at.key("model"), model);
    }
    let size: usize = prompt.messages.iter().map(|it| it.content.len()).sum();
    if size > TEXT_MAX {
        let message = format!("has {size} bytes of text; the maximum is {TEXT_MAX}");
        checks.problem(&at.key("messages"), message);
    }
    let mut messages = Vec::with_capacity(prompt.messages.len());
    for (index, message) in prompt.messages.iter().enumerate() {
        let template = Template::parse(&message.content);
        let used: BTreeSet<&str> = template.variables().collect();
        for name in used {
            if !prompt.variables.contains_key(name) {
                let at = at.key("messages").index(index).key("content");
                checks.problem(&at, format!("the variable '{name}' is not in `variables`"));
            }
        }
        messages.push((role(message.role), template));
    }
    super::access::check_teams(checks, names, at, prompt.teams.as_deref());
    Prompt {
        teams: prompt.teams.clone(),
        name: prompt.full_name().into(),
        messages,
        variables: variables(checks, &at.key("variables"), &prompt.variables),
        parameters: PromptParameters {
            model: prompt.model.as_deref().map(Box::from),
            max_output_tokens: prompt.parameters.max_output_tokens.map(u64::from),
            temperature: prompt.parameters.temperature,
            top_p: prompt.parameters.top_p,
            stop: prompt.parameters.stop.clone(),
        },
    }
}

fn role(role: file::PromptRole) -> PromptRole {
    match role {
        file::PromptRole::System => PromptRole::System,
        file::PromptRole::User => PromptRole::User,
        file::PromptRole::Assistant => PromptRole::Assistant,
    }
}

fn variables(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    variables: &BTreeMap<String, file::PromptVariable>,
) -> BTreeMap<Box<str>, Variable> {
    if variables.len() > VARIABLES_MAX {
        checks.problem(
            at,
            format!("a prompt has at most {VARIABLES_MAX} variables"),
        );
    }
    let mut resolved = BTreeMap::new();
    for (name, variable) in variables {
        let at = at.key(name);
        if !Template::is_name(name) {
            let message = "is not a valid variable name: use letters, digits, `_`, `-` and `.`, \
                           with a letter or `_` first";
            checks.problem(&at, message);
        }
        let kind = match variable.kind {
            file::VariableType::String => VariableType::String,
            file::VariableType::Number => VariableType::Number,
            file::VariableType::Integer => VariableType::Integer,
            file::VariableType::Boolean => VariableType::Boolean,
        };
        let default = variable
            .default
            .as_ref()
            .map(|value| json!(value).to_string());
        if default.as_deref().is_some_and(|it| kind.read(it).is_none()) {
            let message = format!("must be {}, as `type` says", kind.expected());
            checks.problem(&at.key("default"), message);
        }
        let default = default.map(Box::from);
        resolved.insert(name.as_str().into(), Variable { kind, default });
    }
    resolved
}

/// Returns the weight of each version.
fn deployment(
    checks: &mut Checks<'_>,
    prompts: &BTreeMap<&str, BTreeMap<u32, &file::Prompt>>,
    at: &FieldPath,
    deployment: &file::PromptDeployment,
) -> BTreeMap<u32, u32> {
    let name = &deployment.prompt;
    let Some(known) = prompts.get(&**name) else {
        checks.missing_name(&at.key("prompt"), EntityKind::Prompt, name, prompts.keys());
        return BTreeMap::new();
    };
    let mut weights = BTreeMap::new();
    for (index, deployed) in deployment.versions.iter().enumerate() {
        let at = at.key("versions").index(index).key("version");
        let version = deployed.version;
        if !known.contains_key(&version) {
            let versions: Vec<String> = known.keys().map(u32::to_string).collect();
            let versions = versions.join(", ");
            let message = format!("prompt '{name}' has no version {version}, only {versions}");
            let finding = Finding::unknown_name(
                EntityKind::Prompt.named(&format!("{name}@{version}")),
                message,
            );
            checks.missing(&at, &version.to_string(), finding);
        }
        if weights.insert(version, deployed.weight).is_some() {
            checks.problem(&at, format!("version {version} is already in the list"));
        }
    }
    if weights.values().all(|weight| *weight == 0) {
        checks.problem(&at.key("versions"), "at least one needs a weight above 0");
    }
    weights.retain(|version, _| known.contains_key(version));
    warn_of_variables(checks, at, known, &weights);
    weights
}

/// Warns if a request that fits one version of a deployment does not fit another.
fn warn_of_variables(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    known: &BTreeMap<u32, &file::Prompt>,
    weights: &BTreeMap<u32, u32>,
) {
    let mut used = weights.iter().filter(|(_, weight)| **weight > 0);
    let mut used = used.by_ref().filter_map(|(version, _)| known.get(version));
    let Some(first) = used.next() else {
        return;
    };
    for other in used {
        for (with, without) in [(first, other), (other, first)] {
            let mut variables = with.variables.iter();
            let missing = variables.find(|(name, variable)| {
                variable.default.is_none() && !without.variables.contains_key(*name)
            });
            if let Some((name, _)) = missing {
                let message = format!(
                    "version {} needs the variable '{name}', which version {} refuses: declare it \
                     there, or give it a default",
                    with.version, without.version
                );
                checks.warning(&at.key("versions"), message);
                return;
            }
        }
    }
}

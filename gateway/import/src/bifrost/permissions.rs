//! Model lists, which contain names, `*` and patterns that start with `regex:`.
//!
//! Tyr's lists contain only names. Lists are written last, because patterns and
//! denied models can be resolved only when all models of the provider are known.

use regex::{Regex, RegexBuilder};

use super::BifrostImport;
use crate::plan::{Model, listed_models};
use crate::source::SourceNode;

/// The models that a list allows.
#[derive(Debug, Default)]
pub(super) struct Permissions {
    /// True if all models are allowed except those in `denied`.
    all: bool,
    allowed: Vec<ModelMatcher>,
    denied: Vec<ModelMatcher>,
}

#[derive(Debug)]
enum ModelMatcher {
    /// Compared case-insensitively.
    Name(String),
    Pattern(Regex),
    /// Matches every model: `*`, or an invalid pattern in a list of denied models.
    All,
}

/// The owner of a list, by index.
#[derive(Clone, Copy, Debug)]
pub(super) enum ModelListOwner {
    /// A credential of a provider.
    Key(usize, usize),
    /// A provider of a virtual key.
    Grant(usize, usize),
}

impl ModelMatcher {
    fn matches(&self, model: &Model) -> bool {
        let upstream = model.upstream.as_deref().unwrap_or(&model.name);
        match self {
            ModelMatcher::All => true,
            ModelMatcher::Name(name) => {
                name.eq_ignore_ascii_case(&model.name) || name.eq_ignore_ascii_case(upstream)
            }
            ModelMatcher::Pattern(pattern) => {
                pattern.is_match(&model.name) || pattern.is_match(upstream)
            }
        }
    }
}

impl Permissions {
    /// Returns the names of the allowed models; `None` if all are allowed.
    pub(super) fn names<'m>(&self, models: impl Iterator<Item = &'m Model>) -> Option<Vec<String>> {
        if self.all && self.denied.is_empty() {
            return None;
        }
        let is_allowed = |model: &&Model| {
            let any = |entries: &[ModelMatcher]| entries.iter().any(|entry| entry.matches(model));
            (self.all || any(&self.allowed)) && !any(&self.denied)
        };
        let names = models.filter(is_allowed).map(|model| model.name.clone());
        Some(names.collect())
    }

    /// Returns true if the list allows models that the file does not name.
    pub(super) fn allows_others(&self) -> bool {
        let is_pattern = |entry: &ModelMatcher| matches!(entry, ModelMatcher::Pattern(_));
        self.all || self.allowed.iter().any(is_pattern)
    }

    /// Returns true if models that are configured later must be added by hand.
    fn is_open(&self) -> bool {
        let is_all = self.all && self.denied.is_empty();
        !is_all && self.allows_others()
    }
}

impl<'a> BifrostImport<'a> {
    /// Reads the list `field` and `blacklisted_models` of `owner`. Names are added to
    /// the models of the providers. An empty list allows `aliases`.
    pub(super) fn permissions(
        &mut self,
        owner: &'a SourceNode,
        field: &str,
        providers: &[usize],
        aliases: Vec<String>,
    ) -> Permissions {
        let mut permissions = Permissions::default();
        let list = owner.field(field);
        let items = list.map_or(&[][..], SourceNode::as_items);
        for item in items {
            match self.list_entry(item) {
                Some(ModelMatcher::All) => permissions.all = true,
                Some(ModelMatcher::Name(name)) => {
                    for provider in providers {
                        let known = self.model(item, *provider, &name, None);
                        permissions.allowed.extend(known.map(ModelMatcher::Name));
                    }
                }
                Some(pattern) => permissions.allowed.push(pattern),
                None => {
                    let why = "invalid pattern: it allows no model";
                    self.notes.add(item, why);
                }
            }
        }
        if items.is_empty() {
            permissions
                .allowed
                .extend(aliases.into_iter().map(ModelMatcher::Name));
        }
        if permissions.allowed.is_empty() && items.is_empty() {
            permissions.all = self.empty_is_all;
            if !permissions.all {
                let why = format!(
                    "`{field}` is empty or absent, which allows no model since Bifrost 1.5; list \
                     the allowed models, or `[\"*\"]` for all"
                );
                self.notes.at(&list.unwrap_or(owner).at, why);
            }
        }
        for item in owner.items("blacklisted_models") {
            let entry = self.list_entry(item).unwrap_or_else(|| {
                let why = "invalid pattern: it denies every model";
                self.notes.add(item, why);
                ModelMatcher::All
            });
            permissions.denied.push(entry);
        }
        if permissions.is_open() {
            let why =
                "converted to the names of the allowed models; add models that you configure later";
            self.notes.at(&list.unwrap_or(owner).at, why);
        }
        permissions
    }

    /// Returns `None` for an invalid pattern.
    fn list_entry(&mut self, item: &'a SourceNode) -> Option<ModelMatcher> {
        let text = item.as_text()?.trim();
        if text == "*" {
            return Some(ModelMatcher::All);
        }
        // Users also write `gpt-4*`, which is the syntax of pricing overrides.
        let pattern = match (text.strip_prefix("regex:"), text.contains('*')) {
            (Some(pattern), _) => pattern.to_owned(),
            (None, true) => regex::escape(text).replace("\\*", ".*"),
            (None, false) => return Some(ModelMatcher::Name(text.to_owned())),
        };
        let whole = format!("^(?:{pattern})$");
        let pattern = RegexBuilder::new(&whole).case_insensitive(true).build();
        pattern.ok().map(ModelMatcher::Pattern)
    }

    /// Writes the lists. All models must be known.
    pub(super) fn finish_permissions(&mut self) {
        let permissions = std::mem::take(&mut self.permissions);
        let is_key = |holder: &ModelListOwner| matches!(holder, ModelListOwner::Key(..));
        let (keys, grants): (Vec<_>, Vec<_>) = permissions
            .into_iter()
            .partition(|(holder, _)| is_key(holder));
        // A key for all models serves what the price list has.
        for (holder, permissions) in &keys {
            if let ModelListOwner::Key(provider, _) = holder
                && permissions.allows_others()
            {
                let provider = &mut self.plan.providers[*provider];
                if provider.models.is_empty() && !listed_models(provider).is_empty() {
                    // The other models of Vertex AI have other endpoints.
                    let is_gemini = provider.kind == "gemini";
                    let pattern = if is_gemini { "gemini-*" } else { "*" };
                    provider.models.push(pattern.to_owned());
                }
            }
        }
        for (holder, permissions) in keys {
            self.finish_list(holder, &permissions);
        }
        self.finish_splits();
        for (holder, permissions) in grants {
            self.finish_list(holder, &permissions);
        }
    }

    fn finish_list(&mut self, holder: ModelListOwner, permissions: &Permissions) {
        let plan = &mut self.plan;
        let name = match holder {
            ModelListOwner::Key(provider, _) => plan.providers[provider].name.clone(),
            ModelListOwner::Grant(key, grant) => plan.keys[key].grants[grant].provider.clone(),
        };
        let own = plan.models.iter().filter(|model| model.provider == name);
        let mut providers = plan.providers.iter();
        let provider = providers.find(|it| it.name == name && !it.models.is_empty());
        let listed = provider.map(listed_models).unwrap_or_default();
        let is_new = |name: &String| !own.clone().any(|model| model.name == *name);
        let listed = listed.into_iter().filter(is_new).map(|name| Model {
            name,
            ..Model::default()
        });
        let listed: Vec<Model> = listed.collect();
        let allowed = permissions.names(own.chain(&listed));
        match holder {
            ModelListOwner::Key(provider, key) if plan.providers[provider].auth.is_none() => {
                plan.providers[provider].keys[key].models = allowed;
            }
            // The only credential of a provider has no list, so the provider has it.
            ModelListOwner::Key(provider, _) => {
                let Some(allowed) = allowed else { return };
                plan.models
                    .retain(|model| model.provider != name || allowed.contains(&model.name));
                let is_listed = |allowed: &String| listed.iter().any(|it| it.name == *allowed);
                plan.providers[provider].models = allowed.into_iter().filter(is_listed).collect();
            }
            ModelListOwner::Grant(key, grant) => plan.keys[key].grants[grant].models = allowed,
        }
    }
}

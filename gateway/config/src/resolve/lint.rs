//! Warns of a valid configuration that probably does not do what its author meant.

use std::collections::BTreeSet;
use std::path::{Component, Path, PathBuf};

use super::{Checks, StartupConfig, StoreSettings};
use crate::encryption::MASK;
use crate::load::Document;
use crate::placeholder;
use crate::problem::{FieldPath, PathSegment, Problem};
use crate::reference::{TextSource, text_source};
use crate::schema::takes_references;
use crate::tree::ConfigNode;

pub(super) fn lint(checks: &mut Checks<'_>, document: &Document, startup: &StartupConfig) {
    document.tree.for_each_text(&mut |at, text| {
        if let Some(message) =
            unresolved_reference(at, text).or_else(|| budget_in_minutes(at, text))
        {
            checks.warning(at, message);
        }
    });
    ignored_files(checks, document);
    database_outside_data_dir(checks, startup);
}

/// Checks the texts of a body that the API has received. `section` is where a file would have it.
pub fn lint_entity(section: &[&str], body: &ConfigNode) -> Vec<Problem> {
    let list = section
        .iter()
        .fold(FieldPath::root(), |path, name| path.key(name));
    let mut warnings = Vec::new();
    body.for_each_text_below(&list.index(0), &mut |at, text| {
        // The API accepts no references, so the advice for files does not apply to these fields.
        let message = if takes_references(at) {
            let is_secret = at
                .segments()
                .last()
                .is_some_and(|field| is_key(field, "value") || is_key(field, "api_key"));
            let found = if is_secret {
                placeholder::find_in_secret(text)
            } else {
                placeholder::find(text)
            };
            found.map(|found| {
                format!("looks like {found}, but is used literally: give the value itself")
            })
        } else {
            unresolved_reference(at, text).or_else(|| budget_in_minutes(at, text))
        };
        warnings.extend(message.filter(|_| text != MASK).map(|message| Problem {
            path: at.within_item().pointer(),
            ..Problem::of_file(&body.file, message)
        }));
    });
    warnings
}

fn is_key(segment: &PathSegment, name: &str) -> bool {
    matches!(segment, PathSegment::Key(key) if key == name)
}

fn unresolved_reference(at: &FieldPath, text: &str) -> Option<String> {
    let is_reference = match text_source(text) {
        Ok(TextSource::Variable(_)) => true,
        // `file.read` may be the name of a tool.
        Ok(TextSource::FilePath(path)) => path.contains(['/', '.']),
        _ => false,
    };
    if is_reference && !takes_references(at) {
        return Some(format!(
            "this field takes no references, so `{text}` is used literally"
        ));
    }
    let found = match at.segments() {
        // Prompts have `{{variables}}` of their own, which are checked against their declarations.
        [first, .., last] if is_key(first, "prompts") && is_key(last, "content") => {
            placeholder::find(&text.replace("{{", ""))
        }
        _ => placeholder::find(text),
    }?;
    let advice = match takes_references(at) {
        true => "replace it, or write `env.NAME` or `file.PATH` as the whole value",
        false => "replace it",
    };
    Some(format!(
        "looks like {found}, but is used literally: {advice}"
    ))
}

fn budget_in_minutes(at: &FieldPath, text: &str) -> Option<String> {
    let [.., list, _, field] = at.segments() else {
        return None;
    };
    let (meant, seconds) = match text {
        "1m" => ("`1M` for a month", 60),
        "3m" => ("`1Q` for three months", 180),
        "12m" => ("`1Y` for twelve months", 720),
        _ => return None,
    };
    (is_key(list, "budgets") && is_key(field, "every")).then(|| {
        format!("`m` means minutes: write {meant}, or `{seconds}s` if the budget should reset that often")
    })
}

fn ignored_files(checks: &mut Checks<'_>, document: &Document) {
    if document.ignored.is_empty() {
        return;
    }
    // Secrets and price lists often lie beside the files that name them.
    let mut named = BTreeSet::new();
    document.tree.for_each_text(&mut |_, text| {
        let path = Path::new(text.strip_prefix("file.").unwrap_or(text));
        named.extend(path.file_name().map(ToOwned::to_owned));
    });
    for file in &document.ignored {
        if !file.file_name().is_some_and(|name| named.contains(name)) {
            let message =
                "is ignored: only `*.yaml` files directly in the configuration directory are read";
            checks
                .warnings
                .push(Problem::of_file(file, message.to_owned()));
        }
    }
}

fn database_outside_data_dir(checks: &mut Checks<'_>, startup: &StartupConfig) {
    let StoreSettings::Sqlite { path } = &startup.store else {
        return;
    };
    if let (Some(database), Some(data_dir)) = (normalized(path), normalized(&startup.data_dir))
        && !database.starts_with(data_dir)
    {
        let message = format!(
            "the database {} is outside `server.data_dir` ({}), so a volume or backup of that directory \
             lacks keys and spend: stop Tyr, move the database there and set `store.path`",
            path.display(),
            startup.data_dir.display()
        );
        checks.warning(&FieldPath::root().key("store").key("path"), message);
    }
}

/// The absolute path without `..`. `None` for the empty path of a reference that was not read.
fn normalized(path: &Path) -> Option<PathBuf> {
    let mut normalized = PathBuf::new();
    for component in std::path::absolute(path).ok()?.components() {
        if component == Component::ParentDir {
            normalized.pop();
        } else {
            normalized.push(component);
        }
    }
    Some(normalized)
}

//! Finds configuration that is well-formed, but probably does not do what its author meant.

use std::fs;

use policy::KeyHash;

use super::{Checks, StartupConfig};
use crate::encryption::MASK;
use crate::index::EntityKind;
use crate::live::AdminAccess;
use crate::load::{Document, is_yaml};
use crate::placeholder;
use crate::problem::{FieldPath, PathSegment, Problem};
use crate::reference::{TextSource, text_source};
use crate::schema::takes_references;
use crate::tree::ConfigNode;

pub(super) fn lint(
    checks: &mut Checks<'_>,
    document: &Document,
    startup: &StartupConfig,
    admin: &AdminAccess,
) {
    document.tree.for_each_text(&mut |at, text| {
        if let Some(message) = unresolved_reference(at, text) {
            checks.warning(at, message);
        }
    });
    ignored_files(checks, document);
    public_token(checks, startup, admin);
}

/// Warns of texts that look like unfilled template variables in a body that the admin API has received.
/// `section` is the path that the entity would have in a file.
pub fn lint_entity(section: &[&str], body: &ConfigNode) -> Vec<Problem> {
    let list = section
        .iter()
        .fold(FieldPath::root(), |path, name| path.key(name));
    let mut warnings = Vec::new();
    body.for_each_text_below(&list.index(0), &mut |at, text| {
        // The admin API accepts no `env.` or `file.` references, so do not advise one for these fields, as
        // the warning for a file would.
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
            unresolved_reference(at, text)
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
        // A text such as `file.read` may be a tool name, so only texts that look like paths count.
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
    let advice = if takes_references(at) {
        "replace it, or write `env.NAME` or `file.PATH` as the whole value"
    } else {
        "replace it"
    };
    Some(format!(
        "looks like {found}, but is used literally: {advice}"
    ))
}

fn ignored_files(checks: &mut Checks<'_>, document: &Document) {
    let sections = Vec::from_iter(
        EntityKind::ALL
            .iter()
            .filter_map(|kind| kind.section()?.first()),
    );
    let is_section = |line: &str| {
        line.split_once(':')
            .is_some_and(|(name, _)| sections.contains(&&name))
    };
    // The directory may hold unrelated YAML files, so report only those with a section of entities.
    for file in document.ignored.iter().filter(|file| is_yaml(file)) {
        let text = fs::read(file).unwrap_or_default();
        if encoding_rs::UTF_8.decode(&text).0.lines().any(is_section) {
            let message = "has entities, but only `*.yaml` files directly in the configuration directory are read: \
                           put it there with that extension, or move it out of the directory";
            checks
                .problems
                .push(Problem::of_file(file, message.to_owned()));
        }
    }
}

/// Refuses the quick start's admin token, which the manual publishes, unless the admin port is on
/// loopback.
fn public_token(checks: &mut Checks<'_>, startup: &StartupConfig, admin: &AdminAccess) {
    let public = KeyHash::new(b"tyr-quickstart-admin");
    if !startup.admin_listen.ip().is_loopback() && admin.tokens.iter().any(|it| it.hash == public) {
        let message = "opens the admin API to a network while it accepts the public token of the quick start: replace that token";
        checks.problem(
            &FieldPath::root().key("server").key("admin_listen"),
            message,
        );
    }
}

//! Reads the entities of a source from YAML files, on the machine of the command.
//!
//! References are resolved here, so a request can never read a node's variables or files. The node
//! reports problems as pointers into the request, which lead back to a file and line.

use std::path::Path;

use serde_json::Value;

use super::DesiredEntity;
use crate::entities::{EntityKind, PointerProblem};
use crate::load::{Document, load_partial};
use crate::problem::{FieldPath, Problem};
use crate::reference::{References, ResolvedText, TextSource, text_source};
use crate::schema::takes_references;

/// The parsed files of a source.
#[derive(Debug)]
pub struct SourceFiles {
    document: Document,
    /// The kind of each entity, and its position in its section.
    items: Vec<(EntityKind, usize)>,
}

impl SourceFiles {
    /// Reads a file, or the `*.yaml` files of a directory.
    pub fn load(path: &Path) -> Result<Self, Vec<Problem>> {
        let document = load_partial(&[path.to_owned()])?;
        let mut items = Vec::new();
        for kind in EntityKind::ALL {
            let count = kind
                .section()
                .map_or(0, |section| document.items(section).len());
            items.extend((0..count).map(|index| (kind, index)));
        }
        Ok(SourceFiles { document, items })
    }

    pub fn entities(&self, references: References<'_>) -> Result<Vec<DesiredEntity>, Vec<Problem>> {
        let mut problems = Vec::new();
        let mut entities = Vec::new();
        for (kind, index) in &self.items {
            match resolved_body(&self.document, *kind, *index, references) {
                Ok(body) => entities.push(DesiredEntity {
                    kind: kind.path().to_owned(),
                    body,
                }),
                Err(more) => problems.extend(more),
            }
        }
        if problems.is_empty() {
            Ok(entities)
        } else {
            Err(problems)
        }
    }

    /// Names the sections and files that are not applied.
    pub fn warnings(&self) -> Vec<String> {
        let tree = &self.document.tree;
        let admin = tree
            .entry("admin")
            .into_iter()
            .flat_map(|admin| admin.node.field_names());
        let sections = tree
            .field_names()
            .filter(|name| !["version", "admin"].contains(name));
        let settings: Vec<String> = sections
            .map(|name| vec![name])
            .chain(admin.map(|name| vec!["admin", name]))
            .filter(|path| {
                EntityKind::ALL
                    .iter()
                    .all(|kind| kind.section() != Some(path.as_slice()))
            })
            .map(|path| path.join("."))
            .collect();
        let ignored = self.document.ignored.iter();
        let mut warnings: Vec<String> = ignored
            .map(|file| {
                format!(
                    "{} is not read: only the directory's own *.yaml files are",
                    file.display()
                )
            })
            .collect();
        if !settings.is_empty() {
            warnings.push(format!(
                "not applied, because each node reads them from its own file: {}",
                settings.join(", ")
            ));
        }
        warnings
    }

    /// Returns a problem that the node has reported, with its file and line if it has one.
    pub fn locate(&self, problem: &PointerProblem) -> String {
        match self.field_at(&problem.pointer) {
            Some(field) => self
                .document
                .problem(&field, problem.message.as_str())
                .to_string(),
            None => problem.message.clone(),
        }
    }

    fn field_at(&self, pointer: &str) -> Option<FieldPath> {
        let (position, rest) = pointer.strip_prefix("/entities/")?.split_once("/body")?;
        let (kind, index) = self.items.get(position.parse::<usize>().ok()?)?;
        Some(
            rest.split('/')
                .skip(1)
                .fold(kind.item_path(*index), |path, segment| {
                    match segment.parse() {
                        Ok(index) => path.index(index),
                        Err(_) => path.key(&segment.replace("~1", "/").replace("~0", "~")),
                    }
                }),
        )
    }
}

/// Returns an entity of a document as the body of a write.
pub(super) fn resolved_body(
    document: &Document,
    kind: EntityKind,
    index: usize,
    references: References<'_>,
) -> Result<Value, Vec<Problem>> {
    let node = &document.items(kind.section().unwrap_or_default())[index];
    let mut body = node.to_json();
    if kind.is_single() {
        body["name"] = kind.name_of(&body).into();
    }
    let mut problems = Vec::new();
    node.for_each_text_below(&kind.item_path(index), &mut |path, text| {
        if matches!(text_source(text), Ok(TextSource::Literal(_))) || !takes_references(path) {
            return;
        }
        match (
            references.read(text),
            body.pointer_mut(&path.within_item().pointer()),
        ) {
            (Ok(ResolvedText::Text(value)), Some(field)) => *field = value.into(),
            (Ok(_), _) => {}
            (Err(message), _) => problems.push(document.problem(path, message)),
        }
    });
    if problems.is_empty() {
        Ok(body)
    } else {
        Err(problems)
    }
}

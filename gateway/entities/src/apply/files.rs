//! Reads the entities of a source from YAML files, on the machine of the command.
//!
//! References are resolved here, so a request can never read a node's variables or files. The node
//! reports problems as pointers into the request, which lead back to a file and line.

use std::path::{Path, PathBuf};

use policy::Timestamp;
use serde_json::Value;

use super::DesiredEntity;
use crate::body::hash_of;
use crate::{EntityKind, PointerProblem};
use gateway_config::encryption::MASK;
use gateway_config::load::{Document, is_yaml, load_partial};
use gateway_config::problem::{FieldPath, Problem};
use gateway_config::reference::{References, ResolvedText, TextSource, text_source};
use gateway_config::schema::takes_references;

/// The parsed YAML files whose entities `tyr apply` sends to a node.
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

    /// Validates the entities without a node. Names that the files do not define are assumed to exist
    /// on the node. `Ok` contains the warnings.
    pub fn check(
        &self,
        references: References<'_>,
        now: Timestamp,
    ) -> Result<Vec<Problem>, Vec<Problem>> {
        let mut document = self.document.clone();
        let file = &mut document.file;
        let keys = file
            .virtual_keys
            .iter_mut()
            .map(|it| (&it.name, &mut it.value, &mut it.sha256));
        let tokens = file
            .admin
            .tokens
            .iter_mut()
            .map(|it| (&it.name, &mut it.value, &mut it.sha256));
        let sites = file
            .sites
            .iter_mut()
            .map(|it| (&it.name, &mut it.value, &mut it.sha256));
        // Give credentials without a value a dummy hash, because the node would keep or generate the
        // value.
        for (position, (name, value, hash)) in keys.chain(tokens).chain(sites).enumerate() {
            value.take_if(|value| value.0 == MASK);
            if value.is_none() && hash.is_none() {
                *hash = Some(hash_of(&format!("{position}/{name}")));
            }
        }
        gateway_config::resolve::check_part(&document, references, now)
    }

    /// Returns true if the files have entities, and none of the settings of a node.
    pub fn has_only_entities(&self) -> bool {
        !self.items.is_empty() && self.settings().is_empty()
    }

    /// Returns true if one of the files has the field `version`, which a node's configuration must
    /// have.
    pub fn has_version(path: &Path) -> bool {
        gateway_config::load::has_version(path)
    }

    /// Returns the YAML files that are in the directory or below it, but are not read.
    pub fn unread_yaml(&self) -> impl Iterator<Item = &Path> {
        let ignored = self.document.ignored.iter();
        ignored.map(PathBuf::as_path).filter(|file| is_yaml(file))
    }

    /// Returns the sections of the files that hold node settings instead of entities.
    fn settings(&self) -> Vec<String> {
        let tree = &self.document.tree;
        let mut paths = Vec::new();
        for section in tree.field_names().filter(|name| *name != "version") {
            let is_mixed =
                |kind: &EntityKind| matches!(kind.section(), Some([first, _]) if *first == section);
            match tree
                .entry(section)
                .filter(|_| EntityKind::ALL.iter().any(is_mixed))
            {
                Some(entry) => {
                    paths.extend(entry.node.field_names().map(|name| vec![section, name]))
                }
                None => paths.push(vec![section]),
            }
        }
        paths.retain(|path| {
            EntityKind::ALL
                .iter()
                .all(|kind| kind.section() != Some(path.as_slice()))
        });
        paths.into_iter().map(|path| path.join(".")).collect()
    }

    /// Returns warnings about the sections and files that `tyr apply` ignores.
    pub fn warnings(&self) -> Vec<String> {
        let settings = self.settings();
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

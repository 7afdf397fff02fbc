//! Loads a typed document from a path.
//!
//! The path is a file, or a directory whose `*.yaml` files are merged. A section
//! that two files define is an error that names both places, unless it is a
//! list that may be split. Returns either a document or every problem found.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::{fmt, fs, io};

use serde::Deserialize;
use sha2::{Digest, Sha256};

use crate::MemoryGrant;
use crate::file::ConfigFile;
use crate::index::EntityKind;
use crate::problem::{Cause, FieldPath, Finding, Problem};
use crate::reference::{Environment, TextSource, text_source};
use crate::tree::{ConfigField, ConfigNode, Value, parse};
use crate::validate::validate;

/// Largest file that is read, in bytes.
const MAX_FILE: u64 = 64 << 20;

/// A parsed configuration as the operator wrote it, with the file and line of every field.
#[derive(Clone)]
pub struct Document {
    /// The content, deserialized into Rust types. `tree` has the same content with its locations.
    pub file: ConfigFile,
    pub tree: ConfigNode,
    /// The problems about unknown fields. Those fields are removed from `file` and `tree`, so that the
    /// rest can be validated in the same run. A document with any unknown field is refused.
    pub(crate) pending: Vec<Problem>,
    /// Files in the configuration directory that look like configuration, but are not read.
    pub ignored: Vec<PathBuf>,
}

impl Document {
    /// Returns a problem with the file and line of the field at `path`.
    pub fn problem(&self, path: &FieldPath, finding: impl Into<Finding>) -> Problem {
        self.tree.problem(path, finding)
    }

    /// Returns the paths of all files that the document's `file.` references point to.
    pub fn referenced(&self, environment: &Environment) -> BTreeSet<PathBuf> {
        let mut found = BTreeSet::new();
        self.tree.for_each_text(&mut |_, text| {
            if let Ok(TextSource::FilePath(path)) = text_source(text) {
                found.insert(environment.locate(path));
            }
        });
        found
    }

    /// Returns the entities in a section. A section that is a single entity, such as
    /// `governance.global`, counts as one item if any of its lists has an item.
    pub fn items(&self, section: &[&str]) -> &[ConfigNode] {
        let list =
            (section.iter()).try_fold(&self.tree, |node, name| Some(&node.entry(name)?.node));
        let has_items = |field: &ConfigField| matches!(&field.node.value, Value::List(items) if !items.is_empty());
        match list.map(|node| (node, &node.value)) {
            Some((_, Value::List(items))) => items,
            Some((node, Value::Map(fields))) if fields.iter().any(has_items) => {
                std::slice::from_ref(node)
            }
            _ => &[],
        }
    }

    /// Returns a copy without the virtual keys.
    pub(crate) fn without_keys(&self) -> Self {
        Self {
            file: self.file.without_keys(),
            tree: self.tree.without("virtual_keys"),
            pending: Vec::new(),
            ignored: Vec::new(),
        }
    }

    /// Returns true if the document contains the field at `path`.
    pub(crate) fn has(&self, path: &FieldPath) -> bool {
        self.tree.has(path)
    }

    /// Returns the location of the field at `path`: `file:line`, or `api: kind/name` for a stored
    /// entity.
    pub(crate) fn place(&self, path: &FieldPath) -> String {
        match self.tree.place(path) {
            (entity, 0) => entity.display().to_string(),
            (file, line) => format!("{}:{line}", file.display()),
        }
    }

    /// Returns true if the field at `path` belongs to an entity of the API.
    pub(crate) fn is_of_api(&self, path: &FieldPath) -> bool {
        self.tree.place(path).1 == 0
    }
}

/// Omits the tree, which holds secrets in plain text.
impl fmt::Debug for Document {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Document")
            .field("file", &self.file)
            .finish_non_exhaustive()
    }
}

/// Reads and parses the file, or the directory's `*.yaml`, at `path`. References
/// are not read.
pub fn load(path: &Path) -> Result<Document, Vec<Problem>> {
    load_within(path, &mut MemoryGrant::default())
}

/// Like [`load`], but reserves the memory for it from `memory`, for a node that serves requests.
pub fn load_within(path: &Path, memory: &mut MemoryGrant) -> Result<Document, Vec<Problem>> {
    let files = sources(path).map_err(|error| vec![unreadable(path, &error)])?;
    if files.is_empty() {
        let none = io::Error::other("the directory has no *.yaml file");
        return Err(vec![unreadable(path, &none)]);
    }
    let ignored = ignored(path, &files);
    let mut texts = Vec::with_capacity(files.len());
    let mut problems = Vec::new();
    for file in files {
        match read(&file) {
            Ok(text) => texts.push((file, text)),
            Err(error) => problems.push(unreadable(&file, &error)),
        }
    }
    match parse_within(&texts, memory) {
        Ok(_) if !problems.is_empty() => Err(problems),
        Ok(document) => Ok(Document {
            ignored,
            ..document
        }),
        Err(more) => {
            problems.extend(more);
            Err(problems)
        }
    }
}

/// Reads parts of a configuration, which need not state their `version`. References between their
/// entities are not checked.
pub fn load_parts(paths: &[PathBuf]) -> Result<ConfigFile, Vec<Problem>> {
    Ok(load_partial(paths)?.file)
}

/// Like [`load_parts`], but returns the whole document, which knows the file and line of every field.
pub fn load_partial(paths: &[PathBuf]) -> Result<Document, Vec<Problem>> {
    let mut texts = vec![(PathBuf::new(), "version: 1\n".to_owned())];
    let mut unread = Vec::new();
    for path in paths {
        texts.extend(read_sources(path)?);
        unread.extend(ignored(path, &sources(path).unwrap_or_default()));
    }
    let document = parse_all(&texts)?;
    if !document.pending.is_empty() {
        return Err(document.pending);
    }
    Ok(Document {
        ignored: unread,
        ..document
    })
}

/// Returns the names and texts of the file, or of the directory's `*.yaml`, at `path`.
pub fn read_sources(path: &Path) -> Result<Vec<(PathBuf, String)>, Vec<Problem>> {
    let with_text = |file: PathBuf| read(&file).map(|text| (file, text));
    let texts = sources(path).and_then(|files| files.into_iter().map(with_text).collect());
    texts.map_err(|error| vec![unreadable(path, &error)])
}

/// Moves a top-level `roles` section to `admin.roles`, unless that is also defined.
fn move_roles(tree: &mut ConfigNode) {
    let Some(roles) = tree.entry("roles").cloned() else {
        return;
    };
    let Value::Map(sections) = &mut tree.value else {
        return;
    };
    if sections.iter().all(|section| section.key != "admin") {
        let mut admin = roles.clone();
        admin.key = "admin".to_owned();
        admin.node.value = Value::Map(Vec::new());
        sections.push(admin);
    }
    let admin = sections.iter_mut().find(|it| it.key == "admin");
    if let Some(Value::Map(fields)) = admin.map(|it| &mut it.node.value)
        && fields.iter().all(|it| it.key != "roles")
    {
        fields.push(roles);
        sections.retain(|it| it.key != "roles");
    }
}

/// Parses texts as if they were files with these names.
pub fn parse_all(texts: &[(PathBuf, String)]) -> Result<Document, Vec<Problem>> {
    parse_within(texts, &mut MemoryGrant::default())
}

/// Like [`parse_all`], and grows `memory` by what it takes to check and resolve the document.
pub fn parse_within(
    texts: &[(PathBuf, String)],
    memory: &mut MemoryGrant,
) -> Result<Document, Vec<Problem>> {
    let mut problems = Vec::new();
    let mut roots = Vec::new();
    for (file, text) in texts {
        let file: Arc<Path> = Arc::from(file.as_path());
        match parse(&file, text, memory) {
            Ok(root) => roots.push(root),
            Err(refusal) if memory.was_refused() => return Err(refusal),
            Err(more) => problems.extend(more),
        }
    }
    if !problems.is_empty() {
        return Err(problems);
    }
    let mut tree = merge(roots)?;
    move_roles(&mut tree);
    let verdict = validate(&tree);
    let pending = verdict.problems;
    match verdict.unknown {
        None => return Err(pending),
        Some(unknown) => unknown.iter().for_each(|path| tree.remove(path)),
    }
    match ConfigFile::deserialize(&tree) {
        Ok(file) => Ok(Document {
            file,
            tree,
            pending,
            ignored: Vec::new(),
        }),
        Err(error) => {
            let (file, line) = error
                .place
                .unwrap_or_else(|| (tree.file.to_path_buf(), tree.line));
            Err(vec![Problem {
                line,
                ..Problem::of_file(&file, error.message)
            }])
        }
    }
}

/// Returns `path` if it is a file, or else the directory's `*.yaml` files sorted by name. Symbolic
/// links are followed, because mounted config maps consist of them.
pub fn sources(path: &Path) -> io::Result<Vec<PathBuf>> {
    if !fs::metadata(path)?.is_dir() {
        return Ok(vec![path.to_path_buf()]);
    }
    let mut files = Vec::new();
    for entry in fs::read_dir(path)? {
        let file = entry?.path();
        let yaml = file
            .extension()
            .is_some_and(|extension| extension == "yaml");
        if yaml && !is_hidden(&file) && fs::metadata(&file)?.is_file() {
            files.push(file);
        }
    }
    files.sort();
    Ok(files)
}

fn is_hidden(file: &Path) -> bool {
    file.file_name()
        .is_some_and(|name| name.to_string_lossy().starts_with('.'))
}

/// Returns the files that an operator may expect Tyr to read, but that it ignores: other files in
/// `directory`, and YAML files in its subdirectories.
fn ignored(directory: &Path, sources: &[PathBuf]) -> Vec<PathBuf> {
    const NO_CONFIGURATION: &[&str] = &["crt", "db", "db-shm", "db-wal", "key", "log", "md", "pem"];
    /// Bounds the search, so that a loop of symbolic links cannot make it endless.
    const DIRECTORIES_MAX: usize = 1_000;
    let visible = |directory: &Path| {
        let entries = fs::read_dir(directory).into_iter().flatten().flatten();
        let paths = entries
            .map(|entry| entry.path())
            .filter(|path| !is_hidden(path));
        paths.partition::<Vec<_>, _>(|path| path.is_dir())
    };
    let (directories, mut ignored) = visible(directory);
    ignored.retain(|file| !sources.contains(file) && !has_extension(file, NO_CONFIGURATION));
    let mut directories = VecDeque::from(directories);
    for _ in 0..DIRECTORIES_MAX {
        let Some(next) = directories.pop_front() else {
            break;
        };
        let (below, files) = visible(&next);
        directories.extend(below);
        ignored.extend(files.into_iter().filter(|file| is_yaml(file)));
    }
    ignored
}

pub fn is_yaml(file: &Path) -> bool {
    has_extension(file, &["yaml", "yml"])
}

fn has_extension(file: &Path, extensions: &[&str]) -> bool {
    let own = file.extension().unwrap_or_default();
    extensions.iter().any(|it| own.eq_ignore_ascii_case(it))
}

/// Returns true if one of the files at `path` has the field `version`.
pub fn has_version(path: &Path) -> bool {
    let mut texts = read_sources(path).into_iter().flatten();
    texts.any(|(file, text)| {
        parse(&file.into(), &text, &mut MemoryGrant::default())
            .is_ok_and(|it| it.entry("version").is_some())
    })
}

/// A fingerprint of all the files' names and contents.
pub fn fingerprint<'a>(files: impl Iterator<Item = &'a Path>) -> [u8; 32] {
    let mut digest = Sha256::new();
    for file in files {
        let content = match bytes(file) {
            Ok(content) => content,
            Err(error) => error.kind().to_string().into_bytes(),
        };
        let name = file.as_os_str().as_encoded_bytes();
        for part in [name, content.as_slice()] {
            digest.update((part.len() as u64).to_le_bytes());
            digest.update(part);
        }
    }
    digest.finalize().into()
}

/// Reads a regular file of at most `MAX_FILE` bytes.
pub(crate) fn bytes(file: &Path) -> io::Result<Vec<u8>> {
    let metadata = fs::metadata(file)?;
    if !metadata.is_file() {
        return Err(io::Error::other("not a regular file"));
    }
    if metadata.len() > MAX_FILE {
        return Err(io::Error::other("larger than 64 MiB"));
    }
    fs::read(file)
}

fn read(file: &Path) -> io::Result<String> {
    crate::encoding::decode(&bytes(file)?).map_err(io::Error::other)
}

fn unreadable(path: &Path, error: &io::Error) -> Problem {
    Problem::of_file(path, format!("cannot be read: {error}"))
}

/// Joins the files' documents into one.
fn merge(roots: Vec<ConfigNode>) -> Result<ConfigNode, Vec<Problem>> {
    let mut roots = roots.into_iter();
    let Some(mut merged) = roots.next() else {
        return Err(Vec::new());
    };
    let mut problems = Vec::new();
    for root in roots {
        let Value::Map(entries) = root.value else {
            let path = FieldPath::root();
            problems.push(root.problem(&path, "expected a mapping of sections"));
            continue;
        };
        for entry in entries {
            if let Err(problem) = join(&mut merged, entry) {
                problems.push(problem);
            }
        }
    }
    if problems.is_empty() {
        Ok(merged)
    } else {
        Err(problems)
    }
}

/// Returns true for a section whose items may be spread over several files.
fn may_be_split(section: &str) -> bool {
    let mut kinds = EntityKind::ALL.into_iter();
    kinds.any(|kind| kind.section() == Some(&[section]))
}

/// Adds a top-level section of another file to the merged document.
fn join(merged: &mut ConfigNode, entry: ConfigField) -> Result<(), Problem> {
    let Value::Map(sections) = &mut merged.value else {
        let path = FieldPath::root();
        return Err(merged.problem(&path, "expected a mapping of sections"));
    };
    let Some(earlier) = sections.iter_mut().find(|known| known.key == entry.key) else {
        sections.push(entry);
        return Ok(());
    };
    match (&mut earlier.node.value, entry.node.value) {
        (Value::List(items), Value::List(more)) if may_be_split(&entry.key) => {
            items.extend(more);
            Ok(())
        }
        // Every file may repeat `version`, if the values agree.
        (Value::Number(one), Value::Number(other)) if entry.key == "version" && *one == other => {
            Ok(())
        }
        _ if entry.key == "version" && earlier.node.file.as_os_str().is_empty() => Err(Problem {
            line: entry.line,
            path: entry.key,
            ..Problem::of_file(&entry.node.file, "must be 1".to_owned())
        }),
        _ => Err(Problem {
            file: entry.node.file.to_path_buf(),
            line: entry.line,
            message: format!(
                "`{}` is already defined at {}:{}",
                entry.key,
                earlier.node.file.display(),
                earlier.line
            ),
            path: entry.key,
            cause: Cause::InvalidValue,
        }),
    }
}

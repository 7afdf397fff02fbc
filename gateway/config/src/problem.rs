//! Problems of a configuration and their locations.
//!
//! A problem names the file and line to edit, and never shows a secret. Its message is only for
//! people. Code that reacts to a problem reads its [`Cause`], so messages can be reworded freely.
//!
//! For example, a rollback would remove the team `web`, which a later key uses. The key then has a
//! problem with the cause `UnknownName([teams/web])`, so the rollback keeps that team.

use std::fmt;
use std::path::{Path, PathBuf};

/// An error or warning about a configuration. It is shown as `file:line: path: message`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Problem {
    /// The file, as the operator named it (or below the directory they named);
    /// `api: teams/search` for an entity that the API made.
    pub file: PathBuf,
    /// The line, from 1; 0 when the file could not be read at all, and for
    /// entities of the API.
    pub line: u32,
    /// The field, such as `virtual_keys[0].budgets[1].limit_usd`; empty for
    /// the whole document. List positions count within the file. In an entity
    /// of the API, a JSON pointer.
    pub path: String,
    /// What is wrong and what would be right; lowercase, no full stop.
    pub message: String,
    pub cause: Cause,
}

/// The type of a problem, with the other fields or entities that it involves.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Cause {
    /// Only the value of the field is wrong.
    #[default]
    InvalidValue,
    /// The mapping at the path lacks this required field.
    MissingField(String),
    /// The field refers to a name that does not exist. Creating any of these entities would define it.
    UnknownName(Vec<EntityRef>),
    /// The field has the same name or secret as this other entity.
    Conflict(EntityRef),
    /// An entity of the file conflicts with one in the store.
    ConflictWithStore,
}

/// Identifies an entity, which need not exist.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EntityRef {
    /// The kind as in the paths of the admin API, such as `teams`.
    pub kind: &'static str,
    pub name: String,
}

/// A problem that has no location yet. A plain message converts to one with [`Cause::InvalidValue`].
#[derive(Clone, Debug)]
pub struct Finding {
    pub message: String,
    pub cause: Cause,
}

impl Cause {
    /// Returns the other entities whose change may solve the problem.
    pub fn entities(&self) -> &[EntityRef] {
        match self {
            Self::UnknownName(entities) => entities,
            Self::Conflict(entity) => std::slice::from_ref(entity),
            _ => &[],
        }
    }

    pub fn with_message(self, message: String) -> Finding {
        Finding {
            message,
            cause: self,
        }
    }
}

impl Finding {
    pub(crate) fn missing_field(name: &str) -> Self {
        Cause::MissingField(name.to_owned()).with_message(format!("`{name}` is missing"))
    }

    /// Returns the finding that a field refers to an entity that does not exist.
    pub(crate) fn unknown_name(entity: EntityRef, message: String) -> Self {
        Cause::UnknownName(vec![entity]).with_message(message)
    }

    /// A conflict with another entity.
    pub(crate) fn conflict(entity: EntityRef, message: String) -> Self {
        Cause::Conflict(entity).with_message(message)
    }
}

impl<T: Into<String>> From<T> for Finding {
    fn from(message: T) -> Self {
        Cause::InvalidValue.with_message(message.into())
    }
}

/// The prefix of `Problem::file` for an entity that was created through the admin API, and so has no file.
const API: &str = "api: ";

/// Returns the location of a stored entity, such as `api: teams/search`. `path` is its kind's segment in
/// admin API paths.
pub fn api_place(path: &str, name: &str) -> PathBuf {
    PathBuf::from(format!("{API}{path}/{name}"))
}

impl Problem {
    /// A problem of a whole file.
    pub fn of_file(file: &Path, finding: impl Into<Finding>) -> Self {
        let Finding { message, cause } = finding.into();
        Self {
            file: file.to_owned(),
            line: 0,
            path: String::new(),
            message,
            cause,
        }
    }

    /// Returns true if changing a stored entity through the admin API may solve the problem.
    pub fn involves_entity(&self) -> bool {
        self.entity().is_some() || self.cause == Cause::ConflictWithStore
    }

    /// Returns the stored entity that has the problem, such as `teams/search`. `None` for a problem in a
    /// file.
    pub fn entity(&self) -> Option<&str> {
        let file = self.file.to_str().filter(|_| self.line == 0)?;
        file.strip_prefix(API)
    }
}

impl fmt::Display for Problem {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.entity().is_some() {
            let separator = if self.path.is_empty() { "" } else { ": " };
            let file = self.file.display();
            return write!(f, "{file}{separator}{}: {}", self.path, self.message);
        }
        let path = match self.path.as_str() {
            "" => "document",
            path => path,
        };
        let file = self.file.display();
        write!(f, "{file}:{}: {path}: {}", self.line, self.message)
    }
}

impl std::error::Error for Problem {}

/// The path from the document's root to a field, such as `teams[0].budgets`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FieldPath(Vec<PathSegment>);

/// One step of a `FieldPath`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum PathSegment {
    /// Selects a field of a mapping by name.
    Key(String),
    /// Selects an item of a list by its position, from 0.
    Index(usize),
}

impl FieldPath {
    /// Returns the empty path, which stands for the whole document.
    pub fn root() -> Self {
        FieldPath::default()
    }

    /// Returns this path extended by the field `name`.
    pub fn key(&self, name: &str) -> Self {
        self.with(PathSegment::Key(name.to_owned()))
    }

    /// Returns this path extended by the list position `index`.
    pub fn index(&self, index: usize) -> Self {
        self.with(PathSegment::Index(index))
    }

    pub(crate) fn segments(&self) -> &[PathSegment] {
        &self.0
    }

    /// The part below the first list item on the path, or the whole path if
    /// there is none.
    pub fn within_item(&self) -> Self {
        let item = self
            .0
            .iter()
            .enumerate()
            .position(|(depth, step)| match step {
                PathSegment::Index(_) => true,
                // `governance.global` and `governance.users` are entities outside a list.
                PathSegment::Key(name) => depth == 1 && (name == "global" || name == "users"),
            });
        let from = item.map_or(0, |index| index + 1);
        FieldPath(self.0[from..].to_vec())
    }

    /// Formats the path as a JSON pointer (RFC 6901).
    pub fn pointer(&self) -> String {
        let mut pointer = String::new();
        for step in &self.0 {
            pointer.push('/');
            match step {
                PathSegment::Key(name) => {
                    pointer.push_str(&name.replace('~', "~0").replace('/', "~1"))
                }
                PathSegment::Index(index) => pointer.push_str(&index.to_string()),
            }
        }
        pointer
    }

    fn with(&self, step: PathSegment) -> Self {
        let mut segments = self.0.clone();
        segments.push(step);
        FieldPath(segments)
    }
}

impl fmt::Display for FieldPath {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (at, step) in self.0.iter().enumerate() {
            match step {
                PathSegment::Key(name) if at == 0 => f.write_str(name)?,
                PathSegment::Key(name) => write!(f, ".{name}")?,
                PathSegment::Index(index) => write!(f, "[{index}]")?,
            }
        }
        Ok(())
    }
}

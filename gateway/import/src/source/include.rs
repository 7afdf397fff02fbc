//! Assembles LiteLLM's configuration from the values of its Helm chart and from included files.

use std::collections::{BTreeSet, VecDeque};
use std::path::{Path, PathBuf};
use std::rc::Rc;
use std::{fs, io};

use gateway_config::encoding::decode;

use super::{Notes, SourceNode, SourcePosition, Value, yaml};
use crate::ImportError;

/// The maximum number of files that one configuration may include.
const FILES_MAX: usize = 1_000;

/// The field of the Helm chart's values that contains LiteLLM's configuration.
const CHART_FIELD: &str = "proxy_config";

/// Parses the `text` of the file at `path`, and adds the files in its `include`. As in LiteLLM, their
/// lists are appended, other sections replace earlier ones, and each file is read once.
pub(crate) fn litellm_files(
    text: &str,
    path: &Path,
    notes: &mut Notes,
) -> Result<SourceNode, ImportError> {
    let mut root = yaml(text)?;
    if let Some(inner) = take_chart_config(&mut root) {
        notes.at(
            &root.at,
            "these are values of a Helm chart: only `proxy_config` is imported",
        );
        root.value = inner.value;
    }
    let mut pending = VecDeque::from(take_includes(&mut root, path, path)?);
    let mut seen = BTreeSet::from_iter(path.canonicalize());
    while let Some(file) = pending.pop_front() {
        let name: Rc<str> = file.display().to_string().into();
        let within = |error| ImportError::Included {
            file: name.to_string(),
            error: Box::new(error),
        };
        if !seen.insert(file.canonicalize().map_err(|error| within(error.into()))?) {
            continue;
        }
        if seen.len() > FILES_MAX {
            return Err(ImportError::TooManyFiles(FILES_MAX));
        }
        let mut included = read(&file).map_err(within)?;
        pending.extend(take_includes(&mut included, &file, path).map_err(within)?);
        included.change_positions(&|at| at.file = Some((seen.len(), name.clone())));
        merge(&mut root, included, notes);
    }
    Ok(root)
}

fn read(file: &Path) -> Result<SourceNode, ImportError> {
    // Only regular files are read, because reading a device or a pipe may never end.
    if !file.is_file() {
        return Err(io::Error::other("not a regular file").into());
    }
    yaml(&decode(&fs::read(file)?)?)
}

/// If the file has the values of LiteLLM's Helm chart, or of a chart that depends on it, takes LiteLLM's
/// configuration out of them.
fn take_chart_config(root: &mut SourceNode) -> Option<SourceNode> {
    if root.field("model_list").or(root.field("include")).is_some() {
        return None;
    }
    let mut inner = root.take(CHART_FIELD).or_else(|| match &mut root.value {
        Value::Map(charts) => charts.iter_mut().find_map(|(_, it)| it.take(CHART_FIELD)),
        _ => None,
    })?;
    // Strip the chart's prefix from all paths, because the explanation for a field that is not imported is
    // looked up by its path.
    let prefix = format!("{}.", inner.at.path);
    inner.change_positions(&|at| at.path = at.path.replacen(&prefix, "", 1));
    Some(inner)
}

/// Removes `include` from `node`, and returns the paths that it lists. A path is relative to the including
/// `file` or, if it exists only there, to the `first` file.
fn take_includes(
    node: &mut SourceNode,
    file: &Path,
    first: &Path,
) -> Result<Vec<PathBuf>, ImportError> {
    let Some(list) = node.take("include") else {
        return Ok(Vec::new());
    };
    let items = match &list.value {
        Value::List(items) => items.as_slice(),
        Value::Null => &[],
        _ => std::slice::from_ref(&list),
    };
    let locate = |item: &SourceNode| {
        let name = item.as_text().ok_or_else(|| ImportError::At {
            line: item.at.line,
            message: "`include` must be a list of files".to_owned(),
        })?;
        let [near, far] = [file, first].map(|beside| beside.with_file_name(name));
        Ok(if !near.exists() && far.exists() {
            far
        } else {
            near
        })
    };
    items.iter().map(locate).collect()
}

fn merge(root: &mut SourceNode, included: SourceNode, notes: &mut Notes) {
    let (Value::Map(sections), Value::Map(added)) = (&mut root.value, included.value) else {
        return;
    };
    for (name, mut new) in added {
        let Some((_, old)) = sections.iter_mut().find(|(known, _)| *known == name) else {
            sections.push((name, new));
            continue;
        };
        if let (Value::List(items), Value::List(more)) = (&mut old.value, &mut new.value) {
            items.append(more);
        } else {
            notes.at(
                &old.at,
                "not imported: an included file replaces this section, as in LiteLLM",
            );
            *old = new;
        }
    }
}

impl SourceNode {
    /// Removes a field and returns it.
    fn take(&mut self, name: &str) -> Option<SourceNode> {
        let Value::Map(entries) = &mut self.value else {
            return None;
        };
        let index = entries.iter().position(|(key, _)| key == name)?;
        Some(entries.remove(index).1)
    }

    fn change_positions(&mut self, change: &impl Fn(&mut SourcePosition)) {
        change(&mut self.at);
        match &mut self.value {
            Value::List(items) => items.iter_mut().for_each(|it| it.change_positions(change)),
            Value::Map(entries) => entries
                .iter_mut()
                .for_each(|(_, it)| it.change_positions(change)),
            _ => {}
        }
    }
}

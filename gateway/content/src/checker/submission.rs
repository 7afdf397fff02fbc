//! What a service is to check of one body, and how that is spread over calls.
//!
//! A submission is a list of entries: parts of texts, tool calls, messages, and the tools as one. Agents
//! resend their history, so the caller fills in the verdicts that it remembers, and only the other entries
//! cause calls. Known tool calls and messages still go along as context while all of them fit into one
//! call.

use std::collections::HashSet;
use std::sync::Arc;

use ring::digest::{Context, SHA256};
use serde_json::Value;

use super::changes::{self, Change, UnsupportedChange};
use super::{CheckerApi, Structure, WithheldValues, parts};

/// The field of the generic API that carries an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Field {
    Texts,
    ToolCalls,
    Messages,
    Tools,
}

#[derive(Debug)]
pub struct Entry {
    /// A hash of all that its verdict depends on.
    pub id: [u8; 32],
    /// `None` until the service has checked it.
    pub changes: Option<Arc<[Change]>>,
    pub(super) field: Field,
    pub(super) value: Value,
    size: usize,
}

#[derive(Debug)]
pub struct Submission {
    pub entries: Vec<Entry>,
    texts: Vec<String>,
    withheld: WithheldValues,
}

impl Field {
    pub(super) const ALL: [Self; 4] = [Self::Texts, Self::ToolCalls, Self::Messages, Self::Tools];

    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Texts => "texts",
            Self::ToolCalls => "tool_calls",
            Self::Messages => "structured_messages",
            Self::Tools => "tools",
        }
    }
}

impl Entry {
    fn new(scope: &[u8; 32], field: Field, value: Value) -> Self {
        let text = changes::as_text(&value);
        let mut hash = Context::new(&SHA256);
        hash.update(scope);
        hash.update(&[field as u8]);
        hash.update(text.as_bytes());
        let mut id = [0; 32];
        id.copy_from_slice(hash.finish().as_ref());
        Self {
            id,
            changes: None,
            field,
            value,
            size: text.len(),
        }
    }
}

impl Submission {
    /// `scope` is a hash of the guardrail and the caller.
    pub fn new(
        scope: &[u8; 32],
        texts: Vec<String>,
        structure: Structure,
        withheld: WithheldValues,
    ) -> Self {
        let texts = Vec::from_iter(
            texts
                .into_iter()
                .map(|text| withheld.hide(&text).unwrap_or(text)),
        );
        let mut seen = HashSet::new();
        let mut entries: Vec<_> = texts
            .iter()
            .flat_map(|text| parts::split(text))
            .map(|part| Entry::new(scope, Field::Texts, part.into()))
            .filter(|entry| seen.insert(entry.id))
            .collect();
        for call in structure.tool_calls {
            entries.push(Entry::new(scope, Field::ToolCalls, call));
        }
        // The verdict on a message holds only after the same history.
        let mut history = *scope;
        for message in structure.messages {
            let entry = Entry::new(&history, Field::Messages, message);
            history = entry.id;
            entries.push(entry);
        }
        if !structure.tools.is_empty() {
            entries.push(Entry::new(scope, Field::Tools, structure.tools.into()));
        }
        Self {
            entries,
            texts,
            withheld,
        }
    }

    /// Returns the indexes of the entries of each call that is needed.
    pub fn calls(&self, api: &CheckerApi) -> Vec<Vec<usize>> {
        if self.entries.iter().all(|entry| entry.changes.is_some()) {
            return Vec::new();
        }
        let mut calls = vec![Vec::new()];
        for field in [Field::Texts, Field::ToolCalls, Field::Messages] {
            self.spread(field, api, &mut calls);
        }
        // A service that reads only texts may refuse a call without any.
        let last_text = self.entries_of(Field::Texts).last().map(|(index, _)| index);
        for call in &mut calls {
            if call
                .iter()
                .all(|index| self.entries[*index].field != Field::Texts)
            {
                call.extend(last_text);
            }
        }
        self.add_tools(&mut calls);
        calls
    }

    pub fn select(&self, indexes: &[usize]) -> Vec<&Entry> {
        indexes.iter().map(|index| &self.entries[*index]).collect()
    }

    /// Returns the new value of each text that the known verdicts change.
    pub fn changed_texts(&self) -> Result<Vec<Option<String>>, UnsupportedChange> {
        let known = self
            .entries
            .iter()
            .filter_map(|entry| entry.changes.as_deref());
        let changed = changes::apply(known.flatten(), &self.texts)?;
        Ok(changed
            .into_iter()
            .map(|text| Some(self.withheld.reveal(text?)))
            .collect())
    }

    /// Returns true if the service has returned changed `tools`.
    pub fn changes_tools(&self) -> bool {
        self.entries_of(Field::Tools)
            .filter_map(|(_, entry)| entry.changes.as_deref())
            .any(|changes| !changes.is_empty())
    }

    fn entries_of(&self, field: Field) -> impl Iterator<Item = (usize, &Entry)> {
        self.entries
            .iter()
            .enumerate()
            .filter(move |(_, entry)| entry.field == field)
    }

    fn spread(&self, field: Field, api: &CheckerApi, calls: &mut Vec<Vec<usize>>) {
        let total: usize = self.entries_of(field).map(|(_, entry)| entry.size).sum();
        if field != Field::Texts && total <= api.batch_bytes() {
            return calls[0].extend(self.entries_of(field).map(|(index, _)| index));
        }
        let mut call = 0;
        let mut count = 0;
        let mut size = 0;
        for (index, entry) in self
            .entries_of(field)
            .filter(|(_, entry)| entry.changes.is_none())
        {
            if count == api.batch_size() || count > 0 && size + entry.size > api.batch_bytes() {
                call += 1;
                count = 0;
                size = 0;
            }
            if call == calls.len() {
                calls.push(Vec::new());
            }
            calls[call].push(index);
            count += 1;
            size += entry.size;
        }
    }

    /// The tools go with the first call, and with each that has one of their texts. A service can thus
    /// tell a description from a prompt.
    fn add_tools(&self, calls: &mut [Vec<usize>]) {
        let Some((tools_index, tools)) = self.entries_of(Field::Tools).next() else {
            return;
        };
        let mut tool_texts = HashSet::new();
        let mut pending = vec![&tools.value];
        while let Some(value) = pending.pop() {
            match value {
                Value::String(text) => tool_texts.extend(parts::split(text)),
                Value::Array(items) => pending.extend(items),
                Value::Object(fields) => pending.extend(fields.values()),
                _ => {}
            }
        }
        for (number, call) in calls.iter_mut().enumerate() {
            let mut texts = call
                .iter()
                .filter_map(|index| self.entries[*index].value.as_str());
            if number == 0 || texts.any(|text| tool_texts.contains(text)) {
                call.push(tools_index);
            }
        }
    }
}

//! Reads the requests of a batch, and writes the provider's names of their models.
//!
//! Each request is checked like one that is sent by itself. All that a batch keeps of it is where
//! its model is named and what it will need, so a batch takes far less memory than its body.

use std::borrow::Cow;
use std::collections::HashSet;
use std::ops::Range;

use bytes::Bytes;
use serde::Deserialize;

use super::form::{Separator, of_field};
use super::letter_case::miscased_in;
use super::{
    Edit, ModelText, NamedTerms, RequestBodyError, RequestFacts, fields, read_facts, stored, units,
};
use crate::protocol::{Endpoint, OutputBound, anthropic, json_view, openai};
use crate::proxy::demand::RequestProfile;

/// Most combinations of a model and parameters in one batch.
const GROUPS_MAX: usize = 256;

/// The longest name of a model, in bytes.
const MODEL_MAX: usize = 4_096;

/// The service tier under which batches are priced.
pub(crate) const TIER: &str = "batch";

/// The requests of a batch.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct BatchRequests {
    pub(crate) groups: Vec<BatchGroup>,
    items: Vec<BatchItem>,
    /// The byte order mark in the body.
    mark: Range<usize>,
    /// The files that the requests refer to.
    pub(crate) files: Vec<Box<str>>,
    known_files: HashSet<Box<str>>,
}

/// Requests that differ in nothing but the lengths of prompt and output.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct BatchGroup {
    /// The model, as the caller named it.
    pub(crate) model: Box<str>,
    /// Additional models that the provider runs.
    pub(crate) named_models: Vec<Box<str>>,
    pub(crate) named_terms: NamedTerms,
    profile: RequestProfile,
}

#[derive(Clone, Debug, PartialEq)]
struct BatchItem {
    /// Its index in `groups`.
    group: usize,
    prompt_bytes: u64,
    max_output_tokens: Option<u64>,
    /// Its body within that of the batch.
    body: Range<usize>,
    /// The name of the model within that of the batch.
    model_span: Range<usize>,
    model_text: ModelText,
}

/// An uploaded file and what it is for.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Upload<'a> {
    pub(crate) purpose: &'a str,
    /// Its content in the form.
    pub(crate) content: Range<usize>,
}

impl<'a> Upload<'a> {
    /// Finds the file in the form of an upload.
    pub(crate) fn read(body: &'a [u8], form: &Separator) -> Result<Self, RequestBodyError> {
        let (mut purpose, mut content) = (None, None);
        for field in form.fields(body)? {
            let is_second = match field.name {
                "file" if field.is_file => content.replace(field.value).is_some(),
                "purpose" if !field.is_file => purpose.replace(field.value).is_some(),
                "file" => return Err(of_field("file", "it must be a file with a name")),
                "purpose" => return Err(of_field("purpose", "it must be a text")),
                _ => false,
            };
            if is_second {
                return Err(of_field(field.name, "it is given twice"));
            }
        }
        let purpose = purpose.and_then(|span| std::str::from_utf8(&body[span]).ok());
        match (purpose.filter(|purpose| !purpose.is_empty()), content) {
            (Some(purpose), Some(content)) => Ok(Self { purpose, content }),
            (None, _) => Err(of_field("purpose", "it is missing")),
            (_, None) => Err(of_field("file", "it is missing")),
        }
    }

    /// Returns true if the file has the requests of a batch.
    pub(crate) fn is_batch(&self) -> bool {
        self.purpose == "batch"
    }
}

impl BatchGroup {
    pub(crate) fn endpoint(&self) -> Endpoint {
        self.profile.endpoint
    }
}

impl BatchRequests {
    /// Reads OpenAI's input file, which is the part `content` of the body.
    pub(crate) fn from_file(
        body: &[u8],
        content: Range<usize>,
        max_depth: usize,
    ) -> Result<Self, RequestBodyError> {
        let mut read = Self::default();
        if body[content.clone()].starts_with(openai::batch::BYTE_ORDER_MARK) {
            read.mark = content.start..content.start + openai::batch::BYTE_ORDER_MARK.len();
        }
        let lines = || openai::batch::lines(&body[content.clone()]);
        // Counting is much faster than reading.
        if lines().nth(openai::batch::REQUESTS_MAX).is_some() {
            return Err(too_many(openai::batch::REQUESTS_MAX));
        }
        for (number, line) in lines() {
            let place = || format!("line {number} of the file");
            let request = read_line(line).map_err(|error| error.within(place()))?;
            let (endpoint, text) = request;
            read.add(body, text, endpoint, max_depth)
                .map_err(|error| error.within(place()))?;
        }
        read.checked("the file has no requests")
    }

    /// Reads the body of Anthropic's `POST /v1/messages/batches`.
    pub(crate) fn from_messages(body: &[u8], max_depth: usize) -> Result<Self, RequestBodyError> {
        let parsed: anthropic::batch::BatchBody<'_> = read_object(body, &["requests"])?;
        let list = parsed.requests.get().as_bytes();
        if !list.starts_with(b"[") {
            let (field, expected) = ("requests", "an array");
            return Err(RequestBodyError::WrongType { field, expected });
        }
        // Counting is much faster than reading.
        if json_view::items(list)
            .nth(anthropic::batch::REQUESTS_MAX)
            .is_some()
        {
            return Err(too_many(anthropic::batch::REQUESTS_MAX));
        }
        let mut read = Self::default();
        for (index, item) in json_view::items(list).enumerate() {
            let request: anthropic::batch::BatchRequest<'_> = read_object(item, &["params"])
                .map_err(|error| error.within(format!("requests.{index}")))?;
            read.add(body, request.params.get(), Endpoint::Messages, max_depth)
                .map_err(|error| error.within(format!("requests.{index}.params")))?;
        }
        read.checked("'requests' is empty")
    }

    fn checked(self, why_empty: &'static str) -> Result<Self, RequestBodyError> {
        match self.items.is_empty() {
            true => Err(RequestBodyError::Batch {
                why: why_empty.into(),
            }),
            false => Ok(self),
        }
    }

    /// Adds the request with the body `text`, which is a part of `whole`.
    fn add(
        &mut self,
        whole: &[u8],
        text: &str,
        endpoint: Endpoint,
        max_depth: usize,
    ) -> Result<(), RequestBodyError> {
        let facts = read_facts(text.as_bytes(), endpoint, max_depth)?;
        // They may belong to another virtual key, or be in another account.
        if facts.stored.previous_response.is_some() || facts.stored.conversation.is_some() {
            return Err(RequestBodyError::Unsupported {
                field: "previous_response_id",
                why: "requests of a batch cannot continue stored responses or conversations",
            });
        }
        if facts.stored.compared_response.is_some() {
            return Err(RequestBodyError::Unsupported {
                field: "prompt_cache_options",
                why: "requests of a batch cannot have a `comparison_response_id`",
            });
        }
        if facts.stored.continues_thread {
            let why = "requests of a batch cannot continue threads";
            return Err(RequestBodyError::Unsupported {
                field: "thread",
                why,
            });
        }
        if facts.model.len() > MODEL_MAX {
            let (field, expected) = ("model", "the name of a model");
            return Err(RequestBodyError::WrongType { field, expected });
        }
        for file in &facts.stored.files {
            if self.known_files.insert(file.clone()) {
                self.files.push(file.clone());
            }
        }
        if self.files.len() > stored::FILES_MAX {
            let limit = stored::FILES_MAX;
            return Err(RequestBodyError::TooManyFiles { limit });
        }
        let start = text.as_ptr() as usize - whole.as_ptr() as usize;
        let span = &facts.model_span;
        let item = BatchItem {
            group: self.group_of(&facts, endpoint)?,
            prompt_bytes: facts.prompt_bytes,
            max_output_tokens: facts.reserved_bound(),
            body: start..start + text.len(),
            model_span: start + span.start..start + span.end,
            model_text: facts.model_text,
        };
        self.items.push(item);
        Ok(())
    }

    fn group_of(
        &mut self,
        facts: &RequestFacts<'_>,
        endpoint: Endpoint,
    ) -> Result<usize, RequestBodyError> {
        let mut profile = RequestProfile::from_body(endpoint, facts);
        profile.prompt_bytes = 0;
        profile.max_output_tokens = None;
        profile.terms.tier = Some(TIER.into());
        let is_same = |group: &BatchGroup| {
            *group.model == *facts.model
                && group.named_models == facts.named_models
                && group.named_terms == facts.named_terms
                && group.profile == profile
        };
        // Most requests are like the one before.
        let last = self.items.last().map(|item| item.group);
        if let Some(last) = last.filter(|last| is_same(&self.groups[*last])) {
            return Ok(last);
        }
        if let Some(known) = self.groups.iter().position(is_same) {
            return Ok(known);
        }
        if self.groups.len() == GROUPS_MAX {
            let why = format!("it has more than {GROUPS_MAX} combinations of model and parameters");
            return Err(RequestBodyError::Batch { why: why.into() });
        }
        self.groups.push(BatchGroup {
            model: facts.model.as_ref().into(),
            named_models: facts.named_models.clone(),
            named_terms: facts.named_terms.clone(),
            profile,
        });
        Ok(self.groups.len() - 1)
    }

    /// Number of requests.
    pub(crate) fn len(&self) -> usize {
        self.items.len()
    }

    /// The requests, each with the index of its group.
    pub(crate) fn profiles(&self) -> impl Iterator<Item = (usize, RequestProfile)> {
        self.items.iter().map(|item| {
            let profile = RequestProfile {
                prompt_bytes: item.prompt_bytes,
                max_output_tokens: item.max_output_tokens,
                ..self.groups[item.group].profile.clone()
            };
            (item.group, profile)
        })
    }

    /// Returns the body with the provider's names of the models and without a byte order mark.
    /// `names`: one for each group. Without a change they are the same `Bytes`. `bound_of` returns
    /// the output bound for a request of a group, if it needs one.
    pub(crate) fn written(
        &self,
        body: &Bytes,
        names: &[&str],
        bound_of: impl Fn(usize, &RequestProfile) -> Option<OutputBound>,
    ) -> Result<Bytes, RequestBodyError> {
        let mut out = Vec::from(&body[..self.mark.start]);
        let mut copied = self.mark.end;
        for (item, (_, profile)) in self.items.iter().zip(self.profiles()) {
            let (group, name) = (&self.groups[item.group], names[item.group]);
            let edit = (*group.model != *name).then(|| item.model_edit(body, name));
            let edit = match bound_of(item.group, &profile) {
                Some(bound) => item.bound_edit(body, edit.flatten(), profile.endpoint, bound)?,
                None => edit.flatten(),
            };
            let Some((span, text)) = edit else {
                continue;
            };
            if out.len() <= self.mark.start {
                out.reserve(body.len() + self.items.len() * name.len());
            }
            out.extend_from_slice(&body[copied..span.start]);
            out.extend_from_slice(text.as_bytes());
            copied = span.end;
        }
        if copied == 0 {
            return Ok(body.clone());
        }
        out.extend_from_slice(&body[copied..]);
        Ok(out.into())
    }
}

impl BatchItem {
    /// Returns an edit that does what `renaming` does and also writes an output bound.
    fn bound_edit(
        &self,
        body: &[u8],
        renaming: Option<Edit>,
        endpoint: Endpoint,
        bound: OutputBound,
    ) -> Result<Option<Edit>, RequestBodyError> {
        let Range { start, end } = self.body;
        let request: Cow<'_, [u8]> = match &renaming {
            Some((span, name)) => [
                &body[start..span.start],
                name.as_bytes(),
                &body[span.end..end],
            ]
            .concat()
            .into(),
            None => body[start..end].into(),
        };
        let written = bound.write(endpoint, &request);
        let written = written.map_err(|error| super::not_json(&error))?;
        Ok(written.map(|text| (start..end, text.into())).or(renaming))
    }

    fn model_edit(&self, body: &[u8], name: &str) -> Option<Edit> {
        if self.model_text != ModelText::Missing {
            return Some((self.model_span.clone(), fields::json_string(name)));
        }
        let text = std::str::from_utf8(&body[self.body.clone()]).ok()?;
        let (at, field) = units::missing_model(text, name);
        let at = self.body.start + at;
        Some((at..at, Cow::Owned(field)))
    }
}

/// The endpoint and the body of a line.
fn read_line(line: &[u8]) -> Result<(Endpoint, &str), RequestBodyError> {
    let line: openai::batch::BatchLine<'_> = read_object(line, &["url", "body"])?;
    let endpoint = openai::batch::endpoint(&line.url).ok_or(RequestBodyError::Unsupported {
        field: "url",
        why: "batches cannot call this endpoint",
    })?;
    Ok((endpoint, line.body.get()))
}

/// Parses an object that has each of `names` in no other letter case.
fn read_object<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    names: &[&'static str],
) -> Result<T, RequestBodyError> {
    let text = std::str::from_utf8(bytes).map_err(|_| RequestBodyError::NotUtf8)?;
    if !fields::is_object(text) {
        return Err(RequestBodyError::NotAnObject);
    }
    let parsed = serde_json::from_str(text).map_err(|error| super::not_json(&error))?;
    match miscased_in(text, names) {
        Some(field) => Err(RequestBodyError::LetterCase { field }),
        None => Ok(parsed),
    }
}

fn too_many(limit: usize) -> RequestBodyError {
    let why = format!("it has more than {limit} requests");
    RequestBodyError::Batch { why: why.into() }
}

#[cfg(test)]
mod tests;

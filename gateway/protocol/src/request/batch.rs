//! Reads the requests of a batch, and replaces their model names by the provider's.
//!
//! Each request is checked like a single request. Requests with the same model and parameters share one
//! group. Of each request, only its sizes and the position of its model name are kept, so a batch takes far
//! less memory than its body.
//!
//! For example, 10,000 requests for two models become 2 groups and 10,000 small items.

use std::borrow::Cow;
use std::collections::{BTreeSet, HashSet};
use std::ops::Range;

use bytes::Bytes;
use serde::Deserialize;

use crate::event_stream::BYTE_ORDER_MARK;
use crate::request::form::{Separator, of_field};
use crate::request::letter_case::miscased_in;
use crate::request::references::{REFERENCES_MAX, Reference};
use crate::request::{
    Edit, ModelText, RequestBodyError, RequestFacts, fields, read_facts, stored, units,
};
use crate::{ApiOperation, OutputBound, anthropic, json_view, openai};

/// The maximum number of distinct combinations of model and parameters in one batch.
const GROUPS_MAX: usize = 256;

/// The longest name of a model, in bytes.
const MODEL_MAX: usize = 4_096;

/// The service tier under which batches are priced.
pub const TIER: &str = "batch";

/// The parsed requests of a batch, grouped by their model and parameters.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct BatchRequests {
    pub groups: Vec<BatchGroup>,
    pub items: Vec<BatchItem>,
    /// The position of a byte order mark in the body, or an empty range.
    mark: Range<usize>,
    /// The files that the requests refer to.
    pub files: Vec<Box<str>>,
    /// The stored items, containers and vector stores that the batch's requests name.
    pub references: BTreeSet<Reference>,
    known_files: HashSet<Box<str>>,
}

/// Requests that differ in nothing but the lengths of prompt and output.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchGroup {
    endpoint: ApiOperation,
    /// The facts of the group's first request, with the service tier `batch`.
    pub facts: RequestFacts,
}

/// The size of one request of a batch, and its position in the batch's body.
#[derive(Clone, Debug, PartialEq)]
pub struct BatchItem {
    /// The index of the request's group in [`BatchRequests::groups`].
    pub group: usize,
    pub prompt_bytes: u64,
    pub media: super::MediaSize,
    pub max_output_tokens: Option<u64>,
    /// The position of this request's body in the body of the batch.
    body: Range<usize>,
    /// The position of this request's model name in the body of the batch.
    model_span: Range<usize>,
    model_text: ModelText,
}

/// The file and the `purpose` field of an upload form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Upload<'a> {
    pub purpose: &'a str,
    /// The position of the file's content in the form's body.
    pub content: Range<usize>,
}

impl<'a> Upload<'a> {
    /// Finds the file in the form of an upload.
    pub fn read(body: &'a [u8], form: &Separator) -> Result<Self, RequestBodyError> {
        let (mut purpose, mut content) = (None, None);
        for field in form.fields(body)? {
            let is_second = match field.name {
                "file" if field.is_file => content.replace(field.value).is_some(),
                "purpose" if !field.is_file => purpose.replace(field.value).is_some(),
                "file" => return Err(of_field("file", "it must be a file with a name")),
                "purpose" => {
                    return Err(of_field("purpose", "it must be a text field, not a file"));
                }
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
    pub fn is_batch(&self) -> bool {
        self.purpose == "batch"
    }
}

impl BatchGroup {
    pub fn endpoint(&self) -> ApiOperation {
        self.endpoint
    }
}

impl BatchRequests {
    /// Reads OpenAI's input file, which is the part `content` of the body.
    pub fn from_file(
        body: &[u8],
        content: Range<usize>,
        max_depth: usize,
    ) -> Result<Self, RequestBodyError> {
        let mut read = Self::default();
        // Some editors write a byte order mark. Not every provider accepts one, so it is removed later.
        if body[content.clone()].starts_with(BYTE_ORDER_MARK) {
            read.mark = content.start..content.start + BYTE_ORDER_MARK.len();
        }
        let lines = || openai::batch::lines(&body[content.clone()]);
        // Count the lines first, so that an oversized batch is refused without parsing it.
        if lines().nth(openai::batch::REQUESTS_MAX).is_some() {
            return Err(too_many(openai::batch::REQUESTS_MAX));
        }
        for (number, line) in lines() {
            let place = || format!("line {number} of the file");
            let (endpoint, text) = read_line(line).map_err(|error| error.within(place()))?;
            read.add(body, text, endpoint, max_depth)
                .map_err(|error| error.within(place()))?;
        }
        read.checked("the file has no requests")
    }

    /// Reads the body of Anthropic's `POST /v1/messages/batches`.
    pub fn from_messages(body: &[u8], max_depth: usize) -> Result<Self, RequestBodyError> {
        let parsed: anthropic::batch::BatchBody<'_> = read_object(body, &["requests"])?;
        let list = parsed.requests.get().as_bytes();
        if !list.starts_with(b"[") {
            let (field, expected) = ("requests", "an array");
            return Err(RequestBodyError::WrongType { field, expected });
        }
        // Count the requests first, so that an oversized batch is refused without parsing it.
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
            read.add(
                body,
                request.params.get(),
                ApiOperation::Messages,
                max_depth,
            )
            .map_err(|error| error.within(format!("requests.{index}.params")))?;
        }
        read.checked("'requests' is empty")
    }

    fn checked(self, why_empty: &'static str) -> Result<Self, RequestBodyError> {
        if self.items.is_empty() {
            Err(RequestBodyError::Batch {
                why: why_empty.into(),
            })
        } else {
            Ok(self)
        }
    }

    /// Checks and adds one request. Its body `text` must be a slice of the batch's body `whole`.
    fn add(
        &mut self,
        whole: &[u8],
        text: &str,
        endpoint: ApiOperation,
        max_depth: usize,
    ) -> Result<(), RequestBodyError> {
        let facts = read_facts(text.as_bytes(), endpoint, max_depth)?;
        // A stored response or conversation may belong to another virtual key, or to another account.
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
        if endpoint == ApiOperation::Messages && !facts.stored.references.is_empty() {
            let (field, why) = ("container", "requests of a batch cannot reuse a container");
            return Err(RequestBodyError::Unsupported { field, why });
        }
        self.references
            .extend(facts.stored.references.iter().cloned());
        if self.references.len() > REFERENCES_MAX {
            let (field, why) = (
                "input",
                "a batch can name at most 10,000 stored items, containers and vector stores",
            );
            return Err(RequestBodyError::Unsupported { field, why });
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
            media: facts.media,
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
        facts: &RequestFacts,
        endpoint: ApiOperation,
    ) -> Result<usize, RequestBodyError> {
        let mut terms = facts.terms.clone();
        terms.tier = Some(TIER.into());
        let is_same = |group: &BatchGroup| {
            let first = &group.facts;
            group.endpoint == endpoint
                && first.model == facts.model
                && first.named_models == facts.named_models
                && first.named_terms == facts.named_terms
                && first.choices_n == facts.choices_n
                && first.has_media == facts.has_media
                && first.answer == facts.answer
                && first.units == facts.units
                && first.terms == terms
        };
        // Most requests belong to the same group as the previous request, so that group is tried first.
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
        let mut facts = facts.clone();
        facts.terms = terms;
        self.groups.push(BatchGroup { endpoint, facts });
        Ok(self.groups.len() - 1)
    }

    /// Lets `change` rewrite each request, and returns the new batch with its body.
    pub fn changed(
        &self,
        body: &[u8],
        max_depth: usize,
        change: impl Fn(&BatchItem, &str) -> serde_json::Result<String>,
    ) -> Result<(Self, Bytes), RequestBodyError> {
        let mut batch = Self {
            mark: self.mark.clone(),
            ..Self::default()
        };
        let (mut out, mut copied) = (Vec::with_capacity(body.len()), 0);
        for item in &self.items {
            let request = change(item, &String::from_utf8_lossy(&body[item.body.clone()]));
            out.extend_from_slice(&body[copied..item.body.start]);
            let start = out.len();
            out.extend(
                request
                    .map_err(|error| crate::request::not_json(&error))?
                    .into_bytes(),
            );
            let request =
                std::str::from_utf8(&out[start..]).map_err(|_| RequestBodyError::NotUtf8)?;
            batch.add(&out, request, self.groups[item.group].endpoint, max_depth)?;
            copied = item.body.end;
        }
        out.extend_from_slice(&body[copied..]);
        Ok((batch, out.into()))
    }

    /// Returns the batch's body with the provider's model names and without a byte order mark. `names` has
    /// one name for each group. `bound_of` returns the output bound to add to a request, if any. A body that
    /// needs no change is not copied.
    pub fn written(
        &self,
        body: &Bytes,
        names: &[&str],
        bound_of: impl Fn(&BatchItem) -> Option<OutputBound>,
    ) -> Result<Bytes, RequestBodyError> {
        let mut out = Vec::from(&body[..self.mark.start]);
        let mut copied = self.mark.end;
        for item in &self.items {
            let (group, name) = (&self.groups[item.group], names[item.group]);
            let edit = (group.facts.model != name).then(|| item.model_edit(body, name));
            let edit = match bound_of(item) {
                Some(bound) => item.bound_edit(body, edit.flatten(), group.endpoint, bound)?,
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
    /// Returns one edit that applies `renaming`, the change of the model's name, and writes `bound`.
    fn bound_edit(
        &self,
        body: &[u8],
        renaming: Option<Edit>,
        endpoint: ApiOperation,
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
        let written = written.map_err(|error| crate::request::not_json(&error))?;
        Ok(written.map(|text| (start..end, text.into())).or(renaming))
    }

    fn model_edit(&self, body: &[u8], name: &str) -> Option<Edit> {
        if self.model_text != ModelText::Missing {
            return Some((self.model_span.clone(), crate::json_text(name).into()));
        }
        let text = std::str::from_utf8(&body[self.body.clone()]).ok()?;
        let (at, field) = units::missing_model(text, name);
        let at = self.body.start + at;
        Some((at..at, Cow::Owned(field)))
    }
}

/// Returns the endpoint and the request body in one line of OpenAI's batch file.
fn read_line(line: &[u8]) -> Result<(ApiOperation, &str), RequestBodyError> {
    let line: openai::batch::BatchLine<'_> = read_object(line, &["url", "body"])?;
    let endpoint = openai::batch::endpoint(&line.url).ok_or(RequestBodyError::Unsupported {
        field: "url",
        why: "batches cannot call this endpoint",
    })?;
    Ok((endpoint, line.body.get()))
}

/// Parses a JSON object. Fails if the object spells one of `names` in another letter case.
fn read_object<'a, T: Deserialize<'a>>(
    bytes: &'a [u8],
    names: &[&'static str],
) -> Result<T, RequestBodyError> {
    let text = std::str::from_utf8(bytes).map_err(|_| RequestBodyError::NotUtf8)?;
    if !fields::is_object(text) {
        return Err(RequestBodyError::NotAnObject);
    }
    let parsed = serde_json::from_str(text).map_err(|error| crate::request::not_json(&error))?;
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

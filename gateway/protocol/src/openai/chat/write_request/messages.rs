//! Writes the messages of a request.

use std::borrow::Cow;
use std::collections::BTreeSet;

use serde::Serialize;
use serde_json::value::RawValue;

use super::parts::{self, Content, Part};
use crate::conversation::{self as model, Request, Role, ToolResult, TranslationError};
use crate::gemini;
use crate::openai::chat::reasoning::{ExtraContent, NO_REASONING};
use crate::vendor::{EarlierReasoning, Profile, Signatures};

/// Stands in for the model's response where two roles must not follow one another.
const RESPONSE: &str = "OK.";

#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize)]
pub(super) struct Message<'a> {
    role: &'static str,
    content: Text<'a>,
    reasoning_content: Option<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    tool_calls: Vec<Call<'a>>,
    tool_call_id: Option<Cow<'a, str>>,
}

#[derive(Debug, Serialize)]
#[serde(untagged)]
enum Text<'a> {
    Absent,
    Whole(model::Text),
    Parts(Vec<Part<'a>>),
}

#[derive(Debug, Serialize)]
struct Call<'a> {
    id: Cow<'a, str>,
    #[serde(flatten)]
    tool: Tool<'a>,
    #[serde(skip_serializing_if = "Option::is_none")]
    extra_content: Option<ExtraContent>,
    /// The same signature at Databricks.
    #[serde(rename = "thoughtSignature", skip_serializing_if = "Option::is_none")]
    thought_signature: Option<&'a str>,
}

#[derive(Debug, Serialize)]
#[serde(tag = "type", rename_all = "snake_case")]
enum Tool<'a> {
    Function { function: Function<'a> },
    Custom { custom: Custom<'a> },
}

#[derive(Debug, Serialize)]
struct Function<'a> {
    name: &'a str,
    arguments: Cow<'a, str>,
}

#[derive(Debug, Serialize)]
struct Custom<'a> {
    name: &'a str,
    input: &'a str,
}

/// A message whose content is not complete yet.
#[derive(Default)]
struct Draft<'a> {
    role: &'static str,
    parts: Vec<Part<'a>>,
    reasoning: String,
    calls: Vec<Call<'a>>,
    call_id: Option<Cow<'a, str>>,
}

/// Returns the field `messages`, which begins with `instruction`.
pub(super) fn write<'a>(
    request: &'a Request,
    target: model::Target<'_>,
    instruction: Option<String>,
) -> Result<Vec<Message<'a>>, TranslationError> {
    let model = target.base_model;
    let profile = target.profile;
    let is_relay = profile.signatures == Signatures::Relayed && gemini::checks_signatures(model);
    let mut conversation = Conversation {
        profile,
        takes_signatures: profile.signatures == Signatures::Required || is_relay,
        drafts: Vec::with_capacity(request.messages.len() + 1),
        answered: BTreeSet::new(),
    };
    if let Some(text) = instruction {
        conversation.push("system", vec![Part::text(text)]);
    }
    for message in &request.messages {
        match message.role {
            Role::System => conversation.system(message)?,
            Role::User => conversation.user(message)?,
            Role::Assistant => conversation.answer(message)?,
        }
    }
    // Most providers cache without marks, and may refuse them.
    if !profile.takes_cache_marks {
        let parts = conversation.drafts.iter_mut().flat_map(|it| &mut it.parts);
        parts.for_each(Part::unmark);
    }
    let mut drafts = arranged(conversation.drafts, profile);
    let needs_user_last = profile.needs_alternating_roles || gemini::needs_user_last(model);
    let is_response = |last: &Draft<'_>| last.role == "assistant" && last.calls.is_empty();
    if needs_user_last && drafts.last().is_some_and(is_response) {
        drafts.push(Draft::new("user", vec![Part::text("Continue.")]));
    }
    // DeepSeek ignores the reasoning of conversations without calls.
    let with_reasoning = profile.earlier_reasoning == EarlierReasoning::Required
        && drafts.iter().any(|draft| !draft.calls.is_empty());
    let drafts = drafts.into_iter().filter_map(|draft| {
        let is_empty = draft.parts.is_empty() && draft.calls.is_empty();
        let with_reasoning = with_reasoning
            || profile.earlier_reasoning == EarlierReasoning::Accepted
                && !draft.reasoning.is_empty();
        (!is_empty || draft.role == "tool").then(|| draft.finish(profile, with_reasoning))
    });
    Ok(drafts.collect())
}

/// Puts messages in an order that the provider accepts.
fn arranged(mut drafts: Vec<Draft<'_>>, profile: Profile) -> Vec<Draft<'_>> {
    // Results follow their calls directly.
    for replies in drafts.split_mut(|it| it.role == "assistant").skip(1) {
        replies.sort_by_key(|reply| reply.role != "tool");
    }
    let mut arranged: Vec<Draft<'_>> = Vec::with_capacity(drafts.len());
    for mut draft in drafts {
        let is_merged = profile.fills_template && draft.role != "tool";
        let needs_response = profile.needs_alternating_roles && draft.role == "user";
        match arranged.last_mut() {
            Some(last) if is_merged && last.role == draft.role => {
                last.parts.append(&mut draft.parts);
                last.calls.append(&mut draft.calls);
                last.add_reasoning(&draft.reasoning);
            }
            Some(last) if needs_response && last.role == "tool" => {
                arranged.extend([Draft::new("assistant", vec![Part::text(RESPONSE)]), draft]);
            }
            _ => arranged.push(draft),
        }
    }
    arranged
}

struct Conversation<'a> {
    profile: Profile,
    /// The model is one of Google, which wants the signatures of its calls back.
    takes_signatures: bool,
    drafts: Vec<Draft<'a>>,
    /// The ids of the calls that have a result.
    answered: BTreeSet<&'a str>,
}

impl<'a> Conversation<'a> {
    fn content(&self, parts: &'a [model::Part]) -> Result<Vec<Part<'a>>, TranslationError> {
        let written = parts.iter().map(|part| parts::write(part, self.profile));
        written.filter_map(Result::transpose).collect()
    }

    fn push(&mut self, role: &'static str, parts: Vec<Part<'a>>) {
        if !parts.is_empty() {
            self.drafts.push(Draft::new(role, parts));
        }
    }

    /// Writes instructions. Many templates refuse them after the beginning.
    fn system(&mut self, message: &'a model::Message) -> Result<(), TranslationError> {
        let mut parts = self.content(&message.parts)?;
        let is_later = self.drafts.last().is_some_and(|last| last.role != "system");
        let is_refused = is_later && self.profile.fills_template;
        for part in parts.iter_mut().filter(|_| is_refused) {
            if let Content::Text { text } = &mut part.content {
                *text = model::reminder(text).into();
            }
        }
        self.push(if is_refused { "user" } else { "system" }, parts);
        Ok(())
    }

    /// Writes the results of tools, and then the rest. Results have text only, so their media are
    /// in the rest.
    fn user(&mut self, message: &'a model::Message) -> Result<(), TranslationError> {
        let mut rest = Vec::new();
        for part in &message.parts {
            if let model::Content::ToolResult(result) = &part.content {
                let (media, text) = self.result(result)?;
                let text = text.into_iter().map(|it| it.cached(part.cache));
                // Codex's tools may report several times, but a call has one result here.
                if self.answered.insert(&result.call_id) {
                    self.drafts.push(Draft {
                        role: "tool",
                        parts: text.collect(),
                        call_id: Some(self.profile.call_ids.fit(&result.call_id)),
                        ..Draft::default()
                    })
                } else {
                    rest.extend(text)
                }
                rest.extend(media);
            }
        }
        rest.extend(self.content(&message.parts)?);
        self.push("user", rest);
        Ok(())
    }

    /// Returns the media of a result, and its text.
    fn result(
        &self,
        result: &'a ToolResult,
    ) -> Result<(Vec<Part<'a>>, Vec<Part<'a>>), TranslationError> {
        let content = self.content(&result.content)?;
        let is_media = |part: &Part<'_>| !matches!(part.content, Content::Text { .. });
        let (media, mut text): (Vec<_>, Vec<_>) = content.into_iter().partition(is_media);
        if text.is_empty() && !media.is_empty() {
            text.push(Part::text("The result is in the next message of the user."));
        }
        if text.is_empty() && result.is_error {
            text.push(Part::text("The tool failed."));
        }
        Ok((media, text))
    }

    /// Writes a message of the model.
    fn answer(&mut self, message: &'a model::Message) -> Result<(), TranslationError> {
        let mut draft = Draft {
            role: "assistant",
            ..Draft::default()
        };
        let mut signature: Option<&model::Signature> = None;
        for part in &message.parts {
            let before = signature.take();
            match &part.content {
                model::Content::Reasoning(thought) => {
                    draft.add_reasoning(&thought.text);
                    signature = thought.signature.as_ref();
                }
                model::Content::ToolCall(call) => {
                    self.answered.remove(&*call.id);
                    let thought_signature = before
                        .filter(|it| {
                            self.profile.needs_thought_signature
                                && it.origin == model::SignatureOrigin::Gemini
                        })
                        .map(|it| &*it.data);
                    let before = before.filter(|_| self.takes_signatures);
                    draft.calls.push(Call {
                        id: self.profile.call_ids.fit(&call.id),
                        tool: tool(call, self.profile),
                        extra_content: before.and_then(ExtraContent::new),
                        thought_signature,
                    });
                }
                model::Content::Refusal(refusal) if self.profile.takes_openai_extensions => {
                    let content = Content::Refusal { refusal };
                    draft.parts.push(content.into());
                }
                model::Content::Media(_) => {
                    let reason = "it takes no media that a model made";
                    return Err(TranslationError::unsupported("messages", reason));
                }
                _ => draft.parts.extend(parts::write(part, self.profile)?),
            }
        }
        self.drafts.push(draft);
        Ok(())
    }
}

impl<'a> Draft<'a> {
    /// Separate thoughts stay apart, as guardrails have read them.
    fn add_reasoning(&mut self, text: &str) {
        if !self.reasoning.is_empty() && !text.is_empty() {
            self.reasoning.push_str("\n\n");
        }
        self.reasoning.push_str(text);
    }

    fn new(role: &'static str, parts: Vec<Part<'a>>) -> Self {
        Draft {
            role,
            parts,
            ..Draft::default()
        }
    }

    fn finish(self, profile: Profile, with_reasoning: bool) -> Message<'a> {
        let with_reasoning = with_reasoning && self.role == "assistant";
        Message {
            role: self.role,
            content: match text(self.parts, profile) {
                // Only calls can stand without any content.
                Text::Absent if self.calls.is_empty() => Text::Whole("".into()),
                text => text,
            },
            reasoning_content: with_reasoning.then(|| {
                if self.reasoning.is_empty() {
                    NO_REASONING.to_owned()
                } else {
                    self.reasoning
                }
            }),
            tool_calls: self.calls,
            tool_call_id: self.call_id,
        }
    }
}

/// Returns the parts as one text if possible.
fn text(mut parts: Vec<Part<'_>>, profile: Profile) -> Text<'_> {
    let is_text = parts.iter().all(Part::is_plain_text);
    match parts.len() {
        0 => Text::Absent,
        1 if is_text => match parts.pop().map(|part| part.content) {
            Some(Content::Text { text }) => Text::Whole(text),
            _ => Text::Absent,
        },
        _ if profile.fills_template && is_text => {
            let texts = parts.iter().filter_map(|part| match &part.content {
                Content::Text { text } => Some(text),
                _ => None,
            });
            Text::Whole(model::Text::join(texts, "\n\n"))
        }
        _ => Text::Parts(parts),
    }
}

fn tool(call: &model::ToolCall, profile: Profile) -> Tool<'_> {
    let (name, arguments) = (&*call.name, &*call.arguments);
    if call.is_custom && profile.takes_openai_extensions {
        let input = arguments;
        return Tool::Custom {
            custom: Custom { name, input },
        };
    }
    // Models write broken JSON at times, and servers parse it.
    let parsed: Result<&RawValue, _> = serde_json::from_str(arguments);
    let is_object = parsed.is_ok_and(|value| value.get().starts_with('{'));
    let arguments = match arguments.trim() {
        "" if !call.is_custom => Cow::Borrowed("{}"),
        _ if is_object && !call.is_custom => Cow::Borrowed(arguments),
        _ => Cow::Owned(serde_json::json!({"input": arguments}).to_string()),
    };
    Tool::Function {
        function: Function { name, arguments },
    }
}

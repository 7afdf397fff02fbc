//! Reasoning, for which the protocol has no official fields.
//!
//! Text is in `reasoning_content`, as DeepSeek and vLLM write it. Signatures are in
//! `reasoning_details`, the field of OpenRouter: its clients, which most coding agents include, put
//! the list together from a stream and return it. `thinking_blocks` is only returned by the SDK of
//! LiteLLM, so it is read and never written. The official SDKs return either with a whole message.
//!
//! Gemini's signature of a call is in the call itself, where Google's compatible endpoint has it.

use std::collections::HashSet;

use serde::Serialize;

use crate::conversation::{
    FOREIGN_SIGNATURE, Fields, Items, ReasoningText, Signature, SignatureOrigin, TranslationError,
};

/// Reasoning of a past message.
#[derive(Debug, Default)]
pub(super) struct Thought {
    pub(super) text: ReasoningText,
    /// The id of the call that follows it, if it is known.
    pub(super) call_id: Option<String>,
}

/// Takes the reasoning of a message.
pub(super) fn read(message: &mut Fields<'_>) -> Result<Vec<Thought>, TranslationError> {
    let official: Option<String> = message.take("reasoning_content")?;
    let other: Option<String> = message.take("reasoning")?;
    let text = official.filter(|text| !text.is_empty()).or(other);
    let mut thoughts = details(message)?;
    let blocks = message.objects("thinking_blocks")?;
    let mut known = HashSet::new();
    if !blocks.is_empty() {
        known.extend(thoughts.iter().map(|thought| thought.text.clone()));
    }
    for mut block in blocks {
        block.raw("type");
        let text = self::block(&mut block)?;
        if known.insert(text.clone()) {
            let call_id = None;
            thoughts.push(Thought { text, call_id });
        }
    }
    let is_repeated = thoughts.iter().any(|it| !it.text.text.is_empty());
    if let Some(text) = text.filter(|text| !is_repeated && !text.is_empty()) {
        let signature = None;
        let text = ReasoningText { text, signature };
        let call_id = None;
        thoughts.insert(0, Thought { text, call_id });
    }
    Ok(thoughts)
}

/// Takes `reasoning_details`. Clients may return them in the pieces of the stream; those of one
/// part have the same index.
fn details(message: &mut Fields<'_>) -> Result<Vec<Thought>, TranslationError> {
    let mut thoughts: Vec<Thought> = Vec::new();
    let mut last = None;
    for mut detail in message.objects("reasoning_details")? {
        let index: Option<u64> = detail.take("index")?;
        if index.is_none() || index != last {
            thoughts.push(Thought::default());
        }
        last = index;
        let Some(thought) = thoughts.last_mut() else {
            continue;
        };
        for name in ["text", "summary"] {
            let text: Option<String> = detail.take(name)?;
            thought.text.text.push_str(&text.unwrap_or_default());
        }
        let format: Option<String> = detail.take("format")?;
        let signature = take_signature(&mut detail, format.as_deref())?;
        thought.text.signature = signature.or(thought.text.signature.take());
        thought.call_id = detail.take("id")?.or(thought.call_id.take());
    }
    thoughts.retain(|it| it.text != ReasoningText::default());
    Ok(thoughts)
}

/// Takes `signature` and the `data` of redacted reasoning, which has priority.
fn take_signature(
    fields: &mut Fields<'_>,
    format: Option<&str>,
) -> Result<Option<Signature>, TranslationError> {
    let signed: Option<String> = fields.take("signature")?;
    let redacted: Option<String> = fields.take("data")?;
    let redacted =
        redacted.and_then(|it| signature(&it, SignatureOrigin::RedactedThinking, format));
    Ok(redacted.or_else(|| signature(&signed?, SignatureOrigin::Thinking, format)))
}

/// Reads a signature. `format` is OpenRouter's name of its origin.
fn signature(text: &str, own: SignatureOrigin, format: Option<&str>) -> Option<Signature> {
    let own = match format {
        _ if text.is_empty() => return None,
        _ if text.starts_with(FOREIGN_SIGNATURE) => own,
        Some(format) if format.starts_with("google-gemini") => SignatureOrigin::Gemini,
        Some(format) if !format.starts_with("anthropic") => return None,
        _ => own,
    };
    Some(Signature::from_text(text, own))
}

/// Reads a block of Anthropic's or Mistral's form, whose type was taken.
pub(super) fn block(block: &mut Fields<'_>) -> Result<ReasoningText, TranslationError> {
    let mut read = ReasoningText::default();
    match block.items("thinking")? {
        None => {}
        Some(Items::Text(text)) => read.text = text.into(),
        Some(Items::Objects(pieces)) => {
            for mut piece in pieces {
                let text: Option<String> = piece.take("text")?;
                read.text.push_str(&text.unwrap_or_default());
            }
        }
    }
    block.raw("closed");
    read.signature = take_signature(block, None)?;
    Ok(read)
}

/// Takes Gemini's signature of a call.
pub(super) fn call_signature(call: &mut Fields<'_>) -> Result<Option<Signature>, TranslationError> {
    let Some(mut extra) = call.object("extra_content")? else {
        return Ok(None);
    };
    let Some(mut google) = extra.object("google")? else {
        return Ok(None);
    };
    let text: Option<String> = google.take("thought_signature")?;
    Ok(text.and_then(|text| signature(&text, SignatureOrigin::Gemini, None)))
}

/// An item of `reasoning_details`, or a piece of one.
#[serde_with::skip_serializing_none]
#[derive(Debug, Serialize)]
pub(super) struct Detail {
    #[serde(rename = "type")]
    kind: &'static str,
    /// Official SDKs put pieces together by it.
    index: usize,
    text: Option<String>,
    signature: Option<String>,
    data: Option<String>,
    /// The id of the call that follows directly.
    id: Option<String>,
}

impl Detail {
    /// More text of the part `index`.
    pub(super) fn text(index: usize, text: String) -> Self {
        Detail {
            kind: "reasoning.text",
            index,
            text: Some(text),
            signature: None,
            data: None,
            id: None,
        }
    }

    /// The signature of the part `index`. `has_text`: the part has text, too.
    pub(super) fn signature(index: usize, has_text: bool, signature: &Signature) -> Self {
        let mut detail = Detail::text(index, String::new());
        if has_text {
            detail.signature = Some(signature.to_text(SignatureOrigin::Thinking));
        } else {
            detail.kind = "reasoning.encrypted";
            detail.text = None;
            detail.data = Some(signature.to_text(SignatureOrigin::RedactedThinking));
        }
        detail
    }

    pub(super) fn with_text(mut self, text: String) -> Self {
        self.text = self.text.map(|_| text);
        self
    }

    pub(super) fn before_call(mut self, id: Option<&str>) -> Self {
        self.id = id.map(str::to_owned);
        self
    }
}

/// Stands in for reasoning that is not known. DeepSeek refuses an empty text.
pub(super) const NO_REASONING: &str = " ";

/// Gemini's signature, as Google's compatible endpoint has it in a call.
#[derive(Clone, Debug, Serialize)]
pub(super) struct ExtraContent {
    google: Google,
}

#[derive(Clone, Debug, Serialize)]
struct Google {
    thought_signature: String,
}

impl ExtraContent {
    /// `None` if Gemini did not write the signature.
    pub(super) fn new(signature: &Signature) -> Option<Self> {
        (signature.origin == SignatureOrigin::Gemini).then(|| ExtraContent {
            google: Google {
                thought_signature: signature.data.clone(),
            },
        })
    }
}

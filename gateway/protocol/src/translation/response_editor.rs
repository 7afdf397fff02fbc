//! Changes the events of a translated response to what its client expects.

use super::ResponseTranslation;
use super::citation_filter::CitationFilter;
use super::code_fence::CodeFenceFilter;
use crate::conversation::call_ids::PastCalls;
use crate::conversation::{
    Caller, Content, Signature, SignatureOrigin, StopFilter, StreamEvent, call_ids,
};
use crate::{ApiOperation, gemini};

/// Applies stop sequences, tool names, call ids and signatures to the events of one translated response.
pub(super) struct ResponseEditor {
    pub(super) estimate: Option<policy::Usage>,
    caller: Caller,
    past_calls: PastCalls,
    stop: StopFilter,
    fence: CodeFenceFilter,
    citations: CitationFilter,
    /// True while a Gemini client still needs a signature. Gemini models refuse a history in which a message
    /// has tool calls but no signature.
    needs_signature: bool,
    /// True if unsigned reasoning gets a marker as its signature. The client sends reasoning back, and
    /// providers of its protocol refuse it unsigned. The marker makes Tyr drop it from the next request.
    marks_unsigned: bool,
    /// `Some` while the current part is unsigned reasoning. The flag is true once that part has text.
    unsigned: Option<bool>,
}

impl ResponseEditor {
    pub(super) fn new(translation: &ResponseTranslation) -> Self {
        let (from, to) = (translation.from, translation.to);
        ResponseEditor {
            estimate: translation.estimate,
            caller: translation.caller.clone(),
            past_calls: translation.past_calls.clone(),
            stop: translation.stop.clone(),
            fence: CodeFenceFilter::default(),
            citations: CitationFilter::default(),
            needs_signature: from != to && to == ApiOperation::GenerateContent,
            marks_unsigned: from != to
                && matches!(to, ApiOperation::Messages | ApiOperation::Responses),
            unsigned: None,
        }
    }

    /// Applies stop sequences, tool names, call ids and signatures, and returns the events for the client.
    pub(super) fn edit(&mut self, events: Vec<StreamEvent>) -> Vec<StreamEvent> {
        let mut edited = Vec::with_capacity(events.len());
        for mut event in events {
            if let StreamEvent::Finish { usage, .. } = &mut event {
                *usage = self.estimate.unwrap_or(*usage);
            }
            if let StreamEvent::Begin(content) = &mut event {
                self.caller.restore_name(content);
                if let Content::ToolCall(call) = content {
                    call_ids::replace_repeated(call, &self.past_calls, &self.caller.request_id);
                    if std::mem::take(&mut self.needs_signature) {
                        let reasoning = Content::Reasoning(Default::default());
                        self.stop.push(StreamEvent::Begin(reasoning), &mut edited);
                        self.stop.push(
                            StreamEvent::Sign(gemini::placeholder_signature()),
                            &mut edited,
                        );
                    }
                }
            }
            // Any signature in the response makes the placeholder signature unnecessary.
            self.needs_signature &= !matches!(event, StreamEvent::Sign(_));
            if self.ends_unsigned_reasoning(&event) && self.marks_unsigned {
                let mark = Signature {
                    origin: SignatureOrigin::Unsigned,
                    data: String::new(),
                };
                self.stop.push(StreamEvent::Sign(mark), &mut edited);
            }
            self.stop.push(event, &mut edited);
        }
        self.citations.filter(if self.caller.wants_json {
            self.fence.filter(edited)
        } else {
            edited
        })
    }

    /// Returns true if appended text needs no editing, and then counts it for the offsets of citations.
    /// Otherwise the caller must pass the text to `edit`.
    pub(super) fn passes_unchanged(&mut self, text: &str) -> bool {
        let is_unfiltered = self.stop.is_empty() && !self.caller.wants_json;
        if is_unfiltered {
            self.unsigned = self.unsigned.map(|has_text| has_text || !text.is_empty());
            self.citations.count_text(text);
        }
        is_unfiltered
    }

    fn ends_unsigned_reasoning(&mut self, event: &StreamEvent) -> bool {
        let before = self.unsigned;
        self.unsigned = match event {
            StreamEvent::Begin(Content::Reasoning(_)) => Some(false),
            StreamEvent::Append(text) => before.map(|has_text| has_text || !text.is_empty()),
            StreamEvent::Cite(_) => before,
            _ => None,
        };
        before == Some(true) && matches!(event, StreamEvent::Begin(_) | StreamEvent::Finish { .. })
    }
}

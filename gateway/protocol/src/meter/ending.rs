//! Decides whether a response has ended as its protocol requires.
//!
//! A status of 200 proves nothing: providers and their proxies report failures in events, in finish reasons,
//! or not at all. Only this module distinguishes a broken response from a complete one, translated or not.
//!
//! An error takes precedence over a finish reason, and a finish reason over the closing event. A chat stream
//! with 3 text chunks is `Open`. With `[DONE]` it is `Unexplained`, and with `finish_reason: stop` it is
//! `Complete`.

use super::Meter;
use crate::ApiOperation;
use crate::json_view::Json;
use crate::vendor::FinishClass;

/// Whether and how a response has ended, judged only by its content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending<'a> {
    /// The response has not ended yet.
    Open,
    /// The response has a finish reason, or is a valid and complete JSON document.
    Complete,
    /// The stream has output and its closing event, but no finish reason. Some servers never send a reason,
    /// and others add the closing event to a stream that broke off.
    Unexplained,
    /// The response contains an error. The variant has the error's JSON.
    Error(&'a [u8]),
    /// The provider has given up generating, with this finish reason.
    Stopped(&'a str),
    /// This finish reason says that the model's output could not be parsed.
    BadOutput(&'a str),
    /// The stream has ended in the middle of a tool call, without a finish reason.
    UnfinishedCall,
    /// The body is not a valid response in the endpoint's protocol.
    Invalid,
}

impl Meter {
    /// Reads a document that has arrived completely.
    pub fn on_document(&mut self, document: &[u8]) {
        self.on_chunk(document);
        // Without a finish reason, parse the tool calls to see if their arguments are complete. The scanner
        // does not keep arguments, and this case is rare.
        if self.endpoint == ApiOperation::ChatCompletions && self.finish_reason().is_none() {
            for choice in Json(document).at("choices").items() {
                for call in choice.at("message").at("tool_calls").items() {
                    self.tally.function(call.at("function"));
                }
            }
            self.tally.finish &= !self.is_in_arguments();
        }
    }

    pub fn ending(&self) -> Ending<'_> {
        let tally = &self.tally;
        let reason = self.finish_reason().unwrap_or_default();
        match tally.finish_class {
            _ if tally.error => Ending::Error(&tally.error_data),
            // In a realtime session, the user cancels a response by speaking.
            Some(FinishClass::Failure) if self.endpoint != ApiOperation::Realtime => {
                Ending::Stopped(reason)
            }
            Some(FinishClass::BadOutput) => Ending::BadOutput(reason),
            _ if tally.is_invalid => Ending::Invalid,
            _ if tally.finish => Ending::Complete,
            _ if !tally.terminal => Ending::Open,
            _ if tally.call.is_some_and(|call| !call.is_complete) => Ending::UnfinishedCall,
            _ if self.output_seen() || self.reported().is_some() => Ending::Unexplained,
            _ => Ending::Invalid,
        }
    }

    pub fn finish_class(&self) -> Option<FinishClass> {
        self.tally.finish_class
    }

    /// Returns true if the stream has delivered everything, except perhaps a closing event such as `[DONE]`.
    pub fn has_all(&self) -> bool {
        // Some servers send a finish reason between the pieces of a tool call.
        let may_go_on = self.is_in_arguments() && self.finish_class() != Some(FinishClass::Length);
        self.saw_terminal() || self.saw_finish() && self.reported().is_some() && !may_go_on
    }

    /// Returns true if a response has failed without stating its error. Azure sends that in the next event.
    pub fn awaits_reason(&self) -> bool {
        self.tally.awaits_reason
    }

    fn is_in_arguments(&self) -> bool {
        let call = self.tally.call;
        call.is_some_and(|call| call.has_begun && !call.is_complete)
    }

    /// Returns true if the closing event must be withheld, because it would make a broken response look
    /// complete to the client.
    pub(super) fn has_false_end(&self) -> bool {
        use ApiOperation::{ChatCompletions, Completions, Messages};
        matches!(self.endpoint, ChatCompletions | Completions | Messages)
            && matches!(
                self.ending(),
                Ending::Stopped(_) | Ending::UnfinishedCall | Ending::Invalid
            )
    }
}

//! Says whether a response has ended as its protocol requires.
//!
//! A status of 200 proves nothing: providers and the proxies before them report failures in events,
//! in finish reasons, or not at all. This is the only place that tells such a response from a
//! complete one, whether it is translated or not.

use super::Meter;
use crate::ApiOperation;
use crate::json_view::Json;
use crate::vendor::FinishClass;

/// How far a response has come, by its own content.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending<'a> {
    /// More must follow.
    Open,
    /// The model has said why it stopped, or a valid document is whole.
    Complete,
    /// The stream has its last event and output, but no finish reason. Some servers never send one,
    /// and others add the last event to a stream that broke off.
    Unexplained,
    /// It has an error, with this JSON.
    Error(&'a [u8]),
    /// This finish reason says that the provider has given up.
    Stopped(&'a str),
    /// This finish reason says that the model's output could not be parsed.
    BadOutput(&'a str),
    /// It has ended in the middle of a tool call, without a finish reason.
    UnfinishedCall,
    /// It is not a response of its protocol.
    Invalid,
}

impl Meter {
    /// Reads a document that has arrived completely.
    pub fn on_document(&mut self, document: &[u8]) {
        self.on_chunk(document);
        // The scanner keeps no arguments, and few responses lack a finish reason.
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

    /// Returns true if a stream lacks nothing but perhaps its closing event, such as `[DONE]`.
    pub fn has_all(&self) -> bool {
        // Some servers send a finish reason between the pieces of a call.
        let may_go_on = self.is_in_arguments() && self.finish_class() != Some(FinishClass::Length);
        self.saw_terminal() || self.saw_finish() && self.reported().is_some() && !may_go_on
    }

    /// Returns true if a response has failed without a reason. Azure sends that in the next event.
    pub fn awaits_reason(&self) -> bool {
        self.tally.awaits_reason
    }

    fn is_in_arguments(&self) -> bool {
        let call = self.tally.call;
        call.is_some_and(|call| call.has_begun && !call.is_complete)
    }

    /// Returns true if the closing event would tell a client that a broken response is complete.
    pub(super) fn has_false_end(&self) -> bool {
        use ApiOperation::{ChatCompletions, Completions, Messages};
        matches!(self.endpoint, ChatCompletions | Completions | Messages)
            && matches!(
                self.ending(),
                Ending::Stopped(_) | Ending::UnfinishedCall | Ending::Invalid
            )
    }
}

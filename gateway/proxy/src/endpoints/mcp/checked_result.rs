//! Runs the guardrails on each kind of result. `rmcp` can serialize only the variants of its responses.

use gateway_content::checker::Direction;
use rmcp::ErrorData;
use rmcp::model::{CallToolResponse, CompleteResult, GetPromptResponse, ReadResourceResponse};

use super::server_call::ServerCall;

pub(super) trait CheckedResult: Sized {
    async fn checked(self, call: &mut ServerCall) -> Result<Self, ErrorData>;
}

impl CheckedResult for CompleteResult {
    async fn checked(self, call: &mut ServerCall) -> Result<Self, ErrorData> {
        call.check(Direction::Response, self).await
    }
}

macro_rules! responses {
    ($($response:ty),*) => {$(
        impl CheckedResult for $response {
            async fn checked(self, call: &mut ServerCall) -> Result<Self, ErrorData> {
                let direction = Direction::Response;
                match self {
                    Self::Complete(it) => call.check(direction, it).await.map(Self::Complete),
                    Self::InputRequired(it) => call.check(direction, it).await.map(Self::InputRequired),
                    _ => Err(ErrorData::internal_error("guardrails cannot check this result", None)),
                }
            }
        }
    )*};
}

responses!(CallToolResponse, GetPromptResponse, ReadResourceResponse);

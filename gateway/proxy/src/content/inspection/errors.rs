//! Guardrails on the error of a provider, which may quote the prompt or the model's output.

use gateway_content::body::Format;
use gateway_content::checker::Direction;

use crate::provider::provider_error::ProviderError;
use crate::state::context::RequestContext;

/// A blocked error loses its text but keeps its status, so that the client knows whether to retry.
pub(crate) async fn check(ctx: &RequestContext, error: &mut ProviderError) {
    let (Some(guardrails), Some(body)) = (&ctx.guardrails, error.visible_body()) else {
        return;
    };
    match Box::pin(guardrails.check(Direction::Response, &Format::Document, body)).await {
        Ok(checked) => {
            guardrails.observe(Direction::Response, &Format::Document, &checked);
            error.replace_body(checked);
        }
        Err(refusal) => error.withhold_body(refusal.message),
    }
}

//! `POST /api/explain`: what would happen to a request.
//!
//! The functions that decide about real requests decide here too, with the
//! current configuration and counts. Nothing is sent, reserved or counted.

use axum::body::Bytes;
use axum::extract::State;
use axum::{Extension, Json};
use gateway_proxy::explanation::{ExplainRequest, ExplainResponse};

use crate::AdminContext;
use crate::entities::{parse, problem};
use crate::response::ApiError;
use crate::scope::AccessScope;

pub(crate) async fn run(
    State(shared): State<AdminContext>,
    Extension(scope): Extension<AccessScope>,
    body: Bytes,
) -> Result<Json<ExplainResponse>, ApiError> {
    let mut question: ExplainRequest = parse(&body)?;
    if let Some(user) = &question.user {
        let name = gateway_config::users::parse_user_name(user);
        let name = name.map_err(|wrong| problem("/user", &wrong.to_string()))?;
        question.user = Some(name.as_ref().to_owned());
    }
    let live = shared.state.live.load_full();
    if !scope.has_key_named(&live.policy, &question.key) {
        return Err(ApiError::forbidden(
            "the key must belong to one of your teams or customers",
        ));
    }
    let now = shared.state.clock.now();
    gateway_proxy::explain(&live, &shared.state.predictor, &question, now)
        .map(Json)
        .map_err(|message| problem("/endpoint", &message))
}

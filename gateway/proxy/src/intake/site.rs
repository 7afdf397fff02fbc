//! What an edge site refuses when it has been offline for too long, or cannot apply its bundle.

use cluster::site::SiteMode;
use gateway_config::live::LiveConfig;
use gateway_protocol::ErrorReason;
use policy::Choice;

use crate::intake::route::RequestTarget;
use crate::reply::error_reply::ErrorReply;
use crate::state::context::CallContext;
use crate::state::services::Services;

fn mode(services: &Services) -> SiteMode {
    services
        .site
        .as_ref()
        .map_or(SiteMode::Everything, |site| site.mode(services.clock.now()))
}

fn refusal(mode: SiteMode) -> ErrorReply {
    let message = match mode {
        SiteMode::Unregistered => {
            "this site has not reached its hub yet, or the hub does not accept its token"
        }
        SiteMode::LocalModels => {
            "this site has been offline for longer than its `offline_for`, and serves only free local models"
        }
        _ => "this site has been offline for longer than its `offline_for`",
    };
    ErrorReply {
        should_retry: Some(false),
        ..ErrorReply::new(ErrorReason::NotReady, message)
    }
}

pub(crate) fn check_target(
    services: &Services,
    live: &LiveConfig,
    target: &RequestTarget,
) -> Result<(), ErrorReply> {
    if live.lacks_global_restriction() {
        let message = "this site cannot apply a global limit or guardrail of its hub";
        return Err(ErrorReply::new(ErrorReason::NotReady, message));
    }
    match mode(services) {
        SiteMode::Everything => Ok(()),
        SiteMode::LocalModels
            if !matches!(target, RequestTarget::Object(_) | RequestTarget::Mcp(_)) =>
        {
            Ok(())
        }
        mode => Err(refusal(mode)),
    }
}

/// Removes the choices that the site may no longer use.
pub(crate) fn keep_usable(call: &CallContext, choices: &mut Vec<Choice>) -> Result<(), ErrorReply> {
    let mode = mode(&call.services);
    if mode == SiteMode::Everything {
        return Ok(());
    }
    choices.retain(|choice| {
        let model = call.live.policy.model(choice.model);
        mode == SiteMode::LocalModels
            && model.price.is_free()
            && call.live.is_local_provider(model.provider)
    });
    if choices.is_empty() {
        Err(refusal(mode))
    } else {
        Ok(())
    }
}

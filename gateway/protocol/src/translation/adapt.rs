//! Fits a translated request to what the provider's endpoint and model accept.

use std::collections::BTreeSet;

use crate::anthropic::messages;
use crate::conversation::{
    Content, NameRule, Notes, Request, SignatureOrigin, StopFilter, Target, call_ids,
    normalize_turns, schema,
};
use crate::{ApiOperation, bedrock, gemini, openai};

/// Changes what clients of other protocols send, but the provider's `endpoint` refuses or bills more for.
pub fn adapt_request(
    endpoint: ApiOperation,
    request: &mut Request,
    target: Target<'_>,
    notes: &mut Notes,
) {
    for part in request.messages.iter_mut().flat_map(|it| &mut it.parts) {
        part.correct_image_type();
        if let Content::Reasoning(it) = &mut part.content {
            it.signature
                .take_if(|it| it.origin == SignatureOrigin::Unsigned);
        }
    }
    // Providers refuse two tools of one name.
    let mut names = BTreeSet::new();
    request.tools.retain(|tool| names.insert(tool.name.clone()));
    schema::repair_tools(request);
    let takes_any_id = matches!(
        endpoint,
        ApiOperation::ChatCompletions | ApiOperation::Converse
    );
    if takes_any_id && target.profile.needs_numbered_calls {
        call_ids::number(request)
    } else {
        call_ids::make_unique(request)
    }
    match endpoint {
        ApiOperation::ChatCompletions => {
            openai::adapt_schemas(request, target.profile, notes);
            openai::relax_schemas(request, notes);
            gemini::sign_foreign_calls(request, target.base_model);
        }
        ApiOperation::Responses => {
            openai::prompt_for_other_schemas(request, notes);
            openai::adapt_schemas(request, target.profile, notes);
            openai::relax_schemas(request, notes);
        }
        ApiOperation::Messages => normalize_turns(request),
        ApiOperation::Converse => {
            normalize_turns(request);
            bedrock::remove_lookaround(request, target, notes);
            bedrock::place_cache_points(request, target, notes);
        }
        ApiOperation::GenerateContent => gemini::fold_instructions(request, target.base_model),
        _ => {}
    }
}

/// Returns false if the provider's `endpoint` can answer a request only in one piece.
pub fn can_stream(endpoint: ApiOperation, request: &Request, target: Target<'_>) -> bool {
    endpoint != ApiOperation::Converse || request.tools.is_empty() || target.profile.streams_tools
}

/// Takes the stop sequences out of a request that the provider's `endpoint` would refuse.
pub fn take_stop_sequences(
    endpoint: ApiOperation,
    request: &mut Request,
    target: Target<'_>,
) -> StopFilter {
    let most = match endpoint {
        ApiOperation::Responses => 0,
        ApiOperation::ChatCompletions
            if !target.profile.takes_stop || !openai::takes_stop_sequences(target.base_model) =>
        {
            0
        }
        ApiOperation::ChatCompletions => 4,
        ApiOperation::GenerateContent => 5,
        _ => usize::MAX,
    };
    StopFilter::take_from(&mut request.stop, most, |sequence| match endpoint {
        ApiOperation::Messages => messages::stops_at(sequence),
        ApiOperation::Converse => bedrock::stops_at(target, sequence),
        _ => true,
    })
}

/// The names of tools that a provider's `endpoint` accepts.
pub fn tool_name_rule(endpoint: ApiOperation) -> NameRule {
    NameRule {
        max: match endpoint {
            ApiOperation::Messages => 128,
            _ => 64,
        },
        needs_letter_first: endpoint == ApiOperation::GenerateContent,
    }
}

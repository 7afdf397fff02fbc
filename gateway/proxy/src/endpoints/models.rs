//! `GET /v1/models`: the models that the caller's key may use.

use bytes::Bytes;
use gateway_protocol::ClientProtocol;
use policy::{Snapshot, Timestamp, VirtualKey, VisibleModel};

use crate::reply::error_reply::{ErrorReason, ErrorReply, truncated_name};

/// Largest page that can be asked for; the same as Anthropic's.
const PAGE_MAX: usize = 1000;

/// The list, or the page of it that `query` asks for.
pub(crate) fn list(
    snapshot: &Snapshot,
    key: &VirtualKey,
    protocol: ClientProtocol,
    now: Timestamp,
    query: &str,
) -> Bytes {
    let models = policy::visible_models(snapshot, key);
    let unasked = if protocol.pages_models() {
        PAGE_MAX
    } else {
        usize::MAX
    };
    let ModelPage { shown, more } = page(&models, query, unasked);
    Bytes::from(protocol.model_list(shown, more, now).to_string())
}

/// Returns one model, or 404 if it does not exist or the key may not use it.
/// Both look the same, so that a key does not reveal other models.
pub(crate) fn one(
    snapshot: &Snapshot,
    key: &VirtualKey,
    protocol: ClientProtocol,
    now: Timestamp,
    id: &str,
) -> Result<Bytes, ErrorReply> {
    let models = policy::visible_models(snapshot, key);
    // Both `provider/name` and the bare name are accepted.
    let bare = id.split_once('/').map(|(_, name)| name);
    let found = models.iter().find(|model| model.name == id).or_else(|| {
        let provider = id.split_once('/')?.0;
        let name = bare?;
        let serves = |model: &&VisibleModel| {
            model.name == name && model.owned_by.split(',').any(|owner| owner == provider)
        };
        models.iter().find(serves)
    });
    match found {
        Some(model) => Ok(Bytes::from(protocol.model(model, now).to_string())),
        None => {
            let shown = truncated_name(id);
            let message = format!("the model '{shown}' does not exist");
            Err(ErrorReply::new(ErrorReason::ModelNotFound, message).param(Some("model")))
        }
    }
}

/// One page of `models`, which are in the order of their names.
struct ModelPage<'a> {
    shown: &'a [VisibleModel],
    /// There are more in the direction in which the caller pages.
    more: bool,
}

/// Reads `limit` and the cursors of all protocols: `after` and `before`, with `_id` in Anthropic's, and
/// `pageSize` and `pageToken` in Google's. A cursor is a position in the sort order, so it stays valid after
/// its model is removed. `unasked` is the page size without a `limit`.
fn page<'a>(models: &'a [VisibleModel], query: &str, unasked: usize) -> ModelPage<'a> {
    let parameter = |names: [&str; 3]| {
        let mut pairs = form_urlencoded::parse(query.as_bytes());
        let found = pairs.find(|(name, value)| names.contains(&&**name) && !value.is_empty());
        found.map(|(_, value)| value)
    };
    let limit =
        parameter(["limit", "pageSize", "page_size"]).and_then(|limit| limit.parse::<usize>().ok());
    let limit = limit.map_or(unasked, |limit| limit.clamp(1, PAGE_MAX));
    let after = parameter(["after", "after_id", "pageToken"]);
    let before = parameter(["before", "before_id", ""]);
    let start = after.as_deref().map_or(0, |after| {
        models.partition_point(|model| model.name.as_str() <= after)
    });
    let end = before.as_deref().map_or(models.len(), |before| {
        models.partition_point(|model| model.name.as_str() < before)
    });
    let between = &models[start.min(end)..end];
    let shown = match before {
        Some(_) => &between[between.len().saturating_sub(limit)..],
        None => &between[..between.len().min(limit)],
    };
    ModelPage {
        shown,
        more: shown.len() < between.len(),
    }
}

#[cfg(test)]
mod tests {
    use policy::{Capabilities, Capability};
    use serde_json::json;

    use super::*;

    fn unknown(name: &str) -> VisibleModel {
        VisibleModel {
            name: name.to_owned(),
            owned_by: "p".into(),
            max_input_tokens: None,
            max_output_tokens: None,
            capabilities: Capabilities::default(),
            retires: None,
        }
    }

    #[test]
    fn limits_and_capabilities_have_known_names() {
        let model = VisibleModel {
            max_input_tokens: Some(200_000),
            max_output_tokens: Some(64_000),
            capabilities: Capabilities::default()
                .with(Capability::Vision, true)
                .with(Capability::Tools, true)
                .with(Capability::Reasoning, false),
            ..unknown("m")
        };
        let now = Timestamp(0);
        let shown = ClientProtocol::OpenAi.model(&model, now);
        let expected = r#"{"architecture":{"input_modalities":["text","image"]},"context_length":200000,"created":0,"id":"m","object":"model","owned_by":"p","shutdown_date":null,"supported_parameters":["tools","tool_choice"],"top_provider":{"max_completion_tokens":64000}}"#;
        assert_eq!(shown.to_string(), expected);
        let shown = ClientProtocol::Anthropic.model(&model, now);
        assert_eq!(shown["max_input_tokens"], 200_000);
        assert_eq!(shown["max_tokens"], 64_000);
        let expected =
            json!({"image_input": {"supported": true}, "thinking": {"supported": false}});
        assert_eq!(shown["capabilities"], expected);
        let shown = ClientProtocol::OpenAi.model(&unknown("m"), now);
        assert_eq!(shown["context_length"], json!(null));
        let shown = ClientProtocol::Anthropic.model(&unknown("m"), now);
        assert_eq!(shown["capabilities"], json!(null));
    }

    #[test]
    fn a_model_is_retired_from_its_last_day_on() {
        // 2027-01-13T23:59:59Z and a second later.
        let eve = Timestamp(1_799_884_799_000);
        for (retires, now, lifecycle) in [
            (None, eve, "active"),
            (Some("2027-01-14"), eve, "deprecated"),
            (Some("2027-01-14"), Timestamp(eve.0 + 1_000), "retired"),
            (Some("2026-07-23"), eve, "retired"),
        ] {
            let model = VisibleModel {
                retires: retires.map(Into::into),
                ..unknown("m")
            };
            let shown = ClientProtocol::Anthropic.model(&model, now);
            let day = retires.map(|day| format!("{day}T00:00:00Z"));
            assert_eq!(shown["lifecycle"], lifecycle, "{retires:?}");
            assert_eq!(shown["retires_at"], json!(day));
            let shown = ClientProtocol::OpenAi.model(&model, now);
            assert_eq!(shown["shutdown_date"], json!(retires));
        }
    }

    #[test]
    fn pages_go_both_ways_and_end() {
        let models = ["a", "b/1", "c", "d", "e"].map(unknown);
        for (query, names, more) in [
            ("", "a b/1 c d e", false),
            ("limit=2", "a b/1", true),
            ("limit=2&after_id=b%2F1", "c d", true),
            ("limit=2&after=d", "e", false),
            ("limit=2&before_id=e", "c d", true),
            ("limit=2&before_id=c", "a b/1", false),
            ("before_id=a", "", false),
            ("after_id=e", "", false),
            ("after=a&before=d&limit=1", "c", true),
            // Gone since the page before.
            ("limit=1&after_id=bb", "c", true),
            ("limit=1&before_id=bb", "b/1", true),
            ("limit=0&after_id=", "a", true),
            ("limit=many", "a b/1 c d e", false),
        ] {
            let page = page(&models, query, 9);
            let shown: Vec<_> = page.shown.iter().map(|model| &*model.name).collect();
            assert_eq!(
                (shown.join(" ").as_str(), page.more),
                (names, more),
                "{query}"
            );
        }
    }
}

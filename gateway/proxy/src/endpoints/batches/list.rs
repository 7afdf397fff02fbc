//! `GET /v1/files`, `/v1/batches` and `/v1/messages/batches`: the caller's own objects.
//!
//! A provider would list the objects of all virtual keys, so the list comes from the store. For batches
//! that the store shows as running, the current state is fetched from the provider.

use bytes::Bytes;
use cluster_store::{ObjectQuery, StoredObject};
use futures_util::future::join_all;
use gateway_protocol::json_view::Json;
use http::Method;
use pingora_core::protocols::http::ServerSession;
use policy::Timestamp;
use serde_json::json;
use serde_json::value::RawValue;

use super::exchange::exchange;
use super::files::{StoredFile, expiry};
use super::read::shown_batch;
use crate::endpoints::objects::{self, ClientHead, ObjectAccount};
use crate::intake::auth::CallerIdentity;
use crate::intake::route::{ObjectEffect, ObjectKind, ObjectRequest};
use crate::reply::error_reply::ErrorReply;
use crate::reply::response;
use crate::routing::rule_input;
use crate::state::context::RequestContext;
use crate::state::request_error::{RequestError, until_disconnect};

/// The default number of batches in a page. `PAGE_MAX` bounds `limit`.
const PAGE: usize = 20;
const PAGE_MAX: usize = 100;

/// Maximum number of files in a page. OpenAI allows 10,000.
const FILES_MAX: usize = 1_000;

/// The maximum number of store reads for one page. A filter that matches few files needs several.
const READS_MAX: usize = 20;

/// The maximum number of batches whose state is fetched from providers concurrently.
const CONCURRENT_FETCHES_MAX: usize = 8;

/// The paging parameters of a list request.
#[derive(Debug, PartialEq, Eq)]
struct Page {
    limit: usize,
    /// The cursor: reading starts after the object with this id.
    after: Option<String>,
    oldest_first: bool,
    /// True if the client requests the page before the cursor. It is read backwards, and then reversed.
    is_reversed: bool,
    purpose: Option<String>,
}

impl Page {
    fn read(kind: ObjectKind, parameters: &[(String, String)]) -> Self {
        let named = |names: [&str; 2]| {
            let mut found = parameters.iter();
            let found = found.find(|(name, value)| names.contains(&&**name) && !value.is_empty());
            found.map(|(_, value)| value.clone())
        };
        let (default, most) = match kind {
            ObjectKind::File => (FILES_MAX, FILES_MAX),
            _ => (PAGE, PAGE_MAX),
        };
        let limit = named(["limit", ""]).and_then(|limit| limit.parse::<usize>().ok());
        let before = named(["before", "before_id"]);
        let ascending = named(["order", ""]).as_deref() == Some("asc");
        Page {
            limit: limit.map_or(default, |limit| limit.clamp(1, most)),
            is_reversed: before.is_some(),
            oldest_first: ascending != before.is_some(),
            after: before.or_else(|| named(["after", "after_id"])),
            purpose: named(["purpose", ""]).filter(|_| kind == ObjectKind::File),
        }
    }
}

pub(super) async fn serve(
    session: &mut ServerSession,
    ctx: &mut RequestContext,
    request: &ObjectRequest,
    caller: &CallerIdentity,
) -> Result<(), RequestError> {
    let client = ClientHead::of(session);
    let params = rule_input::params(client.query.as_deref().unwrap_or_default());
    let page = Page::read(request.kind, &params);
    let (found, has_more) = read(ctx, caller.owner(), request.kind, &page).await?;
    let mut data = Vec::with_capacity(found.len());
    for objects in found.chunks(CONCURRENT_FETCHES_MAX) {
        let objects = objects.iter();
        let shown = objects.map(|object| shown(ctx, &client, request.kind, caller, object));
        data.extend(until_disconnect(session, join_all(shown)).await?);
    }
    let id = |object: Option<&StoredObject>| object.map(|object| object.id.clone());
    let mut list = json!({
        "data": data.into_iter().flatten().collect::<Vec<_>>(),
        "has_more": has_more,
        "first_id": id(found.first()),
        "last_id": id(found.last()),
    });
    if request.kind != ObjectKind::MessageBatch {
        list["object"] = json!("list");
    }
    response::send_json(session, ctx, list.to_string().into()).await
}

/// Reads a page from the store. The flag is true if more objects follow.
async fn read(
    ctx: &RequestContext,
    owner: &str,
    kind: ObjectKind,
    page: &Page,
) -> Result<(Vec<StoredObject>, bool), ErrorReply> {
    let mut found = Vec::new();
    let mut after = page.after.clone();
    let mut has_more = true;
    for _ in 0..READS_MAX {
        let owner = owner.to_owned();
        let after_id = after.clone();
        let oldest_first = page.oldest_first;
        // Read one extra object to learn whether another page follows.
        let limit = page.limit + 1;
        let reading = ctx.services.objects.read(move |stored| {
            stored.list(ObjectQuery {
                owner: &owner,
                kind: kind.as_str(),
                after: after_id.as_deref(),
                limit: u32::try_from(limit).unwrap_or(u32::MAX),
                oldest_first,
            })
        });
        let read = reading.await.map_err(objects::store_error)?;
        let is_last = read.len() < limit;
        after = read.last().map(|object| object.id.clone());
        let is_shown = |object: &StoredObject| {
            kind != ObjectKind::File || is_file_shown(object, page, ctx.started_at)
        };
        found.extend(read.into_iter().filter(is_shown));
        if is_last || found.len() > page.limit {
            has_more = found.len() > page.limit;
            break;
        }
    }
    found.truncate(page.limit);
    if page.is_reversed {
        found.reverse();
    }
    Ok((found, has_more))
}

/// Returns true if a file has the requested purpose and has not expired.
fn is_file_shown(object: &StoredObject, page: &Page, now: Timestamp) -> bool {
    StoredFile::read(object).is_some_and(|stored| {
        let description = stored.file.get().as_bytes();
        let purpose = Json(description).at("purpose").word();
        page.purpose.as_ref().is_none_or(|it| it == purpose)
            && expiry(description).is_none_or(|at| now < at)
    })
}

/// Returns an object as the provider describes it.
async fn shown(
    ctx: &RequestContext,
    client: &ClientHead,
    kind: ObjectKind,
    caller: &CallerIdentity,
    object: &StoredObject,
) -> Option<Box<RawValue>> {
    if kind == ObjectKind::File {
        return StoredFile::read(object).map(|file| file.file);
    }
    let latest = match object.job {
        Some(_) => latest(ctx, client, kind, caller, object).await,
        None => None,
    };
    let shown = latest.or_else(|| object.body.clone().map(Bytes::from))?;
    serde_json::from_slice(&shown_batch(kind, &shown)).ok()
}

async fn latest(
    ctx: &RequestContext,
    client: &ClientHead,
    kind: ObjectKind,
    caller: &CallerIdentity,
    object: &StoredObject,
) -> Option<Bytes> {
    let account = ObjectAccount::of(&ctx.live, &caller.key, object).ok()?;
    let request = ObjectRequest {
        kind,
        id: Some(object.id.as_str().into()),
        effect: ObjectEffect::Read,
        path: format!("{}/{}", kind.collection(), object.id).into(),
    };
    let client = ClientHead {
        method: Method::GET,
        headers: client.headers.clone(),
        query: None,
    };
    let sent = exchange(ctx, &account.targets, &client, &request, Bytes::new()).await;
    let response = sent.ok()?.response;
    response.status().is_success().then(|| response.into_body())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pages_go_both_ways() {
        let read = |kind, parameters: &[(&str, &str)]| {
            let owned = parameters.iter();
            let owned: Vec<_> = owned
                .map(|(name, value)| (name.to_string(), value.to_string()))
                .collect();
            Page::read(kind, &owned)
        };
        let page = |kind, parameters: &[(&str, &str)]| {
            let page = read(kind, parameters);
            (page.limit, page.after, page.oldest_first, page.is_reversed)
        };
        let batch = ObjectKind::MessageBatch;
        let a = || Some("a".to_owned());
        for (parameters, expected) in [
            (&[][..], (20, None, false, false)),
            (&[("limit", "0"), ("after", "a")], (1, a(), false, false)),
            (
                &[("limit", "999"), ("after_id", "a")],
                (100, a(), false, false),
            ),
            (&[("before_id", "a")], (20, a(), true, true)),
            (&[("order", "asc"), ("after", "")], (20, None, true, false)),
        ] {
            assert_eq!(page(batch, parameters), expected, "{parameters:?}");
        }
        assert_eq!(page(ObjectKind::File, &[]).0, 1_000);
        let purpose = [("purpose", "batch")];
        assert_eq!(read(batch, &purpose).purpose, None);
        let file = read(ObjectKind::File, &purpose);
        assert_eq!(file.purpose.as_deref(), Some("batch"));
    }
}

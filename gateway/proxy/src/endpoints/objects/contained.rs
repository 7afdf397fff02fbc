//! Keeps a request from naming an item, a container or a vector store of another owner.

use gateway_protocol::request::{Reference, ReferenceKind};

use super::store_error;
use crate::endpoints::object_directory::FoundObject;
use crate::reply::error_reply::{ErrorReason, ErrorReply, truncated_name};
use crate::settlement::object_owners::{is_shared, owner};
use crate::state::context::RequestContext;

/// Fails if a stored object in `named` has another owner. Unknown ones pass: they may predate Tyr's records.
pub(super) async fn check(ctx: &RequestContext, named: &[Reference]) -> Result<(), ErrorReply> {
    let caller = ctx.caller()?;
    for of_kind in named.chunk_by(|one, other| one.kind == other.kind) {
        let kind = of_kind[0].kind;
        let owned = of_kind.iter().filter(|it| !is_shared(&ctx.live, it));
        let ids = Vec::from_iter(owned.map(|it| &*it.id));
        let found = ctx
            .services
            .objects
            .find_now(&owner(caller, kind), &ids)
            .await;
        let mut found = ids.iter().zip(found.map_err(store_error)?);
        if let Some((id, _)) = found.find(|(_, found)| *found == FoundObject::Foreign) {
            let id = truncated_name(id);
            let message = match kind {
                ReferenceKind::VectorStore => format!(
                    "no vector store with the id '{id}' was found for this team; an operator can \
                     list one that several teams use in the provider's `shared_vector_stores`"
                ),
                _ => format!("no {} with the id '{id}' was found", kind.as_str()),
            };
            return Err(ErrorReply::new(ErrorReason::NotFound, message));
        }
    }
    Ok(())
}

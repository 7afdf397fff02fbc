//! A write that keeps a stored secret must also keep the server that receives it.

use serde_json::Value;

use super::PointerProblem;
use gateway_config::encryption::{MASK, key_ids, restore_masked};
use gateway_config::index::EntityKind;

/// Refuses a write that keeps a stored credential but changes the address or the trusted CA. The caller
/// could otherwise receive, at their own server, a credential that they do not know.
///
/// `body` has its defaults, and still has `***` for the secrets that it keeps.
pub(super) fn credential_redirect(
    kind: EntityKind,
    stored: Option<&Value>,
    body: &Value,
) -> Option<PointerProblem> {
    // Refuse ciphertext, because a value copied from the database would be decrypted for any address.
    if !key_ids(kind.store_word(), body).is_empty() {
        let message = "has an encrypted value: give the secret itself, or `***`";
        return Some(PointerProblem::new("", message));
    }
    let moved = changed_destination(kind, stored?, body)?;
    // Restoring against an empty body fails for every `***`, which yields the secrets that the write
    // keeps.
    let kept = restore_masked(kind.store_word(), &mut body.clone(), &Value::Null).err()?;
    Some(PointerProblem::new(
        kept.into_iter().next()?.pointer,
        format!(
            "is required because {moved} changes: a stored credential is not sent to another server"
        ),
    ))
}

/// Gives a provider's credential its stored value if it is `***` and only its name has changed. That is the
/// case if the list has its former length, and differs in the name at this one position.
pub(super) fn keep_renamed_credential(
    body: &mut Value,
    stored: &Value,
    ring: &gateway_config::encryption::KeyRing,
) -> Option<()> {
    let (old, new) = (stored["keys"].as_array()?, body["keys"].as_array()?);
    let renamed = Vec::from_iter(
        (0..old.len()).filter(|at| old.len() == new.len() && old[*at]["name"] != new[*at]["name"]),
    );
    let [at] = renamed[..] else {
        return None;
    };
    if new[at]["value"] != MASK {
        return None;
    }
    // The ciphertext is bound to the credential's name, so decrypt it here to be encrypted under the
    // new name.
    let mut opened = stored.clone();
    ring.open_body(
        EntityKind::Provider.store_word(),
        stored["name"].as_str()?,
        &mut opened,
    )
    .ok()?;
    body["keys"][at]["value"] = opened["keys"][at]["value"].take();
    Some(())
}

/// Returns the first changed field that decides which server receives the credentials.
fn changed_destination(kind: EntityKind, found: &Value, body: &Value) -> Option<&'static str> {
    let fields: &[&str] = match kind {
        EntityKind::Provider if keeps_addresses(found, body) => &["tls.ca", "proxy", "auth.region"],
        EntityKind::Provider => &["tls.ca", "base_url", "endpoints"],
        EntityKind::McpServer => &["tls.ca", "url", "auth.issuer", "auth.token_url"],
        EntityKind::Guardrail => &["url"],
        _ => &[],
    };
    let is_changed = |field: &&str| {
        let [before, after] = [found, body].map(|it| field.split('.').fold(it, |it, at| &it[at]));
        // A proxy URL and the query of an MCP server's URL are masked secrets. `***` there means
        // unchanged.
        let shown_start = after.as_str().and_then(|text| text.strip_suffix(MASK));
        let is_kept = match (*field, shown_start, before.as_str()) {
            ("proxy", Some(""), _) => true,
            ("url", Some(start), Some(url)) => {
                kind == EntityKind::McpServer && start.ends_with('?') && url.starts_with(start)
            }
            _ => false,
        };
        before != after && !is_kept
    };
    fields.iter().copied().find(is_changed)
}

/// Returns true if a provider gains no new address. It may lose or reorder endpoints, but not lose all
/// of them, because its regional default address would then apply.
fn keeps_addresses(found: &Value, body: &Value) -> bool {
    let has_any = |body| addresses(body).next().is_some();
    let is_known = |address| addresses(found).any(|known| known == address);
    has_any(found) == has_any(body) && addresses(body).all(is_known)
}

/// The addresses that receive the credentials of a provider.
fn addresses(body: &Value) -> impl Iterator<Item = &Value> {
    let endpoints = body.get("endpoints").and_then(Value::as_array);
    let endpoints = endpoints.into_iter().flatten();
    let endpoints = endpoints.filter_map(|endpoint| endpoint.get("base_url"));
    body.get("base_url").into_iter().chain(endpoints)
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_kept_secret_stays_with_its_address() {
        use EntityKind::{McpServer, Provider};
        let keys = json!({"base_url": "https://a", "keys": [{"value": "new"}, {"value": MASK}]});
        let azure = json!({"base_url": "https://a", "auth": {"type": "azure", "api_key": MASK}});
        let aws = json!({"auth": {"type": "aws", "region": "a", "session_token": MASK}});
        let header = json!({"url": "https://a", "headers": {"x-key": MASK}});
        let oauth = json!({"url": "https://a", "auth": {"type": "oauth", "client_secret": MASK}});
        for (kind, found, field, pointer) in [
            (Provider, &keys, "base_url", "/keys/1/value"),
            (Provider, &keys, "tls.ca", "/keys/1/value"),
            (Provider, &keys, "proxy", "/keys/1/value"),
            (Provider, &azure, "base_url", "/auth/api_key"),
            (Provider, &aws, "auth.region", "/auth/session_token"),
            (Provider, &aws, "base_url", "/auth/session_token"),
            (McpServer, &header, "url", "/headers/x-key"),
            (McpServer, &header, "tls.ca", "/headers/x-key"),
            (McpServer, &oauth, "url", "/auth/client_secret"),
            (McpServer, &oauth, "auth.issuer", "/auth/client_secret"),
            (McpServer, &oauth, "auth.token_url", "/auth/client_secret"),
        ] {
            assert!(credential_redirect(kind, Some(found), found).is_none());
            let mut moved = found.clone();
            *field.split('.').fold(&mut moved, |it, at| &mut it[at]) = "https://b".into();
            for (stored, body) in [(found, &moved), (&moved, found)] {
                let refused = credential_redirect(kind, Some(stored), body);
                assert_eq!(refused.expect(field).pointer, pointer);
            }
            let with_secret = moved.to_string().replace(MASK, "new");
            let with_secret = serde_json::from_str(&with_secret).unwrap();
            assert!(credential_redirect(kind, Some(found), &with_secret).is_none());
        }
    }
}

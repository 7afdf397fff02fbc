//! A write that keeps a stored secret must also keep the server that receives it.

use serde_json::Value;

use super::body::problem;
use crate::admin::answer::ApiError;
use crate::config::entities::EntityKind;
use crate::encryption::restore_masked;

/// Refuses a write that would send stored credentials to another address, or to
/// one that another authority vouches for: the caller could read credentials
/// there without knowing them.
pub(super) fn forbid_credential_redirect(
    kind: EntityKind,
    found: &Value,
    body: &Value,
) -> Result<(), ApiError> {
    let Some(moved) = changed_destination(kind, found, body) else {
        return Ok(());
    };
    // Without a stored body, every `***` is reported.
    let kept = restore_masked(kind.store_word(), &mut body.clone(), &Value::Null);
    match kept.err().as_deref() {
        Some([first, ..]) => Err(problem(
            &first.pointer,
            &format!(
                "is required because {moved} changes: a stored credential is not sent to another \
                 server"
            ),
        )),
        _ => Ok(()),
    }
}

/// The first changed field that decides who receives the credentials.
fn changed_destination(kind: EntityKind, found: &Value, body: &Value) -> Option<&'static str> {
    let fields: &[&str] = match kind {
        EntityKind::Provider if has_new_address(found, body) => &["tls", "base_url", "endpoints"],
        EntityKind::Provider => &["tls"],
        EntityKind::McpServer => &["tls", "url", "auth.issuer", "auth.token_url"],
        _ => &[],
    };
    let is_changed = |field: &&str| {
        let [before, after] = [found, body].map(|it| field.split('.').fold(it, |it, at| &it[at]));
        before != after
    };
    fields.iter().copied().find(is_changed)
}

/// A provider may lose endpoints, or change their order and weights.
fn has_new_address(found: &Value, body: &Value) -> bool {
    addresses(body).any(|address| !addresses(found).any(|known| known == address))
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
    use crate::encryption::MASK;

    #[test]
    fn a_kept_secret_stays_with_its_address() {
        use EntityKind::{McpServer, Provider};
        let keys = json!({"base_url": "https://a", "keys": [{"value": "new"}, {"value": MASK}]});
        let azure = json!({"base_url": "https://a", "auth": {"type": "azure", "api_key": MASK}});
        let header = json!({"url": "https://a", "headers": {"x-key": MASK}});
        let oauth = json!({"url": "https://a", "auth": {"type": "oauth", "client_secret": MASK}});
        for (kind, found, field, pointer) in [
            (Provider, &keys, "base_url", "/keys/1/value"),
            (Provider, &keys, "tls.ca", "/keys/1/value"),
            (Provider, &azure, "base_url", "/auth/api_key"),
            (McpServer, &header, "url", "/headers/x-key"),
            (McpServer, &header, "tls.ca", "/headers/x-key"),
            (McpServer, &oauth, "url", "/auth/client_secret"),
            (McpServer, &oauth, "auth.issuer", "/auth/client_secret"),
            (McpServer, &oauth, "auth.token_url", "/auth/client_secret"),
        ] {
            assert!(forbid_credential_redirect(kind, found, found).is_ok());
            let mut moved = found.clone();
            *field.split('.').fold(&mut moved, |it, at| &mut it[at]) = "https://b".into();
            let refused = forbid_credential_redirect(kind, found, &moved);
            let refused = format!("{:?}", refused.expect_err(field));
            assert!(refused.contains(pointer), "{refused}");
            let with_secret = moved.to_string().replace(MASK, "new");
            let with_secret = serde_json::from_str(&with_secret).unwrap();
            assert!(forbid_credential_redirect(kind, found, &with_secret).is_ok());
        }
    }
}

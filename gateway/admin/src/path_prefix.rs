//! Serves the console below the path of `admin.public_url`, such as `/llm`.
//!
//! A request may come with or without the prefix, so an ingress need not remove it, and a forwarded
//! port keeps working.

use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use http::{Uri, header};

use crate::AdminContext;

pub(crate) async fn apply(
    State(shared): State<AdminContext>,
    mut request: Request,
    next: Next,
) -> Response {
    let url = shared
        .state
        .live
        .load()
        .admin
        .public_url
        .as_deref()
        .and_then(|it| it.parse::<Uri>().ok())
        .unwrap_or_default();
    let prefix = url.path().trim_end_matches('/');
    if prefix.is_empty() {
        return next.run(request).await;
    }
    let rest = request
        .uri()
        .path_and_query()
        .and_then(|it| it.as_str().strip_prefix(prefix));
    let rest = rest.filter(|it| it.is_empty() || it.starts_with(['/', '?']));
    if let Some(Ok(uri)) = rest.map(|it| format!("/{}", it.trim_start_matches('/')).parse()) {
        *request.uri_mut() = uri;
    }

    let (mut head, mut body) = next.run(request).await.into_parts();
    let location = head
        .headers
        .get(header::LOCATION)
        .and_then(|it| it.to_str().ok())
        .filter(|it| it.starts_with('/'));
    if let Some(Ok(location)) = location.map(|it| format!("{prefix}{it}").parse()) {
        head.headers.insert(header::LOCATION, location);
    }
    if head.extensions.get::<crate::console::IsPage>().is_some() {
        let bytes = to_bytes(body, usize::MAX).await.unwrap_or_default();
        let mut page = String::from_utf8_lossy(&bytes).into_owned();
        // Quotes in texts are escaped, so these can only be attributes.
        for attribute in ["href", "src", "action"] {
            page = page.replace(
                &format!("{attribute}=\"/"),
                &format!("{attribute}=\"{prefix}/"),
            );
        }
        head.headers.remove(header::CONTENT_LENGTH);
        body = Body::from(page);
    }
    Response::from_parts(head, body)
}

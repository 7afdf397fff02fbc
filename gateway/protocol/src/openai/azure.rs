//! The addresses of Azure's SDKs, which have the version in the query instead of the path.

use http::Uri;

use crate::strip_base_path;

/// Returns `/openai/v1/files` for `/openai/files?api-version=…`, and so on. `None` for any other
/// address, and for those that name a deployment in the path.
pub fn standard_uri(uri: &Uri) -> Option<Uri> {
    let parameters = uri.query()?.split('&');
    let (_, rest) = strip_base_path(uri.path());
    let is_azure = uri.path().strip_suffix(rest)?.ends_with("/openai");
    let path = rest.strip_prefix('/').filter(|_| is_azure)?;
    let is_version = |parameter: &str| parameter.starts_with("api-version=");
    let is_known = matches!(path.split('/').next(), Some("v1" | "v2" | "deployments"));
    if is_known || !parameters.clone().any(is_version) {
        return None;
    }
    let mut standard = format!("/openai/v1/{path}");
    for (index, parameter) in parameters.filter(|it| !is_version(it)).enumerate() {
        standard.push(if index == 0 { '?' } else { '&' });
        match parameter.strip_prefix("deployment=") {
            Some(name) => standard.extend(["model=", name]),
            None => standard.push_str(parameter),
        }
    }
    standard.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_version_moves_into_the_path() {
        for (uri, expected) in [
            (
                "/openai/responses?api-version=1",
                Some("/openai/v1/responses"),
            ),
            (
                "/openai/files?a=1&api-version=1&b=2",
                Some("/openai/v1/files?a=1&b=2"),
            ),
            (
                "/openai/realtime?api-version=1&deployment=m",
                Some("/openai/v1/realtime?model=m"),
            ),
            (
                "/azure/openai/files?api-version=1",
                Some("/openai/v1/files"),
            ),
            ("/openai/responses?a=1", None),
            ("/openai/v1/responses?api-version=preview", None),
            ("/openai/deployments/m/embeddings?api-version=1", None),
            ("/responses?api-version=1", None),
        ] {
            let standard = standard_uri(&Uri::from_static(uri));
            assert_eq!(standard, expected.map(Uri::from_static), "{uri}");
        }
    }
}

//! `telemetry`.

use gateway_telemetry::otlp::{OtlpProtocol, OtlpSettings, Redaction};
use http::{HeaderName, HeaderValue, Uri};

use super::Checks;
use super::url::is_private_host;
use crate::file::{self, ConfigFile};
use crate::problem::FieldPath;

/// Resolves `telemetry.otlp`. Returns `None` if it is absent, or if its endpoint is invalid or an `env.` or
/// `file.` reference that was not read.
pub(super) fn otlp(checks: &mut Checks<'_>, file: &ConfigFile) -> Option<OtlpSettings> {
    let otlp = file.telemetry.otlp.as_ref()?;
    let at = FieldPath::root().key("telemetry").key("otlp");
    let mut headers = Vec::new();
    for (name, value) in &otlp.headers {
        let at = at.key("headers").key(name);
        let secret = checks.secret(&at, &value.0, 1);
        let value = HeaderValue::from_str(secret.expose());
        let (Ok(name), Ok(mut value)) = (HeaderName::try_from(name.as_str()), value) else {
            checks.problem(&at, "is not a valid header");
            continue;
        };
        value.set_sensitive(true);
        headers.push((name, value));
    }
    if !otlp.redact.is_empty() && !otlp.content {
        checks.warning(&at.key("redact"), "has no effect without `content: true`");
    }
    let redaction = checks.ok_or_report(&at.key("redact"), Redaction::new(&otlp.redact));
    let at = at.key("endpoint");
    let url = endpoint(checks, &at, &otlp.endpoint)?;
    let has_secrets = otlp.content || !headers.is_empty();
    let may_be_plain = !has_secrets || otlp.allow_private_addresses || is_private_host(&url);
    Some(OtlpSettings {
        endpoint: checks.require_tls(&at, url, may_be_plain),
        protocol: match otlp.protocol {
            file::OtlpProtocol::Grpc => OtlpProtocol::Grpc,
            file::OtlpProtocol::Http => OtlpProtocol::Http,
        },
        headers,
        sample: otlp.sample,
        content: redaction.filter(|_| otlp.content),
    })
}

fn endpoint(checks: &mut Checks<'_>, at: &FieldPath, text: &file::AddressText) -> Option<Uri> {
    let text = checks.read(at, &text.0)?;
    let uri = text.trim().parse::<Uri>().ok();
    let is_url = |uri: &Uri| {
        matches!(uri.scheme_str(), Some("http" | "https"))
            && uri.host().is_some_and(|host| !host.is_empty())
    };
    let uri = uri.filter(is_url);
    if uri.is_none() {
        checks.problem(at, "expected a URL such as `http://collector:4317`");
    }
    uri
}

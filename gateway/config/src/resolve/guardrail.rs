//! `guardrails`.

use std::time::Duration;

use gateway_content::checker::{CheckerApi, Direction, GENERIC_PATH};
use gateway_content::detector::Detector;
use gateway_net::upstream::{ClientPool, ClientTls};
use policy::KeyHash;
use serde_json::json;

use super::url::{PrivateNetworks, parse_url};
use super::{Checks, EntityNames};
use crate::content::{Checker, CheckerAddress, ExternalChecker, Guardrail};
use crate::encryption::SecretContext;
use crate::file::{self, GuardrailAction, GuardrailType};
use crate::problem::FieldPath;

const TIMEOUT: Duration = Duration::from_secs(5);

/// Resolves one guardrail. Returns `None` if it is invalid, or needs the value of an `env.` or `file.`
/// reference that was not read.
pub(super) fn guardrail(
    checks: &mut Checks<'_>,
    names: &EntityNames,
    at: &FieldPath,
    written: &file::Guardrail,
    private: &PrivateNetworks,
) -> Option<Guardrail> {
    check_restore(checks, at, written);
    check_fields(checks, at, written);
    for (index, name) in written.except_providers.iter().enumerate() {
        checks.check_provider(names, &at.key("except_providers").index(index), name);
    }
    let api = match written.kind {
        GuardrailType::Builtin => None,
        GuardrailType::Generic => Some(CheckerApi::Generic {
            parameters: written.parameters.clone().unwrap_or_default(),
        }),
        GuardrailType::OpenaiModeration => Some(CheckerApi::Moderation {
            model: written
                .model
                .as_deref()
                .unwrap_or("omni-moderation-latest")
                .to_owned(),
        }),
        GuardrailType::Bedrock => Some(CheckerApi::Bedrock {
            id: checks.read(&at.key("id"), &written.id.as_ref()?.0)?,
            version: written.version.as_deref().unwrap_or("DRAFT").to_owned(),
        }),
    };
    if let Some(name) = written
        .provider
        .as_ref()
        .filter(|name| !names.has_provider(name))
    {
        let at = at.key("provider");
        if checks.is_site {
            let message =
                format!("the site lacks the provider '{name}': add it to the site's `providers`");
            checks.missing_at_site(&at, name, message);
        } else {
            checks.check_provider(names, &at, name);
        }
    }
    let timeout = written
        .timeout
        .as_ref()
        .map_or(TIMEOUT, |it| checks.positive(&at.key("timeout"), it));
    let checker = match api {
        None => Checker::Builtin(detector(checks, at, written)?.into()),
        Some(api) => Checker::External(ExternalChecker {
            api,
            address: written
                .provider
                .clone()
                .map(CheckerAddress::Provider)
                .or_else(|| url(checks, at, written, timeout, private))?,
            timeout,
            fail_open: written.fail_open,
        }),
    };
    Some(Guardrail {
        name: written.name.as_str().into(),
        version: KeyHash::new(json!(written).to_string().as_bytes()).0,
        check: written.check.clone(),
        action: written.action,
        restore: written.restore == Some(true),
        trusted_tools: written.trusted_tools.clone().unwrap_or_default(),
        sample: written.sample.unwrap_or(1.0),
        except_providers: written.except_providers.clone(),
        allow_unchecked: written.allow_unchecked.clone(),
        checker,
    })
}

fn check_restore(checks: &mut Checks<'_>, at: &FieldPath, written: &file::Guardrail) {
    let restores = written.restore == Some(true);
    let masks_requests =
        written.action == GuardrailAction::Mask && written.check.contains(&Direction::Request);
    if restores && !masks_requests {
        let message = "needs `action: mask`, and `request` in `check`";
        checks.problem(&at.key("restore"), message);
    }
    if !restores && written.trusted_tools.iter().flatten().next().is_some() {
        checks.problem(&at.key("trusted_tools"), "needs `restore: true`");
    }
}

/// Reports required fields that are missing, and fields that do not belong to the guardrail's type.
fn check_fields(checks: &mut Checks<'_>, at: &FieldPath, written: &file::Guardrail) {
    let (required, optional): (&[&str], &[&str]) = match written.kind {
        GuardrailType::Builtin => (&[], &["detect", "patterns", "allow"]),
        GuardrailType::Generic => (&["url"], &["api_key", "parameters", "timeout"]),
        GuardrailType::OpenaiModeration => (&["provider"], &["model", "timeout"]),
        GuardrailType::Bedrock => (&["provider", "id"], &["version", "timeout"]),
    };
    let fields = json!(written);
    let kind = fields["type"].as_str().unwrap_or_default();
    for name in [
        "detect",
        "patterns",
        "allow",
        "url",
        "api_key",
        "parameters",
        "provider",
        "model",
        "id",
        "version",
        "timeout",
    ] {
        let is_set = !fields[name].is_null() && fields[name] != json!([]);
        match (is_set, required.contains(&name)) {
            (false, true) => checks.problem(at, format!("type `{kind}` needs `{name}`")),
            (true, false) if !optional.contains(&name) => checks.problem(
                &at.key(name),
                format!("type `{kind}` does not have this field"),
            ),
            _ => {}
        }
    }
    if (written.kind, written.action) == (GuardrailType::OpenaiModeration, GuardrailAction::Mask) {
        checks.problem(
            &at.key("action"),
            "moderation does not say what to mask: use `block` or `log`",
        );
    }
}

fn detector(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    written: &file::Guardrail,
) -> Option<Detector> {
    let kinds = written.detect.as_deref().unwrap_or_default();
    let own = Vec::from_iter(
        written
            .patterns
            .iter()
            .flatten()
            .map(|it| (&*it.name, &*it.regex)),
    );
    if kinds.is_empty() && own.is_empty() {
        checks.problem(at, "type `builtin` needs `detect` or `patterns`");
    }
    let allow_at = at.key("allow");
    let at = at.key("patterns");
    for (index, (name, _)) in own.iter().enumerate() {
        // The name appears in the placeholders that replace masked text, and those must be valid in JSON
        // without escaping.
        if !(1..=40).contains(&name.len())
            || !name
                .bytes()
                .all(|it| it.is_ascii_alphanumeric() || b"_-".contains(&it))
        {
            checks.problem(
                &at.index(index).key("name"),
                "expected 1 to 40 letters, digits, `_` or `-`",
            );
        }
    }
    let mut detector = checks.ok_or_report(&at, Detector::new(kinds, &own))?;
    for (index, entry) in written.allow.iter().flatten().enumerate() {
        if let Err(error) = detector.allow(entry) {
            checks.problem(&allow_at.index(index), error.to_string());
        }
    }
    Some(detector)
}

fn url(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    written: &file::Guardrail,
    timeout: Duration,
    private: &PrivateNetworks,
) -> Option<CheckerAddress> {
    let context = SecretContext::new("guardrail", &written.name, "api_key");
    let api_key = written
        .api_key
        .as_ref()
        .map(|it| checks.credential(&at.key("api_key"), &it.0, &context));
    let at = at.key("url");
    let text = checks.read(&at, &written.url.as_ref()?.0)?;
    let url = checks.ok_or_report(&at, parse_url(&text, written.allow_private_addresses))?;
    let url = checks.require_tls(&at, url, written.allow_private_addresses);
    private.check(checks, &at, &url);
    let endpoint = ClientPool::new().server(
        &url,
        private.egress_rule(written.allow_private_addresses),
        timeout,
        ClientTls::default(),
    );
    Some(CheckerAddress::Url {
        endpoint: checks.ok_or_report(&at, endpoint)?.into(),
        base_path: url
            .path()
            .trim_end_matches('/')
            .trim_end_matches(GENERIC_PATH)
            .to_owned(),
        api_key,
    })
}

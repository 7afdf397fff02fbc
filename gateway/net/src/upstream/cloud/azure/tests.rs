use super::super::tests::{Asked, form, look_up, mock, secret, token};
use super::super::{CloudMethod, IssuedForm};
use super::*;

/// Entra ID with one application, which has the password `right` and trusts the token `trusted`.
fn entra(request: &Asked) -> (u16, String) {
    let fields = form(request.body());
    let field = |name: &str| fields.get(name).map_or("", |value| &**value);
    let is_form = request.headers()[header::CONTENT_TYPE] == "application/x-www-form-urlencoded";
    let refuse = |error: &str, why: &str| {
        let why = format!("{why}\\r\\nTrace ID: 1");
        let body = format!(r#"{{"error": "{error}", "error_description": "{why}"}}"#);
        (401, body)
    };
    if request.method() != "POST" || !is_form {
        return (405, String::new());
    }
    if request.uri().path() != "/tenant/oauth2/v2.0/token" {
        return refuse("invalid_request", "AADSTS90002: Tenant not found.");
    }
    if field("grant_type") != "client_credentials" || field("client_id") != "client" {
        return refuse(
            "unauthorized_client",
            "AADSTS700016: Application not found.",
        );
    }
    if !field("scope").ends_with("/.default") {
        return refuse("invalid_scope", "AADSTS1002012: The scope is not valid.");
    }
    let is_asserted = field("client_assertion_type")
        == "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
        && field("client_assertion") == "trusted";
    if field("client_secret") != "right" && !is_asserted {
        return refuse("invalid_client", "AADSTS7000215: Invalid client secret.");
    }
    let token = format!("for {}", field("scope"));
    let body = format!(
        r#"{{"token_type": "Bearer", "expires_in": 3599, "ext_expires_in": 3599, "access_token": "{token}"}}"#
    );
    (200, body)
}

#[tokio::test]
async fn tokens_of_entra_id() {
    let host = mock(entra).await;
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, content: &str| {
        let path = folder.path().join(name);
        std::fs::write(&path, content).unwrap();
        EntraProof::TokenFile(path)
    };
    let scope = "https://cognitiveservices.azure.com/.default";
    let password = |text: &str| EntraProof::ClientSecret(secret(text));
    for (tenant, proof, expected) in [
        ("tenant", password("right"), Ok(())),
        ("tenant", file("trusted", "trusted\n"), Ok(())),
        (
            "tenant",
            password("wrong"),
            Err("Entra ID returned 401: invalid_client: AADSTS7000215: Invalid client secret."),
        ),
        (
            "tenant",
            file("other", "other"),
            Err("Entra ID returned 401: invalid_client: AADSTS7000215: Invalid client secret."),
        ),
        (
            "other",
            password("right"),
            Err("Entra ID returned 401: invalid_request: AADSTS90002: Tenant not found."),
        ),
    ] {
        let application = EntraApplication {
            authority_host: format!("{host}/"),
            tenant_id: tenant.to_owned(),
            client_id: "client".to_owned(),
            proof,
            scope: scope.to_owned(),
        };
        let now = i64::try_from(SystemClock.now().millis() / 1_000).unwrap();
        let method = CloudMethod::Azure(AzureAuth::Entra(application));
        let found = look_up(method, &[]).await;
        match expected {
            Ok(()) => {
                let issued = found.unwrap();
                assert_eq!(token(&issued), format!("Bearer for {scope}"));
                let lifetime = issued.expires_at.unwrap() - now;
                assert!((3_599..3_605).contains(&lifetime), "{lifetime}");
            }
            Err(expected) => assert_eq!(found.unwrap_err(), expected),
        }
    }
}

#[test]
fn a_key_needs_no_lookup() {
    let key = AzureAuth::ApiKey {
        header: HeaderName::from_static("api-key"),
        key: secret("key"),
    };
    let issued = key.fixed().unwrap();
    let IssuedForm::Header(name, value) = &issued.form else {
        panic!("{issued:?}");
    };
    assert_eq!((name.as_str(), value.as_bytes()), ("api-key", &b"key"[..]));
    assert_eq!(issued.expires_at, None);
}

/// The service of a virtual machine, and below `/app` that of an app. The machine has the
/// identity `mine` besides its own.
fn machine(request: &Asked) -> (u16, String) {
    let fields = form(request.uri().query().unwrap_or_default());
    let field = |name: &str| fields.get(name).map_or("", |value| &**value);
    let header = |name: &str| {
        request
            .headers()
            .get(name)
            .map_or(&b""[..], |it| it.as_bytes())
    };
    let is_valid = match request.uri().path() {
        "/metadata/identity/oauth2/token" => {
            header("metadata") == b"true" && field("api-version") == "2018-02-01"
        }
        "/app" => header("x-identity-header") == b"proof" && field("api-version") == "2019-08-01",
        _ => false,
    };
    if !is_valid || field("resource") != "https://cognitiveservices.azure.com" {
        return (400, r#"{"error": "invalid_request"}"#.to_owned());
    }
    match field("client_id") {
        "" => (
            200,
            r#"{"access_token": "own", "expires_on": "1900000000"}"#.to_owned(),
        ),
        "mine" => (
            200,
            r#"{"access_token": "mine", "expires_on": 1900000000}"#.to_owned(),
        ),
        _ => {
            let body = r#"{"error": "invalid_request", "error_description": "Identity not found"}"#;
            (400, body.to_owned())
        }
    }
}

#[tokio::test]
async fn tokens_of_a_managed_identity() {
    let host = mock(machine).await;
    for (path, header, client_id, expected) in [
        (
            "/metadata/identity/oauth2/token",
            None,
            None,
            Ok("Bearer own"),
        ),
        (
            "/metadata/identity/oauth2/token",
            None,
            Some("mine"),
            Ok("Bearer mine"),
        ),
        ("/app", Some("proof"), None, Ok("Bearer own")),
        (
            "/app",
            Some("other"),
            None,
            Err("the managed identity returned 400: invalid_request: "),
        ),
        (
            "/app",
            Some("proof"),
            Some("none"),
            Err("the managed identity returned 400: invalid_request: Identity not found"),
        ),
    ] {
        let identity = ManagedIdentity {
            endpoint: format!("{host}{path}"),
            header: header.map(secret),
            client_id: client_id.map(str::to_owned),
            scope: "https://cognitiveservices.azure.com/.default".to_owned(),
        };
        let method = CloudMethod::Azure(AzureAuth::Managed(identity));
        match (look_up(method, &[]).await, expected) {
            (Ok(issued), Ok(expected)) => {
                assert_eq!(token(&issued), expected);
                assert_eq!(issued.expires_at, Some(1_900_000_000));
            }
            (found, expected) => assert_eq!(found.err().as_deref(), expected.err()),
        }
    }
}

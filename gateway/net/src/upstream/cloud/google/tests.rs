use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use ring::signature::{KeyPair, RSA_PKCS1_2048_8192_SHA256, RsaKeyPair, UnparsedPublicKey};
use rustls_pki_types::PrivatePkcs8KeyDer;
use rustls_pki_types::pem::PemObject;
use serde_json::{Value, json};

use super::super::CloudMethod;
use super::super::tests::{Asked, form, look_up, mock, token};
use super::*;

/// A key that was made for these tests.
const KEY_FILE: &str = include_str!("../../../../../tests/golden/google_service_account.json");

fn answer(token: &str) -> (u16, String) {
    let body = json!({"access_token": token, "expires_in": 3599, "token_type": "Bearer"});
    (200, body.to_string())
}

fn refuse(error: &str) -> (u16, String) {
    (400, json!({"error": error}).to_string())
}

/// Returns the claims of a token that the key in `KEY_FILE` has signed.
fn claims(jwt: &str) -> Option<Value> {
    let file: Value = serde_json::from_str(KEY_FILE).unwrap();
    let pem = file["private_key"].as_str().unwrap();
    let key = PrivatePkcs8KeyDer::from_pem_slice(pem.as_bytes()).unwrap();
    let key = RsaKeyPair::from_pkcs8(key.secret_pkcs8_der()).unwrap();
    let key = UnparsedPublicKey::new(
        &RSA_PKCS1_2048_8192_SHA256,
        key.public_key().as_ref().to_vec(),
    );
    let (signed, signature) = jwt.rsplit_once('.')?;
    let signature = URL_SAFE_NO_PAD.decode(signature).ok()?;
    key.verify(signed.as_bytes(), &signature).ok()?;
    let claims = URL_SAFE_NO_PAD.decode(signed.split('.').nth(1)?).ok()?;
    serde_json::from_slice(&claims).ok()
}

/// Google's services: tokens for service accounts and federated identities, and metadata.
fn google(request: &Asked) -> (u16, String) {
    let fields = form(request.body());
    let field = |name: &str| fields.get(name).map_or("", |value| &**value);
    let host = request.headers()["host"].to_str().unwrap();
    match request.uri().path() {
        "/token" if field("grant_type") == "urn:ietf:params:oauth:grant-type:jwt-bearer" => {
            let Some(claims) = claims(field("assertion")) else {
                return refuse("invalid_grant");
            };
            let seconds = |name: &str| claims[name].as_u64().unwrap_or_default();
            let is_right = claims["iss"] == "tyr@test.iam.gserviceaccount.com"
                && claims["aud"] == format!("http://{host}/token")
                && claims["scope"] == SCOPE
                && seconds("exp") - seconds("iat") <= 3_600;
            if is_right {
                answer("of the service account")
            } else {
                refuse("invalid_scope")
            }
        }
        "/federated" => {
            let is_right = field("grant_type") == "urn:ietf:params:oauth:grant-type:token-exchange"
                && field("audience") == "//iam.googleapis.com/pool"
                && field("subject_token_type") == "urn:ietf:params:oauth:token-type:jwt"
                && field("subject_token") == "of-kubernetes"
                && field("scope") == SCOPE;
            if is_right {
                answer("of the pool")
            } else {
                refuse("invalid_grant")
            }
        }
        "/computeMetadata/v1/instance/service-accounts/default/token" => {
            match request.headers().get("metadata-flavor") {
                Some(flavor) if flavor == "Google" => answer("of the machine"),
                _ => (403, String::new()),
            }
        }
        _ => (404, String::new()),
    }
}

#[tokio::test]
async fn tokens_of_google() {
    let url = mock(google).await;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let write = |name: &str, content: &Value| {
        std::fs::write(path(name), content.to_string()).unwrap();
        path(name)
    };
    let mut account: Value = serde_json::from_str(KEY_FILE).unwrap();
    account["token_uri"] = format!("{url}/token").into();
    std::fs::write(path("kubernetes"), "of-kubernetes").unwrap();
    let mut pool = json!({
        "type": "external_account",
        "audience": "//iam.googleapis.com/pool",
        "subject_token_type": "urn:ietf:params:oauth:token-type:jwt",
        "token_url": format!("{url}/federated"),
        "credential_source": {"file": path("kubernetes")},
    });
    let account_file = write("account.json", &account);
    let pool_file = write("pool.json", &pool);
    pool["audience"] = "//iam.googleapis.com/other".into();
    let other_file = write("other.json", &pool);
    let named = "GOOGLE_APPLICATION_CREDENTIALS";
    let machine = ("GCE_METADATA_HOST", url.trim_start_matches("http://"));
    for (credentials, variables, expected) in [
        (Some(&account), vec![], Ok("of the service account")),
        (
            None,
            vec![(named, &*account_file)],
            Ok("of the service account"),
        ),
        (None, vec![(named, &*pool_file)], Ok("of the pool")),
        (None, vec![machine], Ok("of the machine")),
        (None, vec![(named, &*other_file), machine], Err("exchange")),
        (
            None,
            vec![(named, "/nowhere"), machine],
            Err("cannot read /nowhere"),
        ),
    ] {
        let credentials = credentials.map(|json| Secret::new(json.to_string()));
        let method = CloudMethod::Google(GoogleAuth { credentials });
        let found = look_up(method, &variables).await;
        match expected {
            Ok(expected) => assert_eq!(token(&found.unwrap()), format!("Bearer {expected}")),
            Err(expected) => {
                let error = found.unwrap_err();
                assert!(error.contains(expected), "{error}");
            }
        }
    }
}

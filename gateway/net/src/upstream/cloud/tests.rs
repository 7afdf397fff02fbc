//! A mock of the services that issue credentials, and the renewal of what it issues.

use std::collections::BTreeMap;
use std::sync::atomic::AtomicUsize;

use futures_util::FutureExt;
use http::{Method, Response, StatusCode};
use http_body_util::BodyExt;
use hyper::body::Incoming;
use hyper::service::service_fn;
use hyper_util::rt::TokioIo;
use policy::ManualClock;
use serde_json::json;
use tokio::net::TcpListener;

use super::*;

#[allow(
    unreachable_pub,
    missing_debug_implementations,
    reason = "it is shared with the tests of the binary"
)]
#[path = "../../../../tests/it/harness/sigv4.rs"]
pub(super) mod sigv4;

/// A request with its whole body.
pub(super) type Asked = Request<Bytes>;

/// A status and a body.
pub(super) type Answer = (u16, String);

/// Starts a server on this machine that gives these answers. Returns its URL.
pub(super) async fn mock(answer: impl Fn(&Asked) -> Answer + Send + Sync + 'static) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", listener.local_addr().unwrap());
    let answer = Arc::new(answer);
    tokio::spawn(async move {
        while let Ok((stream, _)) = listener.accept().await {
            let answer = Arc::clone(&answer);
            let service = service_fn(move |request: Request<Incoming>| {
                let answer = Arc::clone(&answer);
                async move {
                    let (parts, body) = request.into_parts();
                    let body = body.collect().await?.to_bytes();
                    let (status, text) = answer(&Request::from_parts(parts, body));
                    let mut response = Response::new(Full::new(Bytes::from(text)));
                    *response.status_mut() = StatusCode::from_u16(status).unwrap();
                    Ok::<_, hyper::Error>(response)
                }
            });
            let connection = hyper::server::conn::http1::Builder::new();
            tokio::spawn(connection.serve_connection(TokioIo::new(stream), service));
        }
    });
    url
}

/// The fields of a form, or of a query.
pub(super) fn form(text: impl AsRef<[u8]>) -> BTreeMap<String, String> {
    form_urlencoded::parse(text.as_ref()).into_owned().collect()
}

pub(super) fn secret(text: &str) -> Secret {
    Secret::new(text.to_owned())
}

pub(super) fn variables(pairs: &[(&str, &str)]) -> BTreeMap<String, String> {
    let pairs = pairs.iter();
    pairs
        .map(|(name, value)| ((*name).to_owned(), (*value).to_owned()))
        .collect()
}

/// Looks up a credential once.
pub(super) async fn look_up(method: CloudMethod, given: &[(&str, &str)]) -> Result<Issued, String> {
    let auth = CloudAuth {
        method,
        variables: variables(given),
    };
    let issued = auth.fetch(&FilesRead::default()).await;
    issued.map_err(|error| error.to_string())
}

/// The value of a bearer token.
pub(super) fn token(issued: &Issued) -> &str {
    let IssuedForm::Header(name, value) = &issued.form else {
        panic!("{issued:?}");
    };
    assert_eq!(name, header::AUTHORIZATION);
    assert!(value.is_sensitive());
    value.to_str().unwrap()
}

/// Entra ID, which issues `token-0`, `token-1` and so on, each for an hour. It refuses those
/// requests whose numbers are in `refused`.
async fn entra(refused: &'static [usize]) -> CloudAuth {
    let asked = AtomicUsize::new(0);
    let url = mock(move |_| {
        let number = asked.fetch_add(1, Ordering::SeqCst);
        let token = format!(r#"{{"access_token": "token-{number}", "expires_in": 3600}}"#);
        if refused.contains(&number) {
            (401, r#"{"error": "invalid_client"}"#.to_owned())
        } else {
            (200, token)
        }
    })
    .await;
    CloudAuth {
        method: CloudMethod::Azure(AzureAuth::Entra(EntraApplication {
            authority_host: url,
            tenant_id: "tenant".to_owned(),
            client_id: "client".to_owned(),
            proof: EntraProof::ClientSecret(secret("password")),
            scope: "scope".to_owned(),
        })),
        variables: BTreeMap::new(),
    }
}

fn credential(auth: &CloudAuth, earlier: Option<&CloudCredential>) -> CloudCredential {
    CloudCredential::new("azure".into(), auth.clone(), Arc::default(), earlier)
}

fn unauthorized(credential: &CloudCredential) -> Request<Full<Bytes>> {
    let mut request = Request::new(Full::new(Bytes::from_static(b"{}")));
    let mut placeholder = HeaderValue::from_str(credential.auth.placeholder().expose()).unwrap();
    placeholder.set_sensitive(true);
    let name = HeaderName::from_static("x-api-key");
    request.headers_mut().insert(name, placeholder);
    request
}

/// What a request carries once it is authorized.
fn sent(credential: &CloudCredential) -> Result<String, SendError> {
    let mut request = unauthorized(credential);
    credential.authorize(&mut request)?;
    assert_eq!(request.headers().len(), 1, "{:?}", request.headers());
    let value = &request.headers()[header::AUTHORIZATION];
    Ok(value.to_str().unwrap().to_owned())
}

fn minutes(minutes: u64) -> Duration {
    Duration::from_secs(minutes * 60)
}

#[tokio::test]
async fn a_credential_is_renewed_before_it_expires() {
    let credential = credential(&entra(&[1, 2]).await, None);
    let start = clock::monotonic();
    assert!(!credential.has_tried() && !credential.is_valid(start));
    let refused = sent(&credential).unwrap_err().to_string();
    assert!(refused.contains("missing or has expired"), "{refused}");
    for (minute, is_due, token) in [
        (0, true, "Bearer token-0"),
        (49, false, "Bearer token-0"),
        // Twice it fails, and the last one is still used.
        (50, true, "Bearer token-0"),
        (51, true, "Bearer token-0"),
        (53, true, "Bearer token-3"),
        (102, false, "Bearer token-3"),
        (103, true, "Bearer token-4"),
    ] {
        let now = start + minutes(minute);
        assert_eq!(credential.take_due(now), is_due, "{minute}");
        if is_due {
            credential.renew(now).await;
        }
        assert!(
            credential.has_tried() && credential.is_valid(now),
            "{minute}"
        );
        assert_eq!(sent(&credential).unwrap(), token, "{minute}");
    }
    assert!(credential.is_valid(start + minutes(103 + 59)));
    assert!(
        !credential.is_valid(start + minutes(103 + 60)),
        "it has expired"
    );
}

#[tokio::test]
async fn a_refused_credential_is_renewed_after_a_pause() {
    let credential = credential(&entra(&[]).await, None);
    let start = clock::monotonic();
    assert!(credential.take_due(start));
    credential.renew(start).await;
    credential.note_refused();
    assert!(!credential.take_due(start + Duration::from_secs(9)));
    assert!(credential.take_due(start + Duration::from_secs(10)));
    credential.renew(start).await;
    assert_eq!(sent(&credential).unwrap(), "Bearer token-1");
    assert!(!credential.take_due(start + Duration::from_secs(60)));
}

#[tokio::test]
async fn a_changed_file_is_read_again() {
    let folder = tempfile::tempdir().unwrap();
    let path = folder.path().join("token");
    let mut auth = entra(&[]).await;
    if let CloudMethod::Azure(AzureAuth::Entra(application)) = &mut auth.method {
        application.proof = EntraProof::TokenFile(path.clone());
    }
    let credential = credential(&auth, None);
    let start = clock::monotonic();
    let at = |seconds| start + Duration::from_secs(seconds);
    assert!(credential.take_due(start));
    credential.renew(start).await;
    assert!(!credential.is_valid(start), "there is no file");
    std::fs::write(&path, "one").unwrap();
    assert!(credential.take_due(at(1)), "there is one");
    credential.renew(at(1)).await;
    assert_eq!(sent(&credential).unwrap(), "Bearer token-0");
    assert!(!credential.take_due(at(3)));
    std::fs::write(&path, "another").unwrap();
    assert!(credential.take_due(at(3)));
}

#[tokio::test]
async fn a_change_of_the_configuration_keeps_the_last_credential() {
    let auth = entra(&[]).await;
    let earlier = credential(&auth, None);
    earlier.renew(clock::monotonic()).await;
    let mut changed = auth.clone();
    if let CloudMethod::Azure(AzureAuth::Entra(application)) = &mut changed.method {
        application.proof = EntraProof::ClientSecret(secret("new"));
    }
    assert_ne!(auth.placeholder().id(), changed.placeholder().id());
    assert_eq!(auth.placeholder().id(), auth.clone().placeholder().id());
    let later = credential(&changed, Some(&earlier));
    assert_eq!(sent(&later).unwrap(), "Bearer token-0");
    assert!(
        later.take_due(clock::monotonic()),
        "another one is due at once"
    );
    // The credential of another cloud is of no use.
    changed.method = CloudMethod::Google(GoogleAuth { credentials: None });
    assert!(sent(&credential(&changed, Some(&earlier))).is_err());
}

#[test]
fn the_credential_of_a_client_is_left_as_it_is() {
    let method = CloudMethod::Google(GoogleAuth { credentials: None });
    let variables = BTreeMap::new();
    let credential = credential(&CloudAuth { method, variables }, None);
    let mut request = Request::new(Full::default());
    *request.method_mut() = Method::POST;
    let theirs = HeaderValue::from_static("Bearer of-the-client");
    request
        .headers_mut()
        .insert(header::AUTHORIZATION, theirs.clone());
    assert!(credential.awaited_lookup(&request).is_none());
    credential.authorize(&mut request).unwrap();
    assert_eq!(request.headers()[header::AUTHORIZATION], theirs);
}

#[test]
fn no_secret_is_printed() {
    let keys = AwsKeys {
        access_key_id: secret("AKIDEXAMPLE"),
        secret_access_key: secret("very-secret"),
        session_token: Some(secret("session")),
    };
    let auth = CloudAuth {
        method: CloudMethod::Aws(AwsAuth {
            region: "us-east-1".to_owned(),
            service: None,
            keys: Some(keys),
            profile: None,
            role: None,
        }),
        variables: variables(&[("AWS_SECRET_ACCESS_KEY", "very-secret")]),
    };
    let credential = credential(&auth, None);
    let current = credential.at(clock::monotonic());
    let text = format!("{credential:?} {current:?} {}", auth.placeholder().expose());
    for secret in ["very-secret", "session\""] {
        assert!(!text.contains(secret), "{text}");
    }
    let secrets = credential.secrets();
    let secrets: Vec<&str> = secrets.iter().map(Secret::expose).collect();
    assert_eq!(secrets, ["AKIDEXAMPLE", "session"]);
}

/// A credential on a machine whose clock the test sets.
fn with_clock(auth: CloudAuth) -> (CloudCredential, Arc<ManualClock>) {
    let time = Arc::new(ManualClock::new(SystemClock.now()));
    let clock = Arc::new(NodeClock::new(time.clone()));
    (
        CloudCredential::new("cloud".into(), auth, clock, None),
        time,
    )
}

/// Returns the wait of a request, unless it goes on at once.
fn waiting(credential: &CloudCredential) -> Option<BoxFuture<'_, ()>> {
    let mut lookup = credential.awaited_lookup(&unauthorized(credential))?;
    (&mut lookup).now_or_never().is_none().then_some(lookup)
}

#[tokio::test]
async fn a_request_after_a_suspension_waits_for_the_next_credential() {
    let (credential, time) = with_clock(entra(&[]).await);
    let start = clock::monotonic();
    assert!(credential.take_due(start));
    credential.renew(start).await;
    assert!(waiting(&credential).is_none());
    time.advance(minutes(61));
    let request = waiting(&credential).expect("it has expired");
    let now = start + CHANGE_PAUSE;
    assert!(!credential.is_unavailable(now) && credential.take_due(now));
    credential.renew(now).await;
    assert!(request.now_or_never().is_some());
    assert_eq!(sent(&credential).unwrap(), "Bearer token-1");
}

#[tokio::test]
async fn in_an_outage_requests_wait_only_for_a_lookup_that_is_due() {
    let (credential, _) = with_clock(entra(&[0]).await);
    let request = waiting(&credential).expect("the first lookup");
    // So far ahead that the next lookup is not due during the test.
    let later = clock::monotonic() + minutes(10);
    assert!(credential.take_due(later));
    credential.renew(later).await;
    assert!(request.now_or_never().is_some() && sent(&credential).is_err());
    assert!(credential.is_unavailable(later) && waiting(&credential).is_none());
    assert!(credential.take_due(later + minutes(1)));
    let request = waiting(&credential).expect("a lookup runs");
    // This lookup never ends.
    tokio::time::pause();
    let began = tokio::time::Instant::now();
    request.await;
    assert!(began.elapsed() <= REQUEST_WAIT + Duration::from_secs(1));
}

/// AWS as an instance or a container finds it at `url`.
fn aws_at(url: &str, variable: &str) -> CloudAuth {
    CloudAuth {
        method: CloudMethod::Aws(AwsAuth {
            region: "us-east-1".to_owned(),
            service: None,
            keys: None,
            profile: None,
            role: None,
        }),
        variables: variables(&[("AWS_EC2_METADATA_SERVICE_ENDPOINT", url), (variable, url)]),
    }
}

/// A service that issues keys which expire at `expires`, until `is_down` is set.
async fn aws_keys(expires: Timestamp, is_down: Arc<AtomicBool>) -> String {
    let keys = json!({"Code": "Success", "AccessKeyId": "ASIAEXAMPLE00000", "SecretAccessKey": "key",
        "Token": "session", "Expiration": expires.to_rfc3339()});
    mock(move |request| match request.uri().path() {
        _ if is_down.load(Ordering::SeqCst) => (503, String::new()),
        "/latest/api/token" | "/latest/meta-data/iam/security-credentials/" => {
            (200, "role".to_owned())
        }
        _ => (200, keys.to_string()),
    })
    .await
}

/// Returns the time in the signature of a request, as hours and minutes.
fn signed_at(credential: &CloudCredential) -> Result<String, SendError> {
    let mut request = unauthorized(credential);
    *request.uri_mut() = http::Uri::from_static("http://127.0.0.1/model");
    credential.authorize(&mut request)?;
    Ok(request.headers()["x-amz-date"].to_str().unwrap()[9..13].to_owned())
}

#[tokio::test]
async fn only_the_keys_of_an_instance_outlive_their_expiry() {
    for (variable, is_kept) in [
        ("AWS_EC2_METADATA_SERVICE_ENDPOINT", true),
        ("AWS_CONTAINER_CREDENTIALS_FULL_URI", false),
    ] {
        // In an outage, the service fails or repeats the expired keys.
        for fails in [true, false] {
            let is_down = Arc::new(AtomicBool::new(false));
            let url = aws_keys(SystemClock.now().plus(minutes(60)), is_down.clone()).await;
            let (credential, time) = with_clock(aws_at(&url, variable));
            credential.renew(clock::monotonic()).await;
            assert!(signed_at(&credential).is_ok(), "{variable}");
            is_down.store(fails, Ordering::SeqCst);
            time.advance(minutes(61));
            assert!(waiting(&credential).is_some(), "a lookup comes first");
            let now = clock::monotonic();
            credential.renew(now).await;
            assert!(credential.take_due(now + minutes(1)), "lookups go on");
            let found = (
                signed_at(&credential).is_ok(),
                !credential.is_unavailable(now),
                waiting(&credential).is_none(),
            );
            assert_eq!(found, (is_kept, is_kept, is_kept), "{variable} {fails}");
        }
    }
}

#[tokio::test]
async fn a_site_signs_with_the_time_of_its_hub() {
    // 08:00 on a day long before the machine's.
    let hub = Timestamp(1_600_070_400_000);
    let url = aws_keys(hub.plus(minutes(60)), Arc::default()).await;
    let auth = aws_at(&url, "AWS_CONTAINER_CREDENTIALS_FULL_URI");
    let clock = Arc::new(NodeClock::default());
    clock.follow_hub(Arc::new(ManualClock::new(hub)));
    let credential = CloudCredential::new("aws".into(), auth, clock, None);
    credential.renew(clock::monotonic()).await;
    assert_eq!(signed_at(&credential).unwrap(), "0800");
}

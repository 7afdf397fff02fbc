use std::time::{Duration, UNIX_EPOCH};

use policy::Clock;
use serde_json::{Value, json};

use super::super::tests::{Answer, Asked, form, look_up, mock, secret, sigv4};
use super::super::{CloudMethod, IssuedForm};
use super::*;
use crate::clock::SystemClock;

const ID: &str = "AKIDEXAMPLE";
const KEY: &str = "wJalrXUtnFEMI/K7MDENG+bPxRfiCYEXAMPLEKEY";
const ROLE: &str = "arn:aws:iam::123456789012:role/tyr";

fn auth() -> AwsAuth {
    AwsAuth {
        region: "us-east-1".to_owned(),
        service: None,
        keys: None,
        profile: None,
        role: None,
    }
}

fn keys() -> Option<AwsKeys> {
    Some(AwsKeys {
        access_key_id: secret(ID),
        secret_access_key: secret(KEY),
        session_token: None,
    })
}

fn request(method: &str, url: &str, body: &'static [u8]) -> Request<Full<Bytes>> {
    let request = Request::builder().method(method).uri(url);
    request.body(Full::new(Bytes::from_static(body))).unwrap()
}

#[test]
fn the_published_requests_have_the_published_signatures() {
    let suite = include_str!("../../../../../tests/golden/sigv4.json");
    let suite: Value = serde_json::from_str(suite).unwrap();
    let requests = suite["requests"].as_array().unwrap();
    assert!(requests.len() > 10);
    for one in requests {
        let text = |name: &str| one[name].as_str().unwrap();
        let aws = AwsAuth {
            region: text("region").to_owned(),
            service: Some(text("service").to_owned()),
            ..auth()
        };
        let token = one["session_token"].as_str().map(str::to_owned);
        let credentials = Credentials::new(ID, KEY, token, None, "test");
        let time = UNIX_EPOCH + Duration::from_secs(one["unix_time"].as_u64().unwrap());
        let mut request = request(text("method"), text("url"), b"");
        aws.sign(&mut request, &credentials, time).unwrap();
        let signed = request.headers()[header::AUTHORIZATION].to_str().unwrap();
        assert_eq!(signed, text("authorization"), "{}", text("name"));
    }
}

#[test]
fn a_signature_covers_what_is_sent() {
    let time = UNIX_EPOCH + Duration::from_secs(1_800_000_000);
    let credentials = Credentials::new(ID, KEY, Some("session".to_owned()), None, "test");
    for (url, region, service) in [
        (
            "https://bedrock-runtime.eu-west-3.amazonaws.com/model/a.b-v1%3A0/converse?b=2&a=%2F",
            "eu-west-3",
            "bedrock",
        ),
        (
            "https://bedrock-mantle.us-west-2.api.aws/anthropic/v1/messages?beta=true",
            "us-west-2",
            "bedrock-mantle",
        ),
        (
            "http://127.0.0.1:8080/openai/v1/responses",
            "us-east-1",
            "bedrock",
        ),
    ] {
        let mut request = request("POST", url, b"{\"stream\": true}");
        for (name, value) in [
            ("content-type", "application/json"),
            ("user-agent", "sdk/1"),
            ("x-amz-date", "20000101T000000Z"),
            ("x-amz-security-token", "of the client"),
            ("x-amzn-bedrock-trace", "ENABLED  FULL"),
        ] {
            request.headers_mut().insert(name, value.parse().unwrap());
        }
        auth().sign(&mut request, &credentials, time).unwrap();
        let authority = request.uri().authority().unwrap().to_string();
        let sent = request.headers().iter();
        let sent = sent.map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned()));
        let mut sent: Vec<(String, String)> = sent.collect();
        sent.push(("host".to_owned(), authority));
        let signer = sigv4::Signer {
            access_key_id: ID,
            secret_access_key: KEY,
            session_token: Some("session"),
            region,
            service,
        };
        let target = request.uri().path_and_query().unwrap().as_str();
        let check = |body: &[u8]| signer.check("POST", target, &sent, body);
        check(b"{\"stream\": true}").unwrap();
        assert!(check(b"{\"stream\": false}").is_err(), "another body");
    }
}

#[test]
fn regions_in_the_names_of_endpoints() {
    for (host, region) in [
        ("bedrock-runtime.us-east-1.amazonaws.com", Some("us-east-1")),
        (
            "bedrock-runtime-fips.us-gov-west-1.amazonaws.com",
            Some("us-gov-west-1"),
        ),
        (
            "bedrock-mantle.ap-southeast-2.api.aws",
            Some("ap-southeast-2"),
        ),
        (
            "vpce-0a1-2b.bedrock-runtime.eu-west-1.vpce.amazonaws.com",
            Some("eu-west-1"),
        ),
        (
            "bedrock-runtime.cn-north-1.amazonaws.com.cn",
            Some("cn-north-1"),
        ),
        ("example.amazonaws.com", None),
        ("us-east-1.example.com", None),
        ("127.0.0.1", None),
    ] {
        assert_eq!(region_in(host), region, "{host}");
    }
}

/// A response of STS. The key's id says how it was issued.
fn sts_response(action: &str, id: &str) -> Answer {
    let expires = SystemClock
        .now()
        .plus(Duration::from_secs(3_600))
        .to_rfc3339();
    let credentials = format!(
        "<Credentials><AccessKeyId>{id}</AccessKeyId><SecretAccessKey>{KEY}</SecretAccessKey>\
         <SessionToken>session</SessionToken><Expiration>{expires}</Expiration></Credentials>"
    );
    let body = format!(
        "<{action}Response xmlns=\"https://sts.amazonaws.com/doc/2011-06-15/\"><{action}Result>\
         {credentials}</{action}Result></{action}Response>"
    );
    (200, body)
}

fn sts(request: &Asked) -> Answer {
    let refuse = |why: &str| {
        let error = format!("<Error><Code>AccessDenied</Code><Message>{why}</Message></Error>");
        (403, format!("<ErrorResponse>{error}</ErrorResponse>"))
    };
    let mut fields = form(request.uri().query().unwrap_or_default());
    fields.extend(form(request.body()));
    let field = |name: &str| fields.get(name).map_or("", |value| &**value);
    if field("RoleArn") != ROLE || field("Version") != "2011-06-15" {
        return refuse("unknown role");
    }
    match field("Action") {
        "AssumeRoleWithWebIdentity" if field("WebIdentityToken") == "of-kubernetes" => {
            sts_response("AssumeRoleWithWebIdentity", "ASIAWEBIDENTITY0")
        }
        "AssumeRole" if field("ExternalId") == "ticket-1" && field("RoleSessionName") == "tyr" => {
            let headers = request.headers().iter();
            let headers = headers.map(|(name, value)| {
                let value = value.to_str().unwrap_or_default();
                (name.to_string(), value.to_owned())
            });
            let signer = sigv4::Signer {
                access_key_id: ID,
                secret_access_key: KEY,
                session_token: None,
                region: "us-east-1",
                service: "sts",
            };
            let target = request
                .uri()
                .path_and_query()
                .map_or("", |target| target.as_str());
            let headers: Vec<_> = headers.collect();
            match signer.check(request.method().as_str(), target, &headers, request.body()) {
                Ok(()) => sts_response("AssumeRole", "ASIAASSUMEDROLE0"),
                Err(why) => refuse(&why),
            }
        }
        _ => refuse("not allowed"),
    }
}

/// The services of a machine or container at AWS, and STS.
fn aws(request: &Asked) -> Answer {
    let expires = SystemClock
        .now()
        .plus(Duration::from_secs(3_600))
        .to_rfc3339();
    let issued = |id: &str| {
        let body = json!({"Code": "Success", "AccessKeyId": id, "SecretAccessKey": KEY,
            "Token": "session", "Expiration": expires});
        (200, body.to_string())
    };
    let header = |name: &str| {
        request
            .headers()
            .get(name)
            .map_or(&b""[..], |it| it.as_bytes())
    };
    let role = "/latest/meta-data/iam/security-credentials/";
    match (request.method().as_str(), request.uri().path()) {
        ("PUT", "/latest/api/token")
            if !header("x-aws-ec2-metadata-token-ttl-seconds").is_empty() =>
        {
            (200, "metadata-token".to_owned())
        }
        ("GET", path) if path.starts_with(role) => match header("x-aws-ec2-metadata-token") {
            b"metadata-token" if path == role => (200, "machine".to_owned()),
            b"metadata-token" => issued("ASIAMACHINE00000"),
            _ => (401, String::new()),
        },
        ("GET", "/container") => match header("authorization") {
            b"of-the-task" => issued("ASIACONTAINER000"),
            _ => (401, String::new()),
        },
        (_, "/") => sts(request),
        _ => (404, String::new()),
    }
}

#[tokio::test]
async fn credentials_are_found_as_the_sdks_find_them() {
    let url = mock(aws).await;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let profiles = format!(
        "[default]\naws_access_key_id = AKIDDEFAULT\naws_secret_access_key = {KEY}\n\
         [work]\naws_access_key_id = AKIDWORK\naws_secret_access_key = {KEY}\n\
         [settings]\nregion = eu-west-1\n"
    );
    std::fs::write(path("credentials"), profiles).unwrap();
    std::fs::write(path("token"), "of-kubernetes\n").unwrap();
    let (credentials, token) = (path("credentials"), path("token"));
    let files = ("AWS_SHARED_CREDENTIALS_FILE", &*credentials);
    let pair = [("AWS_ACCESS_KEY_ID", ID), ("AWS_SECRET_ACCESS_KEY", KEY)];
    let container = format!("{url}/container");
    let container = ("AWS_CONTAINER_CREDENTIALS_FULL_URI", &*container);
    let web_identity = [
        ("AWS_ROLE_ARN", ROLE),
        ("AWS_WEB_IDENTITY_TOKEN_FILE", &*token),
    ];
    let task = ("AWS_CONTAINER_AUTHORIZATION_TOKEN", "of-the-task");
    let role = Some(AwsRole {
        arn: ROLE.to_owned(),
        session_name: "tyr".to_owned(),
        external_id: Some("ticket-1".to_owned()),
    });
    let other = role.clone().map(|role| AwsRole {
        external_id: None,
        ..role
    });
    let (keys, profile) = (keys(), |name: &str| Some(name.to_owned()));
    let selected = |name| vec![files, ("AWS_PROFILE", name)];
    let of = |keys, profile, role| AwsAuth {
        keys,
        profile,
        role,
        ..auth()
    };
    for (aws, variables, expected) in [
        (of(None, None, None), vec![pair[0], pair[1], files], Ok(ID)),
        (of(None, None, None), vec![files], Ok("AKIDDEFAULT")),
        (auth(), selected("work"), Ok("AKIDWORK")),
        (auth(), selected("settings"), Ok("ASIAMACHINE00000")),
        (auth(), selected("lost"), Err("the profile 'lost'")),
        (
            of(None, profile("work"), None),
            vec![pair[0], pair[1], files],
            Ok("AKIDWORK"),
        ),
        (
            of(None, profile("none"), None),
            vec![files],
            Err("the profile 'none' has no credentials"),
        ),
        (
            of(None, None, None),
            web_identity.to_vec(),
            Ok("ASIAWEBIDENTITY0"),
        ),
        (
            of(None, None, None),
            vec![container, task],
            Ok("ASIACONTAINER000"),
        ),
        (of(None, None, None), vec![container], Err("not authorized")),
        (of(None, None, None), vec![], Ok("ASIAMACHINE00000")),
        (of(keys.clone(), None, role), vec![], Ok("ASIAASSUMEDROLE0")),
        (
            of(keys, None, other),
            vec![],
            Err("AccessDenied: not allowed"),
        ),
        (
            of(None, None, None),
            vec![("AWS_EC2_METADATA_DISABLED", "true")],
            Err("found none"),
        ),
    ] {
        // Nothing but the mock is asked.
        let mut all = vec![
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*url),
            ("AWS_ENDPOINT_URL_STS", &*url),
        ];
        all.extend(variables.iter().copied());
        let found = look_up(CloudMethod::Aws(aws), &all).await;
        let found = found.as_ref().map(|issued| match &issued.form {
            IssuedForm::Aws(credentials) => credentials.access_key_id(),
            IssuedForm::Header(..) => "a header",
        });
        match expected {
            Ok(id) => assert_eq!(found, Ok(id), "{variables:?}"),
            Err(text) => {
                let error = found.unwrap_err();
                assert!(error.contains(text) && !error.contains(KEY), "{error}");
            }
        }
    }
}

#[tokio::test]
async fn profiles_name_other_sources() {
    let url = mock(aws).await;
    let folder = tempfile::tempdir().unwrap();
    let path = |name: &str| folder.path().join(name).display().to_string();
    let key = json!({"Version": 1, "AccessKeyId": ID, "SecretAccessKey": KEY});
    std::fs::write(path("a key.json"), key.to_string()).unwrap();
    std::fs::write(path("token"), "of-kubernetes\n").unwrap();
    let (key, token) = (path("a key.json"), path("token"));
    let role = format!("role_arn = {ROLE}\nexternal_id = ticket-1\n");
    let config = format!(
        "[profile process]\ncredential_process = cat \"{key}\"\n\
         [profile failing]\ncredential_process = cat /nonexistent\n\
         [profile chain]\n{role}source_profile = process\n\
         [profile pod]\nrole_arn = {ROLE}\nweb_identity_token_file = {token}\n\
         [profile variables]\n{role}credential_source = Environment\n\
         [profile instance]\n{role}credential_source = Ec2InstanceMetadata\n\
         [profile other]\n{role}credential_source = Elsewhere\n\
         [profile circle]\n{role}source_profile = circle\n"
    );
    std::fs::write(path("config"), config).unwrap();
    let config = path("config");
    for (profile, expected) in [
        ("process", Ok(ID)),
        ("failing", Err("credential process failed")),
        ("chain", Ok("ASIAASSUMEDROLE0")),
        ("pod", Ok("ASIAWEBIDENTITY0")),
        ("variables", Ok("ASIAASSUMEDROLE0")),
        // The key of the machine is not the one that the role trusts.
        ("instance", Err("AccessDenied")),
        ("other", Err("`credential_source` cannot be 'Elsewhere'")),
        ("circle", Err("the profile 'circle' has no credentials")),
    ] {
        let given = [
            ("AWS_EC2_METADATA_SERVICE_ENDPOINT", &*url),
            ("AWS_ENDPOINT_URL_STS", &*url),
            ("AWS_CONFIG_FILE", &*config),
            ("AWS_SHARED_CREDENTIALS_FILE", "/nonexistent"),
            ("AWS_ACCESS_KEY_ID", ID),
            ("AWS_SECRET_ACCESS_KEY", KEY),
        ];
        let aws = AwsAuth {
            profile: Some(profile.to_owned()),
            ..auth()
        };
        let found = look_up(CloudMethod::Aws(aws), &given).await;
        let found = found.as_ref().map(|issued| match &issued.form {
            IssuedForm::Aws(credentials) => credentials.access_key_id(),
            IssuedForm::Header(..) => "a header",
        });
        match expected {
            Ok(id) => assert_eq!(found, Ok(id), "{profile}"),
            Err(text) => {
                let error = found.unwrap_err();
                assert!(error.contains(text) && !error.contains(KEY), "{error}");
            }
        }
    }
}

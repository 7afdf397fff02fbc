//! Checks signatures as AWS does: from the request alone, with code that the gateway does not
//! use. <https://docs.aws.amazon.com/IAM/latest/UserGuide/reference_sigv-create-signed-request.html>

use std::collections::BTreeMap;
use std::fmt::Write as _;

use ring::{digest, hmac};

/// What a request must be signed with.
pub struct Signer<'a> {
    pub access_key_id: &'a str,
    pub secret_access_key: &'a str,
    pub session_token: Option<&'a str>,
    pub region: &'a str,
    pub service: &'a str,
}

impl Signer<'_> {
    /// Says what is wrong with a request. `target`: its path and query as they came.
    pub fn check(
        &self,
        method: &str,
        target: &str,
        headers: &[(String, String)],
        body: &[u8],
    ) -> Result<(), String> {
        let mut named: BTreeMap<String, Vec<&str>> = BTreeMap::new();
        for (name, value) in headers {
            let values = named.entry(name.to_ascii_lowercase()).or_default();
            values.push(value.trim());
        }
        let one = |name: &str| match named.get(name).map(Vec::as_slice) {
            Some([value]) => Ok(*value),
            found => Err(format!("{name}: {found:?}")),
        };
        let authorization = one("authorization")?;
        let date = one("x-amz-date")?;
        let day = date.split('T').next().unwrap_or_default();
        let scope = format!("{day}/{}/{}/aws4_request", self.region, self.service);
        let start = format!(
            "AWS4-HMAC-SHA256 Credential={}/{scope}, ",
            self.access_key_id
        );
        let rest = authorization.strip_prefix(&start);
        let rest = rest.ok_or_else(|| format!("{authorization} is not for {start}"))?;
        let parts = rest.strip_prefix("SignedHeaders=");
        let parts = parts.and_then(|rest| rest.split_once(", Signature="));
        let (signed, signature) = parts.ok_or("malformed authorization")?;
        if self.session_token.is_some() && one("x-amz-security-token").ok() != self.session_token {
            return Err("another session token".to_owned());
        }
        let names: Vec<&str> = signed.split(';').collect();
        let must = |name: &&String| *name == "host" || name.starts_with("x-amz-");
        if let Some(name) = named
            .keys()
            .find(|name| must(name) && !names.contains(&&***name))
        {
            return Err(format!("{name} is not signed"));
        }
        let (path, query) = target.split_once('?').unwrap_or((target, ""));
        let mut query: Vec<String> = query.split('&').map(str::to_owned).collect();
        query.retain(|pair| !pair.is_empty());
        for pair in query.iter_mut().filter(|pair| !pair.contains('=')) {
            pair.push('=');
        }
        query.sort();
        let mut canonical = format!("{method}\n{}\n{}\n", encoded(path), query.join("&"));
        for name in &names {
            let values = named
                .get(*name)
                .ok_or_else(|| format!("{name} was not sent"))?;
            let values = values.join(",");
            let words = values.split_whitespace().collect::<Vec<_>>().join(" ");
            writeln!(canonical, "{name}:{words}").expect("a string takes everything");
        }
        write!(canonical, "\n{signed}\n{}", sha256(body)).expect("a string takes everything");
        let text = format!(
            "AWS4-HMAC-SHA256\n{date}\n{scope}\n{}",
            sha256(canonical.as_bytes())
        );
        let mut key = format!("AWS4{}", self.secret_access_key).into_bytes();
        for part in scope.split('/') {
            key = hmac_sha256(&key, part);
        }
        if hex::encode(hmac_sha256(&key, &text)) == signature {
            Ok(())
        } else {
            Err(format!(
                "the signature does not match this request:\n{canonical}"
            ))
        }
    }
}

fn encoded(path: &str) -> String {
    let mut text = String::new();
    for byte in path.bytes() {
        match byte {
            b'A'..=b'Z' | b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.' | b'_' | b'~' | b'/' => {
                text.push(char::from(byte));
            }
            other => write!(text, "%{other:02X}").expect("a string takes everything"),
        }
    }
    text
}

fn sha256(bytes: &[u8]) -> String {
    hex::encode(digest::digest(&digest::SHA256, bytes))
}

fn hmac_sha256(key: &[u8], text: &str) -> Vec<u8> {
    let key = hmac::Key::new(hmac::HMAC_SHA256, key);
    hmac::sign(&key, text.as_bytes()).as_ref().to_vec()
}

//! `tyr login`, `tyr logout` and `tyr token`: a virtual key for the person at this machine.

use std::fs;
use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::path::{Path, PathBuf};
use std::time::Duration;

use gateway_admin::client::{AdminClient, AdminClientError};
use gateway_config::file::TimestampText;
use gateway_config::sso::{challenge, random};
use gateway_config::{host_name, user_directory};
use gateway_net::clock::SystemClock;
use http::Method;
use policy::Clock;
use serde::{Deserialize, Serialize};
use serde_json::json;

use super::{CommandError, print_error};

/// Maximum size of the browser's request.
const HEAD_MAX: u64 = 64 * 1024;

/// How long the browser may take to send its request.
const READ_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Debug, clap::Args)]
pub(crate) struct LoginArguments {
    /// URL of the console.
    #[arg(long, default_value_t = super::node::default_url())]
    admin: String,
}

/// The content of `login.json`, which `tyr login` writes.
#[derive(Deserialize, Serialize)]
struct Login {
    /// The secret value of the virtual key.
    value: String,
    /// When the virtual key expires.
    expires_at: TimestampText,
    /// The bearer token of the session, for the admin API.
    session: String,
    /// The URL of the console; absent in the files of version 0.2.
    admin: Option<String>,
}

/// Prints the virtual key of `tyr login`.
pub(crate) fn token() -> Result<String, CommandError> {
    let stored = read().filter(|login| {
        let end = login.expires_at.at();
        end.is_some_and(|end| SystemClock.now() < end)
    });
    match stored {
        Some(login) => Ok(format!("{}\n", login.value)),
        None => Err(CommandError::CheckFailed(
            "no valid key is stored: run `tyr login`".to_owned(),
        )),
    }
}

/// Returns the session of `tyr login`, but only for the address that issued it. Another server could replay
/// the session.
pub(super) fn session(address: &str) -> Option<String> {
    let login = read()?;
    let is_own = login
        .admin?
        .eq_ignore_ascii_case(address.trim_end_matches('/'));
    is_own.then_some(login.session)
}

pub(super) fn admin_url() -> Option<String> {
    read()?.admin
}

/// Revokes the key of `tyr login`, and removes it from this machine.
pub(crate) fn logout(arguments: &LoginArguments) -> Result<String, CommandError> {
    let Some((login, file)) = read().zip(path()) else {
        return Ok("You are not signed in.\n".to_owned());
    };
    // Call the gateway that issued the key, because no other gateway knows the key.
    let client = AdminClient::without_token(login.admin.as_ref().unwrap_or(&arguments.admin));
    let body = json!({"value": login.value});
    client.send(Method::POST, "/session/logout", Some(&body))?;
    fs::remove_file(&file).map_err(|error| CommandError::not_written(&file, error))?;
    Ok("Your key is revoked, and you are signed out.\n".to_owned())
}

/// Signs a person in, and stores their virtual key.
pub(crate) fn login(arguments: &LoginArguments) -> Result<String, CommandError> {
    let failed =
        |what: &str, error: std::io::Error| CommandError::CheckFailed(format!("{what}: {error}"));
    let file = path().ok_or_else(|| {
        CommandError::CheckFailed("set HOME, so that the key can be stored".to_owned())
    })?;
    let admin = arguments.admin.trim_end_matches('/');
    let client = AdminClient::without_token(admin);
    // Check that the gateway is reachable, or the command would wait forever for the browser.
    if let Err(error @ (AdminClientError::Unreachable { .. } | AdminClientError::Address(_))) =
        client.send(Method::GET, "/livez", None)
    {
        return Err(error.into());
    }
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let listener = listener.map_err(|error| failed("cannot wait for the browser", error))?;
    let port = listener.local_addr();
    let port = port.map_err(|error| failed("cannot wait for the browser", error))?;
    let (verifier, state) = (random(), random());
    let query = form_urlencoded::Serializer::new(String::new())
        .append_pair("port", &port.port().to_string())
        .append_pair("challenge", &challenge(&verifier))
        .append_pair("state", &state)
        .append_pair(
            "device",
            &host_name().unwrap_or_else(|| "this machine".to_owned()),
        )
        .finish();
    print_error(&format!(
        "Open this page in a browser on this machine:\n{admin}/login?{query}"
    ));
    let code = loop {
        let (stream, _) = listener
            .accept()
            .map_err(|error| failed("cannot wait for the browser", error))?;
        // Ignore requests without the code: browsers also request icons, and other programs may connect.
        if let Some(code) = code_of(&stream, &state) {
            break code;
        }
    };
    let body = json!({"code": code, "verifier": verifier});
    let login = client.send(Method::POST, "/session/key", Some(&body))?;
    let mut login: Login = serde_json::from_value(login).map_err(|_| {
        CommandError::CheckFailed("unexpected sign-in response; check --admin".to_owned())
    })?;
    login.admin = Some(admin.to_owned());
    write(&file, &login).map_err(|error| failed(&file.display().to_string(), error))?;
    Ok(format!(
        "You have a virtual key until {}. `tyr token` prints it.\n",
        login.expires_at.0
    ))
}

/// Reads the browser's request and responds to it. Returns the sign-in code in its query, if the query also
/// has this login's `state`.
fn code_of(mut stream: &TcpStream, state: &str) -> Option<String> {
    stream.set_read_timeout(Some(READ_TIMEOUT)).ok()?;
    let mut line = String::new();
    BufReader::new(stream.take(HEAD_MAX))
        .read_line(&mut line)
        .ok()?;
    let query = line.split(' ').nth(1)?.strip_prefix("/?");
    let pairs = form_urlencoded::parse(query.unwrap_or_default().as_bytes());
    let pairs: std::collections::BTreeMap<_, _> = pairs.into_owned().collect();
    let code = pairs
        .get("code")
        .filter(|_| pairs.get("state").is_some_and(|it| it == state));
    let (status, text) = match code {
        Some(_) => (
            "200 OK",
            "You are signed in. Close this page and return to the command line.",
        ),
        None => ("404 Not Found", "This page is not part of a sign-in."),
    };
    let length = text.len();
    let response = format!(
        "HTTP/1.1 {status}\r\ncontent-type: text/plain\r\ncontent-length: {length}\r\n\
         connection: close\r\n\r\n{text}"
    );
    // A failed write does not matter, because the code has already arrived.
    let _ = stream.write_all(response.as_bytes());
    code.cloned()
}

fn path() -> Option<PathBuf> {
    Some(user_directory()?.join("tyr").join("login.json"))
}

fn read() -> Option<Login> {
    let text = fs::read_to_string(path()?).ok()?;
    serde_json::from_str(&text).ok()
}

/// Writes a new file that only its owner can read.
fn write(file: &Path, login: &Login) -> std::io::Result<()> {
    if let Some(directory) = file.parent() {
        fs::create_dir_all(directory)?;
    }
    match fs::remove_file(file) {
        Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
        _ => {}
    }
    super::init::write_new(file, &serde_json::to_string(login)?)
}

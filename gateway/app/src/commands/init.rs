//! `tyr init`, and the configuration of `tyr serve` without one.

use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use gateway_config::Environment;
use gateway_entities::{new_admin_token, new_virtual_key};
use gateway_import::public_providers;
use gateway_net::clock::SystemClock;
use policy::Clock;

use super::CommandError;
use super::starter::{Starter, StarterProvider};

/// The configuration without `--conf`.
const USUAL: &str = "conf/tyr.yaml";

/// The file that `tyr init` writes.
const FIRST: &str = "tyr.yaml";

const DATA_DIR: &str = "data";
const DATABASE: &str = "data/tyr.db";

/// The file with the key that was made at the first start.
const KEY_FILE: &str = "virtual-key";

/// Writes a first configuration to a new file.
pub(crate) fn init(path: &Path) -> Result<String, CommandError> {
    let mut providers = found();
    let servers = super::local_servers::find(variable);
    let is_ready = !providers.is_empty() || !servers.is_empty();
    if !is_ready {
        // An example that works as soon as its variable is set.
        providers = known().filter(|one| one.name() == "openai").collect();
    }
    let (key, token) = (new_virtual_key(), new_admin_token());
    let starter = Starter {
        providers: &providers,
        servers: &servers,
        key: key.expose(),
        admin_token: Some(token.expose()),
        encryption_key: Some(&hex::encode(rand::random::<[u8; 32]>())),
        data_dir: Path::new(DATA_DIR),
        database: Path::new(DATABASE),
        about: "The configuration of a Tyr node, written by `tyr init`.\n\
                `tyr check --conf FILE` checks it; a running node applies changes by itself.",
    };
    write_new(path, &starter.to_yaml()).map_err(|error| not_written(path, &error))?;
    let mut text = format!("written: {}\n", path.display());
    for server in &servers {
        text += &format!(
            "added {}, which runs on port {} of this machine\n",
            server.profile, server.port
        );
    }
    if !is_ready {
        let variables = providers.iter().map(StarterProvider::key_variable);
        let variables: Vec<&str> = variables.collect();
        text += &format!("set {} to the key of your provider\n", variables.join(", "));
    }
    text += &format!("\nstart:  tyr serve --conf {}\n", path.display());
    text += "console: http://127.0.0.1:9090/, with the token under `admin` in the file\n";
    text += &starter.request(key.expose());
    Ok(text)
}

/// Returns the configuration file of commands without `--conf`. It may not exist.
pub(crate) fn usual_configuration() -> PathBuf {
    let mut files = [USUAL, FIRST].into_iter().map(PathBuf::from);
    let found = files.find(|file| file.exists());
    found.unwrap_or_else(|| USUAL.into())
}

/// Returns the configuration to serve with if none was named: the usual file, or one that is
/// made from the environment. The error is for the operator.
pub(crate) fn default_configuration() -> Result<PathBuf, String> {
    let usual = usual_configuration();
    if usual.exists() {
        return Ok(usual);
    }
    let providers = found();
    if providers.is_empty() {
        return Err(format!(
            "no configuration at {USUAL} or {FIRST}: name one with --conf, write one with `tyr init`, or set \
             the variable of a provider's key, such as OPENAI_API_KEY"
        ));
    }
    let home = home().ok_or("set HOME, or name a configuration with --conf")?;
    prepare(&home, &providers).map_err(|error| not_written(&home, &error).to_string())
}

/// Writes the configuration to the node's directory. The environment may have changed since the last
/// start, so the file is always replaced; the key stays.
fn prepare(home: &Path, providers: &[StarterProvider]) -> io::Result<PathBuf> {
    fs::DirBuilder::new()
        .recursive(true)
        .mode(0o700)
        .create(home)?;
    let key_file = home.join(KEY_FILE);
    let key = new_virtual_key();
    let is_new = match write_new(&key_file, key.expose()) {
        Ok(()) => true,
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => false,
        Err(error) => return Err(error),
    };
    // Versions before 0.3 created the database beside the data directory.
    let former = Some(home.join("tyr.db")).filter(|path| path.exists());
    let database = former.unwrap_or_else(|| home.join(DATABASE));
    let reference = format!("file.{}", key_file.display());
    let starter = Starter {
        providers,
        servers: &[],
        key: &reference,
        admin_token: None,
        encryption_key: None,
        data_dir: &home.join(DATA_DIR),
        database: &database,
        about: "Written by `tyr serve` at each start without a configuration.\n\
                `tyr init` writes a file of your own.",
    };
    let path = home.join("tyr.yaml");
    durable_file::replace_shared_file(&path, starter.to_yaml().as_bytes())?;
    let names: Vec<&str> = providers.iter().map(StarterProvider::name).collect();
    let mut text = format!(
        "No configuration was named. Tyr uses the providers whose keys are in the environment: {}.\n\
         Its data and its configuration are in {}. For the console, write a file with `tyr init`.\n",
        names.join(", "),
        home.display()
    );
    text += &if is_new {
        starter.request(key.expose())
    } else {
        format!("Its virtual key is in {}.\n", key_file.display())
    };
    // Without a reader the node still serves.
    let _ = writeln!(io::stderr().lock(), "{text}");
    Ok(path)
}

/// All providers with models, in the order of their names.
fn known() -> impl Iterator<Item = StarterProvider> {
    let today = SystemClock.now().to_date();
    let providers = public_providers().into_iter();
    let providers = providers.map(move |one| StarterProvider::new(one, &today, variable));
    providers.filter(StarterProvider::has_models)
}

/// Those whose keys are in the environment.
fn found() -> Vec<StarterProvider> {
    known()
        .filter(|one| variable(one.key_variable()).is_some())
        .collect()
}

/// Returns an environment variable that is set and not empty.
fn variable(name: &str) -> Option<String> {
    Environment::of_process()
        .secret(&format!("env.{name}"))
        .ok()
}

/// The directory for a node that was started without a configuration.
fn home() -> Option<PathBuf> {
    let data = variable("XDG_DATA_HOME").map(PathBuf::from);
    let data = data.or_else(|| Some(PathBuf::from(variable("HOME")?).join(".local/share")));
    Some(data?.join("tyr"))
}

/// Writes a file that only its owner can read. Fails if it exists.
pub(super) fn write_new(path: &Path, text: &str) -> io::Result<()> {
    let mut file = OpenOptions::new()
        .write(true)
        .create_new(true)
        .mode(0o600)
        .open(path)?;
    file.write_all(text.as_bytes())
}

fn not_written(path: &Path, error: &io::Error) -> CommandError {
    match error.kind() {
        io::ErrorKind::AlreadyExists => {
            CommandError::not_written(path, "it exists already; name another file")
        }
        _ => CommandError::not_written(path, error),
    }
}

//! Refuses a start from the wrong working directory.
//!
//! `server.data_dir` and `store.path` may be relative. From another directory, a node would create them
//! anew: spent budgets would admit requests, and revoked keys would be valid. So the start fails if
//! `data_dir` is missing here, but exists beside the configuration or where that configuration was last
//! started. It also fails if a node that has run before lacks its database.

use std::ffi::OsString;
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::{env, fs};

use anyhow::{Context, bail};
use gateway_config::{StartupConfig, StoreSettings};
use policy::KeyHash;

/// The file of a data directory that shows that a node has run there.
const NODE_KEY: &str = "node-key";

/// Fails if the node's data exists in another directory. Otherwise records the working directory for the
/// next start.
pub(super) fn check(conf: &Path, startup: &StartupConfig) -> anyhow::Result<()> {
    let data_dir = &startup.data_dir;
    let database = match &startup.store {
        StoreSettings::Sqlite { path } => Some(path).filter(|path| path.is_relative()),
        StoreSettings::Postgres(_) => None,
    };
    if data_dir.is_absolute() && database.is_none() {
        return Ok(());
    }
    let here = env::current_dir().context("cannot read the working directory")?;
    let conf = std::path::absolute(conf)?;
    let memo = memo_file(&conf);
    let last = memo.as_ref().and_then(|memo| fs::read(memo).ok());
    let last = last.map(|bytes| PathBuf::from(OsString::from_vec(bytes)));
    // `conf` may be a directory or a file, so check both the path and its parent.
    for other in conf.ancestors().take(2).chain(last.as_deref()) {
        if !data_dir.exists() && other.join(data_dir).join(NODE_KEY).exists() {
            bail!(
                "server.data_dir `{}` is missing in the working directory, but exists in {}: start the node there, \
                 or set an absolute path. For a new node, create the directory",
                data_dir.display(),
                other.display()
            );
        }
    }
    if let Some(database) = database
        && !database.exists()
        && data_dir.is_absolute()
        && !here.join(database).starts_with(data_dir)
        && data_dir.join(NODE_KEY).exists()
    {
        bail!(
            "store.path `{}` is missing in the working directory, although this node has run before: start it in \
             its former directory, or set an absolute path. For a new database, create an empty file",
            database.display()
        );
    }
    if let Some(memo) = memo.filter(|_| data_dir.is_relative() && conf.parent() != Some(&here)) {
        let written = memo.parent().map_or(Ok(()), fs::create_dir_all);
        if let Err(error) = written.and_then(|()| fs::write(&memo, here.as_os_str().as_bytes())) {
            tracing::debug!(%error, "cannot remember the working directory");
        }
    }
    Ok(())
}

/// Returns the file with the last working directory of a configuration.
fn memo_file(conf: &Path) -> Option<PathBuf> {
    let state = env::var_os("XDG_STATE_HOME").map(PathBuf::from);
    let state = state.or_else(|| Some(env::home_dir()?.join(".local/state")))?;
    let name = hex::encode(KeyHash::new(conf.as_os_str().as_bytes()).0);
    Some(state.join("tyr/working-directories").join(name))
}

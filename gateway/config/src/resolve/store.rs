//! `store`, `retention` and `encryption`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use cluster_store::{Archive, PostgresConfig, Retention};

use super::Checks;
use super::export::ExportSettings;
use super::server::LEAST_KEY;
use crate::encryption::KeyRing;
use crate::file::{
    AddressText, ConfigFile, DurationText, SecretText, Store, StoreTlsMode, StoreType,
};
use crate::problem::FieldPath;
use crate::reference::References;

/// The database for usage records, counters, and the entities that the admin API creates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StoreSettings {
    /// A database file.
    Sqlite {
        /// Relative to the working directory.
        path: PathBuf,
    },
    /// A Postgres server.
    Postgres(Box<PostgresSettings>),
}

/// A Postgres server and how to reach it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PostgresSettings {
    /// The URL `postgres://…`, which may contain a password. An `env.` or `file.` reference is read at each
    /// connection. The URL replaces `host`, `port`, `user` and `database`.
    pub url: Option<SecretText>,
    /// The server's name or address.
    pub host: String,
    pub port: u16,
    pub user: String,
    pub database: String,
    /// The schema of Tyr's tables. `None` uses the schema in the URL, else the server's default.
    pub schema: Option<String>,
    /// The password, or an `env.` or `file.` reference to it that is read at each connection.
    pub password: Option<SecretText>,
    /// The TLS mode. `None` uses the mode in the URL, else a default that depends on the host.
    pub tls: Option<StoreTlsMode>,
    /// The CAs of the server's certificate as PEM, or an `env.` or `file.` reference that is read at each
    /// connection. `None` trusts the public CAs.
    pub ca: Option<String>,
    /// Maximum number of connections.
    pub pool: usize,
    /// If true, an older schema is migrated at startup.
    pub migrate: bool,
}

/// Where a database without `store.path` was before version 0.6, whatever `server.data_dir` was.
const FORMER_PATH: &str = "data/tyr.db";
/// Postgres allows 97 connections by default, which is enough for 30 nodes and two that replace others.
const DEFAULT_POOL: u16 = 3;
const DEFAULT_PORT: u16 = 5_432;
const DEFAULT_NAME: &str = "tyr";

/// Resolves `store`. Commands pass false for `is_for_node`, so that a missing database file does not
/// stop a restore.
pub(super) fn store(
    checks: &mut Checks<'_>,
    file: &ConfigFile,
    is_for_node: bool,
) -> StoreSettings {
    let store = &file.store;
    let at = FieldPath::root().key("store");
    match store.kind {
        StoreType::Sqlite => {
            refuse(checks, &at, of_postgres(store), "postgres");
            StoreSettings::Sqlite {
                path: match &store.path {
                    Some(_) => text(checks, &at.key("path"), &store.path, "").into(),
                    None => default_path(checks, file, is_for_node),
                },
            }
        }
        StoreType::Postgres => {
            refuse(checks, &at, vec![("path", store.path.is_some())], "sqlite");
            StoreSettings::Postgres(Box::new(postgres(checks, &at, store)))
        }
    }
}

/// Returns `tyr.db` in `server.data_dir`, so that one volume or backup has all data of a node. Reports
/// a used directory without that file, because its database is probably still at `FORMER_PATH`.
fn default_path(checks: &mut Checks<'_>, file: &ConfigFile, is_for_node: bool) -> PathBuf {
    let at = FieldPath::root().key("server").key("data_dir");
    let Some(data_dir) = checks.read(&at, &file.server.data_dir.0).map(PathBuf::from) else {
        return PathBuf::new();
    };
    let path = data_dir.join("tyr.db");
    let is_moved =
        data_dir != Path::new("data") && (is_for_node || Path::new(FORMER_PATH).exists());
    if is_moved && !path.exists() && ::cluster::has_had_node(&data_dir) {
        let message = format!(
            "has been used by a node, but has no `tyr.db`: stop Tyr and move `{FORMER_PATH}*` from its working directory there, \
             or set `store.path`. For a new database, create an empty file"
        );
        checks.problem(&at, message);
    }
    path
}

/// The minimum retention. A late usage record is recognized as a duplicate only while the first copy is
/// stored.
const LEAST_KEPT: Duration = Duration::from_secs(24 * 3_600);

const CONTENT_KEPT: Duration = Duration::from_secs(7 * 24 * 3_600);

/// Resolves `retention`. The node name `node` becomes part of the names of archive files.
pub(super) fn retention(
    checks: &mut Checks<'_>,
    file: &ConfigFile,
    node: &str,
    export: Option<&ExportSettings>,
) -> Retention {
    let at = FieldPath::root().key("retention");
    let archive = file.retention.archive.as_ref();
    let archive = archive.and_then(|text| checks.read(&at.key("archive"), &text.0));
    let mut kept = |name: &str, length: &Option<DurationText>| {
        let length = length.as_ref()?.get();
        if length < LEAST_KEPT {
            checks.problem(&at.key(name), "must be at least `1d`");
        }
        Some(length)
    };
    let retention = Retention {
        usage: kept("usage", &file.retention.usage),
        daily_sums: kept("daily_sums", &file.retention.daily_sums),
        audit: kept("audit", &file.retention.audit),
        content: kept("content", &file.retention.content).or(Some(CONTENT_KEPT)),
        archive: archive.map(|directory| Archive::new(Path::new(&directory), node)),
        export: export.map(|it| it.url.clone()),
    };
    if retention
        .daily_sums
        .is_some_and(|sums| retention.usage.is_none_or(|records| sums < records))
    {
        let message = "must be at least as long as `retention.usage`, whose default is forever";
        checks.problem(&at.key("daily_sums"), message);
    }
    retention
}

fn of_postgres(store: &Store) -> Vec<(&'static str, bool)> {
    let mut fields = of_parts(store);
    fields.extend([
        ("url", store.url.is_some()),
        ("password", store.password.is_some()),
        ("schema", store.schema.is_some()),
        ("tls", store.tls.is_some()),
        ("pool", store.pool.is_some()),
    ]);
    fields
}

fn of_parts(store: &Store) -> Vec<(&'static str, bool)> {
    vec![
        ("host", store.host.is_some()),
        ("port", store.port.is_some()),
        ("user", store.user.is_some()),
        ("database", store.database.is_some()),
    ]
}

fn refuse(checks: &mut Checks<'_>, at: &FieldPath, fields: Vec<(&str, bool)>, owner: &str) {
    for (name, _) in fields.into_iter().filter(|(_, given)| *given) {
        checks.problem(&at.key(name), format!("needs `type: {owner}`"));
    }
}

fn postgres(checks: &mut Checks<'_>, at: &FieldPath, store: &Store) -> PostgresSettings {
    match (&store.url, &store.host) {
        (Some(_), _) => {
            for (name, _) in of_parts(store).into_iter().filter(|(_, given)| *given) {
                checks.problem(&at.key(name), "cannot be combined with `url`");
            }
        }
        (None, None) => checks.problem(at, "`type: postgres` needs `url` or `host`"),
        (None, Some(_)) => {}
    }
    if let Some(url) = &store.url {
        let text = checks.read(&at.key("url"), &url.0);
        let scheme =
            |text: &str| text.starts_with("postgres://") || text.starts_with("postgresql://");
        match text.as_deref().map(|text| (scheme(text), text)) {
            Some((false, _)) => checks.problem(&at.key("url"), "must begin with postgres://"),
            Some((true, text)) => {
                if let Err(error) = PostgresConfig::from_url(text) {
                    checks.problem(&at.key("url"), error.to_string());
                }
            }
            None => {}
        }
    }
    if let Some(password) = &store.password {
        checks.secret(&at.key("password"), &password.0, 1);
    }
    let tls = store.tls.as_ref();
    let ca = tls.and_then(|tls| tls.ca.as_ref());
    if let Some(ca) = ca {
        checks.read(&at.key("tls").key("ca"), &ca.0);
    }
    PostgresSettings {
        url: store.url.clone(),
        host: text(checks, &at.key("host"), &store.host, ""),
        port: store.port.unwrap_or(DEFAULT_PORT),
        user: text(checks, &at.key("user"), &store.user, DEFAULT_NAME),
        database: text(checks, &at.key("database"), &store.database, DEFAULT_NAME),
        schema: schema(checks, &at.key("schema"), store),
        password: store.password.clone(),
        tls: tls.and_then(|tls| tls.mode),
        ca: ca.map(|ca| ca.0.clone()),
        pool: usize::from(store.pool.unwrap_or(DEFAULT_POOL)),
        migrate: store.migrate,
    }
}

fn schema(checks: &mut Checks<'_>, at: &FieldPath, store: &Store) -> Option<String> {
    let name = checks.read(at, &store.schema.as_ref()?.0)?;
    // Postgres would truncate a longer name.
    if !(1..=63).contains(&name.len()) || name.starts_with("pg_") {
        checks.problem(at, "must have 1 to 63 bytes, and not begin with `pg_`");
    }
    Some(name)
}

fn text(
    checks: &mut Checks<'_>,
    at: &FieldPath,
    text: &Option<AddressText>,
    default: &str,
) -> String {
    match text {
        Some(text) => checks.read(at, &text.0).unwrap_or_default(),
        None => default.to_owned(),
    }
}

/// Resolves the keys that encrypt secrets at rest. The result is empty if a key is invalid, or if `env.` and
/// `file.` references are skipped.
pub(super) fn encryption(checks: &mut Checks<'_>, file: &ConfigFile) -> KeyRing {
    let keys = &file.encryption.keys;
    let all = FieldPath::root().key("encryption").key("keys");
    let mut ids = BTreeMap::new();
    let mut ring = Vec::with_capacity(keys.len());
    let before = checks.problems.len();
    for (index, key) in keys.iter().enumerate() {
        let at = all.index(index);
        checks.once(&mut ids, "encryption key", &key.id, &at.key("id"));
        let secret = checks.secret(&at.key("value"), &key.value.0, LEAST_KEY);
        ring.push((key.id.clone(), secret));
    }
    let read = matches!(checks.references, References::Resolve(_));
    if !read || checks.problems.len() > before {
        return KeyRing::default();
    }
    let ring = checks
        .ok_or_report(&all, KeyRing::new(ring))
        .unwrap_or_default();
    match super::site::storage_keys(checks, file) {
        Some(keys) => ring.with_site_keys(keys),
        None => ring,
    }
}

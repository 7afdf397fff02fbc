//! `store`, `retention`, `export` and `encryption`.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::auth::ProviderAuth;
use super::text::{ASCII_NAME, AddressText, DurationText, SecretText};

/// The database for usage records and for entities of the admin API. Read at
/// startup only.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Store {
    /// The kind of store.
    #[serde(rename = "type")]
    pub kind: StoreType,
    /// SQLite: the database file, relative to the working directory. Default: `tyr.db` in
    /// `server.data_dir`.
    pub path: Option<AddressText>,
    /// Postgres: `postgres://user:password@host:5432/database`. With several hosts, as in
    /// `@a:5432,b:5432/`, Tyr uses the writable one. Percent-encode `/`, `?` and `%` in the password.
    /// Set either this or `host`. `password`, `schema` and `tls` override the URL.
    pub url: Option<SecretText>,
    /// Postgres: the server's name or address, or the directory of its socket. Commas separate
    /// several servers. Set either this or `url`.
    pub host: Option<AddressText>,
    /// Postgres: the server's port; default: 5432.
    #[schemars(range(min = 1, max = 65_535))]
    pub port: Option<u16>,
    /// Postgres: the user; default: `tyr`.
    pub user: Option<AddressText>,
    /// Postgres: the password. It is reread for each connection, and overrides the one in `url`.
    pub password: Option<SecretText>,
    /// Postgres: the database; default: `tyr`.
    pub database: Option<AddressText>,
    /// Postgres: the schema of Tyr's tables, which is created if it is missing; default:
    /// the one in `url`, else the server's `search_path`.
    pub schema: Option<AddressText>,
    /// Postgres: encryption of the connection; default: the mode in `url`, else
    /// `disable` for a server on the same machine and `verify-full` for others.
    pub tls: Option<StoreTls>,
    /// Postgres: maximum number of connections. Default: 3.
    #[schemars(range(min = 1, max = 1_000))]
    pub pool: Option<u16>,
    /// If true, the node migrates an older database schema at startup. If false, it refuses to start
    /// instead.
    pub migrate: bool,
}

impl Default for Store {
    fn default() -> Self {
        Store {
            kind: StoreType::Sqlite,
            path: None,
            url: None,
            host: None,
            port: None,
            user: None,
            password: None,
            database: None,
            schema: None,
            tls: None,
            pool: None,
            migrate: true,
        }
    }
}

/// The kind of store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[schemars(inline)]
pub enum StoreType {
    /// A database file on this machine.
    Sqlite,
    /// A Postgres server.
    Postgres,
}

/// Encryption of the connection to Postgres.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StoreTls {
    /// The required level of encryption; default: the mode in `url`, else `verify-full`, or `disable`
    /// on the same machine.
    pub mode: Option<StoreTlsMode>,
    /// CAs that may sign the server's certificate, PEM: `file.PATH`, `env.NAME` or the text itself;
    /// default: public CAs.
    pub ca: Option<AddressText>,
}

/// The required level of encryption, as in Postgres' `sslmode`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(rename_all = "kebab-case")]
#[schemars(inline)]
pub enum StoreTlsMode {
    /// Unencrypted.
    Disable,
    /// Like `require` if the server offers TLS, otherwise unencrypted.
    Prefer,
    /// Encrypted; the server's certificate is not verified.
    Require,
    /// Encrypted; the certificate must be signed by a trusted CA.
    VerifyCa,
    /// Encrypted; the certificate must be signed and must name the host.
    VerifyFull,
}

/// How long usage records and the audit log are kept. Read at startup only.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Retention {
    /// How long usage records are kept, at least `1d`. Counters of limits and the daily sums of
    /// reports are not affected. With `export`, a record stays until it is exported. Default: forever.
    pub usage: Option<DurationText>,
    /// How long the reports' sums per UTC day are kept; at least as long as `usage`. They contain end
    /// users' names. Default: forever.
    pub daily_sums: Option<DurationText>,
    /// How long rows of the audit log are kept, at least `1d`. The remaining rows stay verifiable.
    /// Default: forever.
    pub audit: Option<DurationText>,
    /// A directory that receives expired rows of the audit log as JSON Lines, in files such as
    /// `audit-2026-12-NODE.jsonl`. While it is not writable, rows stay in the store. After a failure, a
    /// row can appear twice. If it is set, usage records are removed only with `export`. Default: no archive.
    pub archive: Option<AddressText>,
    /// How long the content log is kept. It is never archived. Default: `7d`.
    pub content: Option<DurationText>,
}

/// The export of all usage records to S3 or a directory. Read at startup only.
#[serde_with::skip_serializing_none]
#[derive(Clone, Debug, PartialEq, Eq, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Export {
    /// `s3://BUCKET/PREFIX`, or `file:///DIRECTORY`. The nodes of a cluster must share the directory. A new URL
    /// starts a new export, with all records that the database has.
    pub url: AddressText,
    /// S3: the bucket's region; default: `AWS_REGION`, or `us-east-1` with `endpoint`.
    pub region: Option<AddressText>,
    /// S3: the address of a server other than AWS, such as `http://minio:9000`. It must support
    /// `If-None-Match` on uploads. `http://` works only for a private address.
    pub endpoint: Option<AddressText>,
    /// S3: the keys, profile or role, with the AWS fields of a provider's `auth`; default: the credentials that
    /// the AWS SDKs would find.
    pub auth: Option<ProviderAuth>,
    /// The time between two files, from `1s` to `12h`. Default: `1m`.
    pub every: Option<DurationText>,
}

/// Keys that encrypt secrets at rest.
#[derive(Clone, Debug, Default, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct Encryption {
    /// The first key encrypts; all keys decrypt. Without any, the admin API cannot create providers
    /// and the audit log is not signed.
    pub keys: Vec<EncryptionKey>,
}

/// A key that encrypts secrets at rest.
#[derive(Clone, Debug, Deserialize, Serialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct EncryptionKey {
    /// The key's id, stored with each encrypted value.
    #[schemars(regex(pattern = ASCII_NAME))]
    pub id: String,
    /// The key: 32 or more characters.
    pub value: SecretText,
}

//! The settings of a Postgres connection.
//!
//! Neither `Debug` output nor errors contain a password.

use std::fmt;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;

use tokio_postgres::config::ChannelBinding;

use super::url_parameters;

/// A Postgres database. [`PostgresConfig::new`] and [`PostgresConfig::from_url`] fill in the
/// defaults; every field may be set afterwards.
#[derive(Clone)]
pub struct PostgresConfig {
    /// Host names, IP addresses, or directories of Unix sockets, which begin with `/` and use no
    /// TLS. The node uses the host that accepts writes.
    pub(super) hosts: Vec<String>,
    /// One port for all hosts, or one for each.
    pub(super) ports: Vec<u16>,
    pub user: String,
    pub database: String,
    /// The schema of the tables, which a migration creates. Default: the server's `search_path`.
    pub schema: Option<String>,
    /// Command-line options for the server, such as Neon's `endpoint=…`.
    pub(super) options: Option<String>,
    /// The password of `user`. `None` if the server requires none.
    pub password: Option<String>,
    /// The TLS mode. The default is `VerifyFull`, or `Disable` for the same machine (see
    /// [`TlsMode::default_for`]).
    pub tls: TlsMode,
    /// Certificate authorities (PEM) for the server, instead of the public ones.
    pub ca_pem: Option<String>,
    /// A file with CA certificates, used if `ca_pem` is not set. As in libpq, every mode with TLS
    /// then verifies the CA.
    pub(super) ca_file: Option<PathBuf>,
    pub(super) client_certificate: Option<ClientCertificate>,
    /// Whether the login is bound to the TLS connection (SCRAM channel binding). By default it is,
    /// if the server supports that.
    pub(super) channel_binding: ChannelBinding,
    /// Maximum number of connections, at least 1. Default: 3.
    pub pool: usize,
    /// Migrates an older schema at the start (default). If false, an older schema is an error.
    pub migrate: bool,
    /// If set, it is called for each new connection to get the current hosts, login and TLS settings.
    pub source: Option<ConfigSource>,
}

/// The PEM files with which the node authenticates.
#[derive(Clone, Debug)]
pub(super) struct ClientCertificate {
    pub(super) chain: PathBuf,
    pub(super) key: PathBuf,
}

/// Reads the settings again, so that URL, password and CA may change while the node runs.
#[derive(Clone)]
pub struct ConfigSource(Arc<dyn Fn() -> Result<PostgresConfig, String> + Send + Sync>);

/// The encryption and verification of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsMode {
    /// No encryption.
    Disable,
    /// Like `Require` if the server offers TLS, otherwise not encrypted.
    Prefer,
    /// Encrypted, without verification of the server.
    Require,
    /// Encrypted, with a certificate of a trusted authority for any name.
    VerifyCa,
    /// Encrypted, with a certificate of a trusted authority for this host.
    VerifyFull,
}

/// A connection URL is invalid. The message repeats no part of it, because it may contain a
/// password.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PostgresUrlError {
    #[error("expected postgres://user:password@host:port/database")]
    Form,
    #[error("the user is missing: postgres://USER@host/database")]
    NoUser,
    #[error("the port is not a number from 1 to 65535")]
    Port,
    #[error("name one port for all hosts, or one for each host")]
    PortCount,
    #[error("a % is not followed by two hexadecimal digits, or the text is not UTF-8")]
    Escape,
    #[error("sslmode must be disable, allow, prefer, require, verify-ca or verify-full")]
    SslMode,
    #[error("channel_binding must be disable, prefer or require")]
    ChannelBinding,
    #[error("sslkey needs sslcert")]
    KeyWithoutCertificate,
    #[error("the parameter {0} is not supported")]
    Unsupported(&'static str),
    #[error(
        "a parameter is unknown; Tyr reads sslmode, sslrootcert, sslcert, sslkey, channel_binding, \
         options, schema, host, port, user, password and dbname"
    )]
    Option,
}

const DEFAULT_POOL: usize = 3;
const DEFAULT_PORT: u16 = 5432;

impl PostgresConfig {
    /// Creates a configuration with defaults: no password, TLS by host, 4 connections, migrations
    /// on. Commas separate `hosts`.
    pub fn new(
        hosts: &str,
        port: u16,
        user: impl Into<String>,
        database: impl Into<String>,
    ) -> Self {
        let hosts = split_hosts(hosts);
        Self {
            tls: TlsMode::default_for(&hosts),
            hosts,
            ports: vec![port],
            user: user.into(),
            database: database.into(),
            password: None,
            schema: None,
            options: None,
            ca_pem: None,
            ca_file: None,
            client_certificate: None,
            channel_binding: ChannelBinding::Prefer,
            pool: DEFAULT_POOL,
            migrate: true,
            source: None,
        }
    }

    /// Parses `postgres://user:password@host:port,host:port/database?sslmode=verify-full`. Reserved
    /// characters are written as `%XX`; a socket directory is `?host=/run/postgresql`.
    pub fn from_url(url: &str) -> Result<Self, PostgresUrlError> {
        let rest = ["postgres://", "postgresql://"]
            .iter()
            .find_map(|scheme| url.strip_prefix(scheme))
            .ok_or(PostgresUrlError::Form)?;
        let (rest, options) = rest.split_once('?').unwrap_or((rest, ""));
        let (authority, database) = rest.split_once('/').unwrap_or((rest, ""));
        let (login, place) = authority.rsplit_once('@').unwrap_or(("", authority));
        let (user, password) = match login.split_once(':') {
            Some((user, password)) => (user, Some(password)),
            None => (login, None),
        };
        let user = unescaped(user)?;
        if user.is_empty() && !url_parameters::has_user(options) {
            return Err(PostgresUrlError::NoUser);
        }
        let servers = place.split(',').map(str::trim).map(host_and_port);
        let (hosts, ports) = servers.collect::<Result<(Vec<_>, Vec<_>), _>>()?;
        let mut config = Self {
            hosts,
            ports,
            ..Self::new("", DEFAULT_PORT, user, unescaped(database)?)
        };
        config.password = password.map(unescaped).transpose()?;
        url_parameters::apply(options, &mut config)?;
        if config.database.is_empty() {
            config.database.clone_from(&config.user);
        }
        if config.hosts.iter().any(String::is_empty) {
            return Err(PostgresUrlError::Form);
        }
        if ![1, config.hosts.len()].contains(&config.ports.len()) {
            return Err(PostgresUrlError::PortCount);
        }
        Ok(config)
    }

    /// Returns each host with its port.
    pub(super) fn servers(&self) -> impl Iterator<Item = (&str, u16)> {
        self.hosts
            .iter()
            .map(String::as_str)
            .zip(self.ports.iter().copied().cycle())
    }

    pub(super) fn has_only_sockets(&self) -> bool {
        self.hosts.iter().all(|host| host.starts_with('/'))
    }
}

impl fmt::Debug for PostgresConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PostgresConfig")
            .field("hosts", &self.hosts)
            .field("ports", &self.ports)
            .field("user", &self.user)
            .field("database", &self.database)
            .field("schema", &self.schema)
            .field("password", &self.password.is_some())
            .field("tls", &self.tls)
            .field("ca_pem", &self.ca_pem.is_some())
            .field("pool", &self.pool)
            .field("migrate", &self.migrate)
            .finish()
    }
}

/// Splits host and port, with the default port if there is none. IPv6 addresses are in brackets.
fn host_and_port(place: &str) -> Result<(String, u16), PostgresUrlError> {
    let (host, port) = match place.strip_prefix('[') {
        Some(rest) => {
            let (host, port) = rest.split_once(']').ok_or(PostgresUrlError::Form)?;
            if !port.is_empty() && !port.starts_with(':') {
                return Err(PostgresUrlError::Form);
            }
            (host, port.strip_prefix(':'))
        }
        None => match place.split_once(':') {
            Some((host, port)) => (host, Some(port)),
            None => (place, None),
        },
    };
    Ok((unescaped(host)?, port.map_or(Ok(DEFAULT_PORT), parse_port)?))
}

pub(super) fn split_hosts(list: &str) -> Vec<String> {
    list.split(',').map(|host| host.trim().to_owned()).collect()
}

/// Parses a comma-separated list of ports. As in libpq, an empty item stands for the default port.
pub(super) fn parse_ports(list: &str) -> Result<Vec<u16>, PostgresUrlError> {
    let parse = |item: &str| match item.trim() {
        "" => Ok(DEFAULT_PORT),
        port => parse_port(port),
    };
    list.split(',').map(parse).collect()
}

fn parse_port(text: &str) -> Result<u16, PostgresUrlError> {
    let port = text.parse().ok().filter(|port| *port > 0);
    port.ok_or(PostgresUrlError::Port)
}

pub(super) fn unescaped(text: &str) -> Result<String, PostgresUrlError> {
    let decoded = percent_encoding::percent_decode_str(text)
        .decode_utf8()
        .ok();
    // The decoder leaves a malformed escape unchanged. Each valid one shortens the text by two
    // bytes, so the length reveals it.
    let valid = decoded.filter(|it| it.len() + 2 * text.matches('%').count() == text.len());
    valid.map(String::from).ok_or(PostgresUrlError::Escape)
}

impl ConfigSource {
    /// Calls `read` for each connection, on a thread that may block. Its errors must not contain
    /// a secret.
    pub fn new(read: impl Fn() -> Result<PostgresConfig, String> + Send + Sync + 'static) -> Self {
        Self(Arc::new(read))
    }

    pub(super) fn read(&self) -> Result<PostgresConfig, String> {
        (self.0)()
    }
}

impl fmt::Debug for ConfigSource {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ConfigSource").finish_non_exhaustive()
    }
}

impl TlsMode {
    /// `Disable` if all hosts are Unix sockets, `localhost` or loopback addresses, else `VerifyFull`.
    pub fn default_for(hosts: &[String]) -> Self {
        let is_local = |host: &String| {
            host.starts_with('/')
                || host == "localhost"
                || host
                    .parse::<IpAddr>()
                    .is_ok_and(|address| address.is_loopback())
        };
        if hosts.iter().all(is_local) {
            Self::Disable
        } else {
            Self::VerifyFull
        }
    }

    /// Parses a mode as written in `sslmode`, or in the `ssl` of JDBC and node-postgres.
    pub fn from_word(word: &str) -> Option<Self> {
        match word {
            "disable" | "false" | "0" => Some(Self::Disable),
            "allow" | "prefer" => Some(Self::Prefer),
            "require" | "no-verify" => Some(Self::Require),
            "verify-ca" => Some(Self::VerifyCa),
            "verify-full" | "true" | "1" => Some(Self::VerifyFull),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_gives_every_part() {
        let url = "postgres://ty%40r:p%2Fw@db.example:6432/gate?sslmode=verify-ca";
        let config = PostgresConfig::from_url(url).unwrap();
        let place = (config.hosts[0].as_str(), config.ports[0]);
        assert_eq!(place, ("db.example", 6432));
        assert_eq!((&*config.user, &*config.database), ("ty@r", "gate"));
        assert_eq!(config.password.as_deref(), Some("p/w"));
        assert_eq!(
            (config.tls, config.pool, config.migrate),
            (TlsMode::VerifyCa, 3, true)
        );
        assert!(!format!("{config:?}").contains("p/w"));

        let near = PostgresConfig::from_url("postgresql://tyr@[::1]").unwrap();
        assert_eq!(
            (&*near.hosts[0], near.ports[0], &*near.database),
            ("::1", 5432, "tyr")
        );
        assert_eq!(
            (near.tls, near.password.is_none()),
            (TlsMode::Disable, true)
        );
        let socket = PostgresConfig::from_url("postgres://tyr@/x?host=/run/pg").unwrap();
        assert_eq!(
            (&*socket.hosts[0], socket.tls),
            ("/run/pg", TlsMode::Disable)
        );
        let bound = "postgres://tyr@db.example/x?sslmode=require&channel_binding=require";
        let bound = PostgresConfig::from_url(bound).unwrap();
        assert_eq!(bound.channel_binding, ChannelBinding::Require);
        let far = PostgresConfig::from_url("postgres://tyr@10.0.0.1/x").unwrap();
        assert_eq!(far.tls, TlsMode::VerifyFull);
    }

    #[test]
    fn a_url_that_cannot_be_used_is_refused_without_repeating_it() {
        let cases = [
            ("mysql://a@b/c", PostgresUrlError::Form),
            ("postgres://a@/c", PostgresUrlError::Form),
            ("postgres://a:secret@[::1]5433/c", PostgresUrlError::Form),
            ("postgres://host/secret", PostgresUrlError::NoUser),
            ("postgres://:secret@host/c", PostgresUrlError::NoUser),
            ("postgres://a:secret@host:0/c", PostgresUrlError::Port),
            ("postgres://a:secret@host:x/c", PostgresUrlError::Port),
            (
                "postgres://a:secret@h1,h2/c?port=1,2,3",
                PostgresUrlError::PortCount,
            ),
            ("postgres://a:secret@h1,/c", PostgresUrlError::Form),
            ("postgres://a:se%cret@h/c", PostgresUrlError::Escape),
            ("postgres://a:%ff@h/c", PostgresUrlError::Escape),
            (
                "postgres://a:secret@h/c?sslmode=secret",
                PostgresUrlError::SslMode,
            ),
            ("postgres://a:se?cret=secret@h/c", PostgresUrlError::NoUser),
            ("postgres://a:b@h/c?secret=1", PostgresUrlError::Option),
            (
                "postgres://a:b@h/c?sslcrl=secret",
                PostgresUrlError::Unsupported("sslcrl"),
            ),
            (
                "postgres://a:b@h/c?sslkey=secret",
                PostgresUrlError::KeyWithoutCertificate,
            ),
            (
                "postgres://a:b@h/c?channel_binding=secret",
                PostgresUrlError::ChannelBinding,
            ),
        ];
        for (url, expected) in cases {
            let refused = PostgresConfig::from_url(url).unwrap_err();
            assert_eq!(refused, expected, "{url}");
            assert!(!refused.to_string().contains("secret"), "{refused}");
        }
    }
}

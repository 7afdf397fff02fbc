//! The hosts, credentials and certificates with which a connection to Postgres is opened.

use std::time::Duration;

use tokio_postgres::Config;
use tokio_postgres::config::{SslMode, TargetSessionAttrs};
use tokio_postgres_rustls::MakeRustlsConnect;

use super::config::{PostgresConfig, TlsMode};
use super::tls;
use crate::error::StoreError;

/// Time limit for the TCP handshake. The system sends the first packet again after a second, so
/// there are two attempts.
const TCP_TIMEOUT: Duration = Duration::from_secs(2);

/// Time limit for the acknowledgement of sent data.
const TCP_USER_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) struct Login {
    pub(super) servers: Vec<Server>,
    pub(super) tls: Option<MakeRustlsConnect>,
}

/// One of the hosts of the database.
pub(super) struct Server {
    /// The server as `host:port`, for logs and errors.
    pub(super) address: String,
    pub(super) settings: Config,
}

impl Login {
    /// Reads the certificate files that the configuration names.
    pub(super) fn new(config: &PostgresConfig) -> Result<Self, StoreError> {
        let tls = tls::client_config(config)?.map(MakeRustlsConnect::new);
        if tls.is_some() && config.has_only_sockets() {
            let reason = "a Unix socket does not support TLS: set `tls.mode: disable`";
            return Err(StoreError::failed("configure TLS for Postgres", reason));
        }
        let mut server = Config::new();
        server
            .user(&config.user)
            .dbname(&config.database)
            .application_name("tyr")
            .connect_timeout(TCP_TIMEOUT)
            .tcp_user_timeout(TCP_USER_TIMEOUT)
            .keepalives_idle(Duration::from_secs(30))
            .keepalives_interval(Duration::from_secs(5))
            .keepalives_retries(3)
            .target_session_attrs(TargetSessionAttrs::ReadWrite)
            .channel_binding(config.channel_binding)
            .ssl_mode(match tls {
                Some(_) if config.tls == TlsMode::Prefer => SslMode::Prefer,
                Some(_) => SslMode::Require,
                None => SslMode::Disable,
            });
        if let Some(password) = &config.password {
            server.password(password);
        }
        if let Some(options) = &config.options {
            server.options(options);
        }
        let servers = config.servers().map(|(host, port)| {
            let mut settings = server.clone();
            settings.host(host).port(port);
            if host.starts_with('/') {
                settings.ssl_mode(SslMode::Disable);
            }
            Server {
                address: format!("{host}:{port}"),
                settings,
            }
        });
        Ok(Self {
            servers: servers.collect(),
            tls,
        })
    }

    /// Reads the configuration and its certificates again.
    pub(super) fn reload(config: &PostgresConfig) -> Result<Self, String> {
        let current = config
            .source
            .as_ref()
            .map(|source| source.read())
            .transpose()?;
        Self::new(current.as_ref().unwrap_or(config)).map_err(|error| error.to_string())
    }
}

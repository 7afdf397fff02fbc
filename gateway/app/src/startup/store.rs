//! The store settings of the node, from the configuration.

use ::cluster::StoreConfig;
use anyhow::Context;
use cluster_store::{ConfigSource, PostgresConfig, TlsMode};
use gateway_config::file::StoreTlsMode;
use gateway_config::{Environment, PostgresSettings, StoreSettings};

/// Builds the settings of the store. If the Postgres URL, password or CA is given as `env.NAME` or
/// `file.PATH`, it is read again for each connection.
pub(crate) fn store_config(
    settings: &StoreSettings,
    environment: &Environment,
) -> anyhow::Result<StoreConfig> {
    match settings {
        StoreSettings::Sqlite { path } => Ok(StoreConfig::Sqlite { path: path.clone() }),
        StoreSettings::Postgres(settings) => {
            let mut config = postgres(settings, environment)?;
            let (settings, environment) = (settings.clone(), environment.clone());
            config.source = Some(ConfigSource::new(move || {
                postgres(&settings, &environment).map_err(|error| format!("{error:#}"))
            }));
            Ok(StoreConfig::Postgres(Box::new(config)))
        }
    }
}

/// Returns the errors that the store settings would cause at a start, without connecting to the store.
pub(crate) fn check_store(
    settings: &StoreSettings,
    environment: &Environment,
) -> anyhow::Result<()> {
    Ok(store_config(settings, environment)?.check()?)
}

fn postgres(
    settings: &PostgresSettings,
    environment: &Environment,
) -> anyhow::Result<PostgresConfig> {
    let read = |field: &'static str, text: &str| {
        environment
            .secret(text)
            .map_err(anyhow::Error::msg)
            .context(field)
    };
    let mut config = match &settings.url {
        Some(url) => PostgresConfig::from_url(&read("store.url", &url.0)?).context("store.url")?,
        None => PostgresConfig::new(
            settings.host.as_str(),
            settings.port,
            settings.user.as_str(),
            settings.database.as_str(),
        ),
    };
    if let Some(password) = &settings.password {
        config.password = Some(read("store.password", &password.0)?);
    }
    if let Some(mode) = settings.tls {
        config.tls = match mode {
            StoreTlsMode::Disable => TlsMode::Disable,
            StoreTlsMode::Prefer => TlsMode::Prefer,
            StoreTlsMode::Require => TlsMode::Require,
            StoreTlsMode::VerifyCa => TlsMode::VerifyCa,
            StoreTlsMode::VerifyFull => TlsMode::VerifyFull,
        };
    }
    config.ca_pem = settings
        .ca
        .as_ref()
        .map(|ca| read("store.tls.ca", ca))
        .transpose()?;
    config.schema = settings.schema.clone().or(config.schema);
    config.pool = settings.pool;
    config.migrate = settings.migrate;
    Ok(config)
}

//! The store settings of the node, from the configuration.

use ::cluster::StoreConfig;
use anyhow::Context;
use cluster_store::{PasswordSource, PostgresConfig, TlsMode};
use gateway_config::file::StoreTlsMode;
use gateway_config::{Environment, PostgresSettings, StoreSettings};

/// Builds the settings of the store. A password that is a reference is read again
/// for each connection.
pub(crate) fn store_config(
    settings: &StoreSettings,
    environment: &Environment,
) -> anyhow::Result<StoreConfig> {
    match settings {
        StoreSettings::Sqlite { path } => Ok(StoreConfig::Sqlite { path: path.clone() }),
        StoreSettings::Postgres(settings) => Ok(StoreConfig::Postgres(Box::new(postgres(
            settings,
            environment,
        )?))),
    }
}

/// Returns the errors of a start, without connecting to the store.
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
    let mut config = match &settings.url {
        Some(url) => PostgresConfig::from_url(&url.0).context("store.url")?,
        None => PostgresConfig::new(
            settings.host.as_str(),
            settings.port,
            settings.user.as_str(),
            settings.database.as_str(),
        ),
    };
    if let Some(password) = &settings.password {
        let (reference, environment) = (password.0.clone(), environment.clone());
        config.password = Some(PasswordSource::new(move || environment.secret(&reference)));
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
    config.ca_pem.clone_from(&settings.ca_pem);
    config.schema = settings.schema.clone().or(config.schema);
    config.pool = settings.pool;
    config.migrate = settings.migrate;
    Ok(config)
}

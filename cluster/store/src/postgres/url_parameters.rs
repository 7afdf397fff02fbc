//! The parameters of a connection URL: those of libpq, and those that hosting services add for
//! Prisma, JDBC and node-postgres.

use std::collections::BTreeMap;

use tokio_postgres::config::ChannelBinding;

use super::config::{
    ClientCertificate, PostgresConfig, PostgresUrlError, TlsMode, parse_ports, split_hosts,
    unescaped,
};

/// URL parameters that are accepted and ignored. They tune another client library, or something
/// that Tyr sets itself.
const IGNORED: &[&str] = &[
    "application_name",
    "client_encoding",
    "connect_timeout",
    "connection_limit",
    "fallback_application_name",
    "keepalives",
    "keepalives_count",
    "keepalives_idle",
    "keepalives_interval",
    "load_balance_hosts",
    "max_connection_lifetime",
    "max_idle_connection_lifetime",
    "pgbouncer",
    "pool",
    "pool_max_conns",
    "pool_mode",
    "pool_timeout",
    "socket_timeout",
    "sslcompression",
    "sslnegotiation",
    "sslsni",
    "statement_cache_size",
    "supa",
    "targetServerType",
    "target_session_attrs",
    "tcp_user_timeout",
    "uselibpqcompat",
    "workaround",
];

/// URL parameters that are refused, because ignoring them would change the server or the security
/// of the connection. An error may quote these names. It never quotes an unknown name, which may be
/// part of a password.
const UNSUPPORTED: &[&str] = &[
    "gssencmode",
    "hostaddr",
    "passfile",
    "require_auth",
    "service",
    "sslcrl",
    "sslidentity",
    "sslpassword",
];

type Parameters<'a> = BTreeMap<&'a str, String>;

/// Returns true if the query names the user.
pub(super) fn has_user(query: &str) -> bool {
    parse(query).is_ok_and(|parameters| parameters.contains_key("user"))
}

/// Applies the parameters in the query string of a connection URL to `config`.
pub(super) fn apply(query: &str, config: &mut PostgresConfig) -> Result<(), PostgresUrlError> {
    let mut parameters = parse(query)?;
    // The host is applied first, because the default TLS mode depends on it.
    if let Some(host) = parameters.remove("host") {
        config.hosts = split_hosts(&host);
    }
    apply_tls(&mut parameters, config)?;
    if let Some(options) = parameters.remove("options") {
        apply_options(&options, config);
    }
    for (name, value) in parameters {
        match (name, &*value) {
            ("port", ports) => config.ports = parse_ports(ports)?,
            ("user", _) => config.user = value,
            ("password", _) => config.password = Some(value),
            ("dbname", _) => config.database = value,
            ("schema", _) => config.schema = Some(value),
            ("currentSchema" | "search_path", path) => {
                apply_options(
                    &format!("-csearch_path={}", path.replace(' ', "\\ ")),
                    config,
                );
            }
            ("channel_binding", "disable") => config.channel_binding = ChannelBinding::Disable,
            ("channel_binding", "prefer") => config.channel_binding = ChannelBinding::Prefer,
            ("channel_binding", "require") => config.channel_binding = ChannelBinding::Require,
            ("channel_binding", _) => return Err(PostgresUrlError::ChannelBinding),
            ("gssencmode", "disable" | "prefer") => {}
            _ => {
                let known = UNSUPPORTED.iter().copied().find(|known| *known == name);
                return Err(known.map_or(PostgresUrlError::Option, PostgresUrlError::Unsupported));
            }
        }
    }
    Ok(())
}

/// Splits a query string into its decoded parameters. Ignored parameters and those with an empty
/// value are dropped.
fn parse(query: &str) -> Result<Parameters<'_>, PostgresUrlError> {
    let mut parameters = Parameters::new();
    for parameter in query.split('&').filter(|it| !it.is_empty()) {
        let (name, value) = parameter.split_once('=').ok_or(PostgresUrlError::Option)?;
        let value = match name {
            _ if value.is_empty() || IGNORED.contains(&name) => continue,
            // URL builders write a space as `+`. Only `options` is decoded that way, because a
            // password or path may contain a `+`.
            "options" => unescaped(&value.replace('+', " "))?,
            _ => unescaped(value)?,
        };
        parameters.insert(name, value);
    }
    Ok(parameters)
}

fn apply_tls(
    parameters: &mut Parameters<'_>,
    config: &mut PostgresConfig,
) -> Result<(), PostgresUrlError> {
    let mut ca = parameters.remove("sslrootcert");
    match (parameters.remove("sslcert"), parameters.remove("sslkey")) {
        (Some(chain), Some(key)) => {
            let (chain, key) = (chain.into(), key.into());
            config.client_certificate = Some(ClientCertificate { chain, key });
        }
        (None, Some(_)) => return Err(PostgresUrlError::KeyWithoutCertificate),
        // `sslcert` without `sslkey` is how Prisma names the CA certificate.
        (certificate, None) => ca = ca.or(certificate),
    }
    config.tls = match parameters.remove("sslmode").or(parameters.remove("ssl")) {
        Some(word) => TlsMode::from_word(&word).ok_or(PostgresUrlError::SslMode)?,
        None if ca.is_some() || config.client_certificate.is_some() => TlsMode::VerifyFull,
        None => TlsMode::default_for(&config.hosts),
    };
    // With the public CAs (`sslrootcert=system`), the host name must be verified, because anybody
    // can get a certificate from them.
    let is_public = ca.take_if(|ca| *ca == "system").is_some();
    let is_strict = parameters.remove("sslaccept").as_deref() == Some("strict");
    if (is_public || is_strict) && config.tls != TlsMode::Disable {
        config.tls = TlsMode::VerifyFull;
    }
    config.ca_file = ca.map(Into::into);
    Ok(())
}

/// Applies the `options` parameter. A `search_path` of one schema becomes [`PostgresConfig::schema`], because
/// poolers refuse or drop it as an option. All other options are passed to the server.
fn apply_options(options: &str, config: &mut PostgresConfig) {
    let mut kept: Vec<&str> = config.options.as_deref().into_iter().collect();
    for word in options.split(' ') {
        let setting = word.strip_prefix("-c").or(word.strip_prefix("--"));
        let schema = setting.unwrap_or(word).strip_prefix("search_path=");
        match schema.filter(|name| is_plain_name(name)) {
            Some(schema) => {
                config.schema = Some(schema.to_ascii_lowercase());
                kept.pop_if(|before| *before == "-c");
            }
            None => kept.push(word),
        }
    }
    config.options = Some(kept.join(" ")).filter(|options| !options.is_empty());
}

fn is_plain_name(name: &str) -> bool {
    !name.is_empty()
        && name
            .chars()
            .all(|it| it.is_alphanumeric() || matches!(it, '_' | '-'))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(query: &str) -> PostgresConfig {
        PostgresConfig::from_url(&format!("postgres://a:b@db.example/c?{query}")).unwrap()
    }

    #[test]
    fn no_parameter_weakens_tls_unless_it_says_so() {
        for (query, mode) in [
            ("pgbouncer=true", TlsMode::VerifyFull),
            ("sslmode=", TlsMode::VerifyFull),
            ("ssl=true", TlsMode::VerifyFull),
            ("ssl=true&sslmode=require", TlsMode::Require),
            ("sslmode=allow", TlsMode::Prefer),
            ("sslmode=require&sslrootcert=system", TlsMode::VerifyFull),
            ("sslmode=require&sslaccept=strict", TlsMode::VerifyFull),
            ("host=localhost&sslrootcert=ca.pem", TlsMode::VerifyFull),
            ("host=localhost,db.example", TlsMode::VerifyFull),
            ("host=/cloudsql/project:region:instance", TlsMode::Disable),
        ] {
            assert_eq!(config(query).tls, mode, "{query}");
        }
    }

    #[test]
    fn hosts_and_ports_are_lists_as_in_libpq() {
        for (url, expected) in [
            ("a:1,b/c", [("a", 1), ("b", 5432)]),
            ("[::1]:1, [::2]:2/c", [("::1", 1), ("::2", 2)]),
            ("a,b/c?port=7", [("a", 7), ("b", 7)]),
            ("/c?host=/run,b&port=,2", [("/run", 5432), ("b", 2)]),
        ] {
            let config = PostgresConfig::from_url(&format!("postgres://u:p,w@{url}")).unwrap();
            assert_eq!(Vec::from_iter(config.servers()), expected, "{url}");
        }
    }

    #[test]
    fn one_schema_is_taken_from_the_options() {
        for (query, schema, options) in [
            ("options=-csearch_path%3DTyr", Some("tyr"), None),
            (
                "options=-c+search_path=tyr+-c+jit=off",
                Some("tyr"),
                Some("-c jit=off"),
            ),
            (
                "options=endpoint%3Dep-1%20--search_path=tyr",
                Some("tyr"),
                Some("endpoint=ep-1"),
            ),
            (
                "options=-c%20search_path=a,b",
                None,
                Some("-c search_path=a,b"),
            ),
            (
                "options=-cjit=off&currentSchema=a,b",
                None,
                Some("-cjit=off -csearch_path=a,b"),
            ),
            ("schema=Tyr", Some("Tyr"), None),
        ] {
            let config = config(query);
            assert_eq!(config.schema.as_deref(), schema, "{query}");
            assert_eq!(config.options.as_deref(), options, "{query}");
        }
    }
}

//! The certificates that each TLS mode accepts, with a server whose certificate is for `db.test`.

use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair};

use super::*;
use crate::testing::postgres::Identity;

fn authority(name: &str) -> CertifiedIssuer<'static, KeyPair> {
    let mut params = CertificateParams::default();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap()
}

fn identity(issuer: &CertifiedIssuer<'static, KeyPair>, name: &str) -> Identity {
    let key = KeyPair::generate().unwrap();
    let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
    let certificate = params.signed_by(&key, issuer).unwrap();
    Identity {
        certificate: certificate.pem(),
        key: key.serialize_pem(),
    }
}

/// Returns the reason why the mode does not connect, or the encryption of the connection.
fn attempt(
    server: &Postgres,
    database: &str,
    tls: TlsMode,
    ca: Option<&str>,
) -> Result<String, String> {
    let config = PostgresConfig {
        tls,
        ca_pem: ca.map(str::to_owned),
        ..config(server, database)
    };
    let store = PostgresStore::open(&config).map_err(|refused| refused.to_string())?;
    assert_eq!(store.usage_count().unwrap(), 0);
    let encrypted = "SELECT bool_and(ssl) FROM pg_stat_ssl JOIN pg_stat_activity USING (pid)
        WHERE application_name = 'tyr' AND datname = current_database()";
    Ok(server.admin(database, encrypted))
}

#[test]
fn each_mode_accepts_what_it_should() {
    let ours = authority("ours");
    let theirs = authority("theirs");
    let (ours_pem, theirs_pem) = (ours.pem(), theirs.pem());
    let named = Postgres::start(Some(&identity(&ours, "127.0.0.1")));
    let misnamed = Postgres::start(Some(&identity(&ours, "db.test")));
    let plain = postgres::shared();
    let (right, wrong) = (Some(&*ours_pem), Some(&*theirs_pem));
    use TlsMode::{Disable, Prefer, Require, VerifyCa, VerifyFull};
    let table = [
        (&named, Disable, None, Ok("f")),
        (&named, Require, None, Ok("t")),
        (&named, Require, right, Err("does not verify certificates")),
        (&named, Disable, right, Err("does not verify certificates")),
        (&named, VerifyCa, right, Ok("t")),
        (&named, VerifyCa, wrong, Err("UnknownIssuer")),
        (&named, VerifyCa, None, Err("UnknownIssuer")),
        (&named, VerifyFull, right, Ok("t")),
        (&named, VerifyFull, wrong, Err("UnknownIssuer")),
        (&named, VerifyFull, None, Err("UnknownIssuer")),
        (&misnamed, Require, None, Ok("t")),
        (&misnamed, VerifyCa, right, Ok("t")),
        (&misnamed, VerifyFull, right, Err("not valid for name")),
        (&named, Prefer, None, Ok("t")),
        (plain, Prefer, None, Ok("f")),
        (plain, Disable, None, Ok("f")),
        (plain, Require, None, Err("server does not support TLS")),
        (plain, VerifyFull, right, Err("server does not support TLS")),
        (
            &named,
            VerifyFull,
            Some("no PEM"),
            Err("the PEM text contains no certificate"),
        ),
    ];
    // Concurrently, because each refusal takes as long as a start waits.
    thread::scope(|scope| {
        for (row, (server, mode, ca, expected)) in table.into_iter().enumerate() {
            scope.spawn(move || {
                let found = attempt(server, &server.database(), mode, ca);
                match (&found, expected) {
                    (Ok(encrypted), Ok(wanted)) => assert_eq!(encrypted, wanted, "row {row}"),
                    (Err(reason), Err(wanted)) => {
                        assert!(reason.contains(wanted), "row {row}: {reason}");
                    }
                    _ => panic!("row {row}: {found:?}, not {expected:?}"),
                }
            });
        }
    });
}

#[test]
fn a_socket_has_no_tls() {
    let mut config = PostgresConfig::new("/run/postgresql", 5432, "tyr", "tyr");
    config.tls = TlsMode::Require;
    let refused = PostgresStore::open(&config).unwrap_err().to_string();
    assert!(
        refused.ends_with("a Unix socket does not support TLS: set `tls.mode: disable`"),
        "{refused}"
    );
}

#[test]
fn the_urls_of_hosting_services_connect() {
    let ours = authority("ours");
    let mut server = Postgres::start(Some(&identity(&ours, "127.0.0.1")));
    let files = tempfile::tempdir().unwrap();
    let client = identity(&ours, "tyr");
    for (name, pem) in [
        ("ca", ours.pem()),
        ("other", authority("theirs").pem()),
        ("cert", client.certificate),
        ("key", client.key),
    ] {
        std::fs::write(files.path().join(name), pem).unwrap();
    }
    let (database, port) = (server.database(), server.port());
    let base = server.url(&database);
    let open = |query: &str| {
        let url = format!("{base}?{query}").replace('~', files.path().to_str().unwrap());
        PostgresStore::open(&PostgresConfig::from_url(&url).unwrap()).map_err(|it| it.to_string())
    };
    for (service, query) in [
        ("Neon", "sslmode=require&channel_binding=require"),
        (
            "Supabase",
            "sslmode=require&supa=base-pooler.x&pgbouncer=true",
        ),
        ("RDS", "sslmode=verify-full&sslrootcert=~/ca"),
        ("Heroku", "sslmode=no-verify"),
        ("Aiven, DigitalOcean", "sslmode=require&sslrootcert=~/ca"),
        (
            "Prisma",
            "schema=public&connection_limit=5&sslcert=~/ca&sslaccept=strict",
        ),
    ] {
        open(query).expect(service);
    }
    let azure = format!(
        "postgresql://127.0.0.1/?port={port}&dbname={database}&user=tyr&password=first%20password\
         &sslmode=require"
    );
    PostgresStore::open(&PostgresConfig::from_url(&azure).unwrap()).unwrap();

    server.require_client_certificates(&ours.pem());
    open("sslmode=verify-ca&sslrootcert=~/ca&sslcert=~/cert&sslkey=~/key").expect("Cloud SQL");
    for (query, expected) in [
        ("sslmode=require", "client certificate"),
        ("sslmode=require&sslrootcert=~/other", "UnknownIssuer"),
        ("sslrootcert=system", "UnknownIssuer"),
        ("sslrootcert=~/missing", "missing: No such file"),
    ] {
        let refused = open(query).unwrap_err();
        assert!(refused.contains(expected), "{query}: {refused}");
    }

    let store = open("sslmode=require&sslcert=~/cert&sslkey=~/key").unwrap();
    let renewed = authority("renewed");
    let client = identity(&renewed, "tyr");
    std::fs::write(files.path().join("cert"), client.certificate).unwrap();
    std::fs::write(files.path().join("key"), client.key).unwrap();
    server.require_client_certificates(&renewed.pem());
    server.stop();
    store.usage_count().unwrap_err();
    server.resume();
    until("the renewed certificate is used", || {
        store.usage_count().is_ok()
    });
}

#[test]
fn a_self_signed_certificate_is_its_own_ca_until_it_expires() {
    for (last_year, is_valid) in [(4000, true), (2000, false)] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec!["db.test".to_owned()]).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.not_after = rcgen::date_time_ymd(last_year, 1, 1);
        let own = Identity {
            certificate: params.self_signed(&key).unwrap().pem(),
            key: key.serialize_pem(),
        };
        let server = Postgres::start(Some(&own));
        let connects =
            |mode, ca: &str| attempt(&server, &server.database(), mode, Some(ca)).is_ok();
        assert_eq!(connects(TlsMode::VerifyCa, &own.certificate), is_valid);
        assert!(!connects(TlsMode::VerifyFull, &own.certificate));
        assert!(!connects(TlsMode::VerifyCa, &authority("theirs").pem()));
    }
}

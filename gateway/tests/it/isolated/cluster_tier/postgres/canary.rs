//! The password of the database appears in no output.

use crate::canary::search::{files, hits};
use crate::canary::world::{GIVEN, Node, given, tyr};
use crate::canary::{KEY_OF_API, OF_API, REPLACED, TOKEN_OF_API, reads, writes};
use crate::harness::{Upstream, eventually};
use crate::isolated::harness::postgres::{Postgres, USER};

/// The password of the database, and an address that holds one.
#[test]
fn no_password_of_the_database_is_seen() {
    const PASSWORD: &str = "canary-9Qd1-of-the-database";
    const WRONG: &str = "canary-9Qd2-of-no-database";
    let server = Postgres::start(None);
    let (name, other) = (server.database(), server.database());
    server.set_password(PASSWORD);
    let upstream = Upstream::chat();
    let store = format!(
        "store: {{type: postgres, host: 127.0.0.1, port: {}, user: {USER}, password: env.CANARY_DB, database: {name}, tls: {{mode: disable}}}}",
        server.port()
    );
    let url = |password: &str| {
        let port = server.port();
        format!("postgres://{USER}:{password}@127.0.0.1:{port}/{other}?sslmode=disable")
    };
    let mut found = Vec::new();
    let secrets = [PASSWORD.to_owned(), WRONG.to_owned()];
    for (name, store, variable, value) in [
        (&name, store.as_str(), "CANARY_DB", PASSWORD.to_owned()),
        (
            &other,
            "store: {type: postgres, url: env.CANARY_URL}",
            "CANARY_URL",
            url(PASSWORD),
        ),
    ] {
        let node = Node::start_on(upstream.address, store, &[(variable, &value)]);
        assert_eq!(node.chat(given("CANARY_KEY"), "good", false).status(), 200);
        writes(&node, upstream.address);
        // From now on nobody gets in: reconnecting fails and says so.
        server.set_password("something-else");
        server.admin(
            name,
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE usename <> 'postgres'",
        );
        eventually("the store is away", || {
            (node.read("/api/usage").status() == 503).then_some(())
        });
        reads(&node);
        server.set_password(PASSWORD);
        eventually("the store is back", || {
            (node.read("/api/usage").status() == 200).then_some(())
        });
        for wrong in [WRONG.to_owned(), url(WRONG), format!("http://{WRONG}")] {
            let mut migrate = tyr(node.folder.path(), &["migrate"]);
            let output = migrate.env(variable, wrong).output().expect("tyr runs");
            hits(
                "the output of migrate",
                &output.stdout,
                &secrets,
                &mut found,
            );
            hits(
                "the output of migrate",
                &output.stderr,
                &secrets,
                &mut found,
            );
            assert!(!output.status.success(), "{output:?}");
        }
        let mut all = Vec::new();
        files(node.folder.path(), &mut all);
        for (path, bytes) in &all {
            hits(path, bytes, &secrets, &mut found);
        }
        for (what, answer) in node.answers.borrow().iter() {
            hits(
                &format!("the answer to {what}"),
                answer.as_bytes(),
                &secrets,
                &mut found,
            );
        }
        let rows = server.admin(name, "SELECT database_to_xml(true, false, '')");
        let mut sealed: Vec<String> = GIVEN.iter().map(|(_, value)| (*value).to_owned()).collect();
        sealed.extend([OF_API, REPLACED, KEY_OF_API, TOKEN_OF_API].map(str::to_owned));
        assert!(
            rows.contains("sealed:v1:"),
            "what is searched holds secrets"
        );
        hits("the database", rows.as_bytes(), &sealed, &mut found);
    }
    assert!(found.is_empty(), "{}", found.join("\n"));
}

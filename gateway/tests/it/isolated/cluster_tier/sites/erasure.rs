//! An erasure at the hub reaches the database of a site.

use super::*;
use crate::isolated::harness::cable::State;

#[test]
fn a_site_erases_a_user_once_and_before_it_sends_its_records() {
    let hub = Hub::start(1);
    let key = json!({"name": "logged", "team": "factory", "log_content": true, "providers": [{"name": "local"}]});
    let key = hub.node().made_key(&key);
    let mut conf = hub.site_conf(&hub.create("--offline-allowance 1"));
    conf.more = conf.more + ENCRYPTION + "governance: {users: {trusted_from: [127.0.0.1/32]}}\n";
    let mut site = Node::start(&conf);
    hub.await_allowance(1);
    let has_content = |site: &Node, id: &str| {
        site.admin("GET", &format!("/api/requests/{id}/content"))
            .status()
            == 200
    };
    let chat_as = |site: &Node, user| {
        let answer = site.ask(&request(&key, "small", 1).header("x-tyr-user", user));
        let id = answer.header("x-request-id").unwrap().to_owned();
        eventually("it is logged", || has_content(site, &id).then_some(()));
        id
    };
    let erase = |body: Value| {
        let erased = hub.node().call("POST", "/api/content/erase", &body);
        assert_eq!(erased.status(), 200, "{}", erased.text());
    };
    let users_at_hub = |records| {
        eventually("the hub has the records", || {
            let users = hub.rows("SELECT left(user_name, 6) FROM usage_record ORDER BY 1");
            (users.lines().count() == records).then(|| users.replace('\n', " "))
        })
    };

    hub.cable.set(State::Cut);
    let [greta, bob] = ["greta", "bob"].map(|user| chat_as(&site, user));
    site.records_exactly(2);
    erase(json!({"user": "greta"}));
    stop(&mut site);
    hub.cable.set(State::Up);
    site.start_again();
    assert_eq!(users_at_hub(2), "bob erased");
    assert_eq!(
        [&greta, &bob].map(|id| has_content(&site, id)),
        [false, true]
    );
    assert!(!site.shown("/api/requests").to_string().contains("greta"));

    // A new connection repeats the old erasure, which must not affect a user who has returned.
    let returned = chat_as(&site, "greta");
    stop(&mut site);
    site.start_again();
    chat_as(&site, "ann");
    assert_eq!(users_at_hub(4), "ann bob erased greta");
    erase(json!({"user": "greta", "team": "office"}));
    erase(json!({"user": "bob", "team": "factory"}));
    eventually("a connected site erases too", || {
        (!has_content(&site, &bob)).then_some(())
    });
    assert!(has_content(&site, &returned));
}

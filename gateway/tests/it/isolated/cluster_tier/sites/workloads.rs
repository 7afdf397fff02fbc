//! Tokens of workloads and negotiated prices at a site.

use super::*;
use crate::isolated::harness::cable::State;
use crate::workloads::{FAR, FileIssuer, key};

pub(super) const VALUE: &str = "sk-tyr-robot-00000000000001";

/// Starts a hub that pays half at `openai`, and has the key `robot` with an identity and [`VALUE`].
pub(super) fn start_hub(issuer: &FileIssuer) -> Hub {
    let hub = Hub::start_program(1, None);
    let node = hub.node();
    let text = std::fs::read_to_string(node.conf_path())
        .unwrap()
        .replace(
            "governance: {",
            &format!("governance: {{issuers: [{}], ", issuer.entry("east")),
        )
        .replace(
            "kind: openai\n",
            "kind: openai\n    price_multiplier: 0.5\n",
        );
    node.write_text(&text);
    assert_eq!(node.admin("POST", "/api/reload").status(), 200);
    let mut robot = key("robot", &json!({"sub": "robot"}));
    robot["team"] = json!("factory");
    robot["value"] = json!(VALUE);
    node.made("virtual-keys", &robot);
    hub
}

#[test]
fn an_offline_site_verifies_tokens_and_charges_negotiated_prices() {
    let issuer = FileIssuer::create();
    let hub = start_hub(&issuer);
    let mut site = hub.site(10, "--offline-for 7d");
    hub.cable.set(State::Cut);
    stop(&mut site);
    site.start_again();
    let token = issuer.signer.token("robot", FAR);
    assert_eq!(ask(&site, &token, "cent").status(), 200);
    assert_eq!(site.records_exactly(1)[0].cost_nano_usd, 5_000_000);

    hub.node().printed("keys revoke robot");
    hub.cable.set(State::Up);
    eventually("the revocation arrives", || {
        (ask(&site, &token, "gift").status() == 401).then_some(())
    });
}

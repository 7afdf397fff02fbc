//! The built-in detectors on a running node.

use super::*;

#[test]
fn credentials_and_phone_numbers_are_masked_but_code_and_allowed_values_pass() {
    let upstream = Upstream::chat();
    let mut conf = Conf::for_upstream(upstream.address);
    conf.more = "guardrails: [{name: private, type: builtin, detect: [secret, email, phone], action: mask, \
        allow: ['.*@example\\.org'], global: true}]\n".to_owned();
    let node = Node::start(&conf);
    let harmless = "password = form.new_password1.data # help@example.org";
    let text = format!(
        "{harmless}\npostgres://shop:Autumn2026@db.example.com/shop, +49 30 901820, {EMAIL}"
    );
    served(node.post(CHAT, &chat(&text)));
    let sent = last_body(&upstream);
    assert_masked(&sent);
    assert_contains(
        &sent,
        &[harmless, "shop:[SECRET_", "]@db.example.com/shop, [PHONE_"],
    );
}

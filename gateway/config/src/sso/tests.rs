use serde_json::json;

use super::*;
use crate::permissions::{AdminOperation, AdminResource};

fn issuer() -> Issuer {
    let read = Permissions::one(AdminResource::Usage, AdminOperation::Read);
    Issuer {
        name: "corp".into(),
        groups_claim: "groups".to_owned(),
        roles: BTreeMap::from([
            ("sre".to_owned(), Permissions::ALL),
            ("fin".to_owned(), read),
        ]),
        ..Issuer::default()
    }
}

fn claims(value: Value) -> Map<String, Value> {
    value.as_object().cloned().expect("an object")
}

#[test]
fn known_groups_decide_the_rights() {
    let issuer = issuer();
    let of = |groups: Value| {
        let all = json!({"sub": "1", "email": "a@b", "groups": groups});
        issuer
            .admit(issuer.person(&claims(all)).ok()?, &EntityNames::default())
            .ok()
    };
    let person = of(json!(["fin", "others"])).expect("a known group");
    assert_eq!((person.name.as_str(), person.groups.len()), ("a@b", 1));
    assert!(!issuer.rights(&person.groups).is_within(Permissions::NONE));
    assert!(issuer.rights(&person.groups) != Permissions::ALL);
    assert_eq!(
        issuer.rights(&of(json!("sre")).expect("one group").groups),
        Permissions::ALL
    );
    for unknown in [json!(["others"]), json!([]), json!(7), Value::Null] {
        assert_eq!(of(unknown.clone()), None, "{unknown}");
    }
}

#[test]
fn a_claim_may_be_below_others() {
    let all = claims(json!({"realm_access": {"roles": ["a"]}, "x.y": ["b"], "x": {"y": ["c"]}}));
    assert_eq!(
        groups(&all, "realm_access.roles"),
        Some(vec!["a".to_owned()])
    );
    assert_eq!(groups(&all, "x.y"), Some(vec!["b".to_owned()]));
    assert_eq!(groups(&all, "x.z"), None);
}

#[test]
fn the_challenge_is_that_of_the_rfc() {
    // RFC 7636, appendix B.
    let verifier = "dBjftJeZ4CVP-mB92K27uhbUJU1p1r_wW1gFWFOEjXk";
    assert_eq!(
        challenge(verifier),
        "E9Melhoa2OwvFrEMTJguCHaoeK1t8URWbuGJSstw-cM"
    );
    assert!(random() != random() && random().len() == 43);
}

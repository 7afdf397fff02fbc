use proptest::prelude::*;

use crate::permissions::*;

fn any_permissions() -> impl Strategy<Value = Permissions> {
    any::<[u8; AdminResource::ALL.len()]>()
        .prop_map(|bits| Permissions(bits).intersection(Permissions::ALL))
}

#[test]
fn texts_name_rights() {
    let read_keys = Permissions::one(AdminResource::VirtualKeys, AdminOperation::Read);
    assert_eq!(Permissions::parse("virtual-keys:read"), Ok(read_keys));
    assert_eq!(Permissions::parse("*:*"), Ok(Permissions::ALL));
    assert_eq!(
        Permissions::parse("usage:*")
            .expect("a right")
            .to_strings()
            .len(),
        5
    );
    assert_eq!(
        Permissions::parse("*:read")
            .expect("a right")
            .to_strings()
            .len(),
        AdminResource::ALL.len() - 1,
        "all but the content log"
    );
    for wrong in [
        "",
        ":",
        "usage",
        "usage:",
        "usage:look",
        "keys:read",
        "usage:read:x",
        "*",
    ] {
        assert!(Permissions::parse(wrong).is_err(), "{wrong}");
    }
}

#[test]
fn roles_that_every_node_knows() {
    let role = |name| Permissions::built_in(name).expect("a known role");
    let (admin, operator, viewer) = (role("admin"), role("operator"), role("viewer"));
    assert!(viewer.is_within(operator) && operator.is_within(admin));
    assert_eq!(admin.to_strings().len(), AdminResource::ALL.len() * 5);
    for resource in AdminResource::ALL {
        for role in [viewer, operator] {
            assert_eq!(
                role.contains(resource, AdminOperation::Read),
                resource != AdminResource::Content
            );
        }
        for operation in [
            AdminOperation::Create,
            AdminOperation::Update,
            AdminOperation::Delete,
        ] {
            assert!(!viewer.contains(resource, operation));
        }
        let runs = viewer.contains(resource, AdminOperation::Run);
        assert_eq!(runs, resource == AdminResource::Explain, "{resource:?}");
    }
    for resource in [
        AdminResource::AdminTokens,
        AdminResource::Roles,
        AdminResource::Providers,
        AdminResource::McpServers,
    ] {
        assert!(!operator.contains(resource, AdminOperation::Create));
        assert!(!operator.contains(resource, AdminOperation::Update));
    }
    assert!(operator.contains(AdminResource::VirtualKeys, AdminOperation::Create));
    assert_eq!(Permissions::built_in("root"), None);
}

proptest! {
    #[test]
    fn texts_read_back(rights in any_permissions()) {
        let short = rights.to_short_strings();
        prop_assert_eq!(Permissions::parse_all(short.iter().map(String::as_str)), Ok(rights));
        prop_assert!(short.len() <= rights.to_strings().len());
        let texts = rights.to_strings();
        let back = Permissions::parse_all(texts.iter().map(String::as_str));
        prop_assert_eq!(back, Ok(rights));
    }

    #[test]
    fn sets_behave(a in any_permissions(), b in any_permissions()) {
        prop_assert!(a.intersection(b).is_within(a) && a.intersection(b).is_within(b));
        prop_assert!(a.is_within(a.union(b)));
        prop_assert_eq!(a.is_within(b), a.difference(b) == Permissions::NONE);
        for resource in AdminResource::ALL {
            for operation in AdminOperation::ALL {
                let both = a.contains(resource, operation) && b.contains(resource, operation);
                prop_assert_eq!(a.intersection(b).contains(resource, operation), both);
            }
        }
    }
}

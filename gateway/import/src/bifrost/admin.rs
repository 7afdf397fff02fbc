//! Roles and single sign-on. Permissions without a counterpart are left out, never widened.

use std::collections::BTreeMap;

use gateway_config::permissions::Permissions;

use super::BifrostImport;
use crate::names::{Alphabet, NameAllocator};
use crate::secret::variable;
use crate::source::SourceNode;
use crate::yaml::{Block, YamlValue, plain, text};

/// Bifrost's resources, each with Tyr's.
const RESOURCES: [(&str, &str); 12] = [
    ("AuditLogs", "audit"),
    ("Cluster", "cluster"),
    ("Customers", "customers"),
    ("Logs", "usage"),
    ("MCPGateway", "mcp-servers"),
    ("ModelProvider", "providers"),
    ("PromptDeploymentStrategy", "prompt-deployments"),
    ("PromptRepository", "prompts"),
    ("RBAC", "roles"),
    ("RoutingRules", "routing-rules"),
    ("Teams", "teams"),
    ("VirtualKeys", "virtual-keys"),
];

const OPERATIONS: [(&str, &str); 5] = [
    ("View", "read"),
    ("Read", "read"),
    ("Create", "create"),
    ("Update", "update"),
    ("Delete", "delete"),
];

/// Tyr's name of each role, by its name in the source in lower case.
type RoleNames = BTreeMap<String, String>;

impl BifrostImport<'_> {
    pub(super) fn admin(&mut self, root: &SourceNode) {
        let roles = self.roles(
            root.find("governance.roles")
                .map_or(&[], SourceNode::as_items),
        );
        let sso = root
            .field("scim_config")
            .filter(|it| it.flag("enabled") == Some(true));
        if let Some(issuer) = sso.and_then(|sso| self.issuer(sso, &roles)) {
            self.plan
                .admin
                .put_items("oidc", vec![YamlValue::Block(issuer)]);
        }
    }

    fn roles(&mut self, sources: &[SourceNode]) -> RoleNames {
        let mut names = RoleNames::from(["admin", "viewer"].map(|it| (it.into(), it.into())));
        let mut allocator = NameAllocator::default();
        let mut roles = Vec::new();
        for source in sources {
            let Some(wanted) = source.peek("name") else {
                continue;
            };
            // Tyr's roles cannot be restricted to the data of a person or a team.
            if source.peek("dac").is_some_and(|scope| scope != "all-data") {
                names.remove(&wanted.to_lowercase());
                continue;
            }
            source.mark_read(&["name", "dac", "description"]);
            let name = allocator.fit(wanted, Alphabet::Any, |it| {
                Permissions::built_in(it).is_none()
            });
            let permissions = source.items("permissions").iter().filter_map(permission);
            let mut role = Block::default();
            role.put("name", text(&name))
                .put_items("permissions", permissions.collect());
            roles.push(YamlValue::Block(role));
            names.insert(wanted.to_lowercase(), name);
        }
        self.plan.admin.put_items("roles", roles);
        names
    }

    fn issuer(&mut self, sso: &SourceNode, roles: &RoleNames) -> Option<Block> {
        let config = sso.field("config")?;
        let literal = |name| config.field(name).filter(|it| variable(it).is_none());
        let client_id = literal("clientId")?;
        let url = match config.field("issuerUrl") {
            Some(node) => self.notes.address(node, &["oidc_issuer"])?,
            None => format!(
                "https://login.microsoftonline.com/{}/v2.0",
                literal("tenantId")?.as_text()?
            ),
        };
        let secret = config.field("clientSecret");
        let secret = secret.map(|it| self.notes.secret(it, &["oidc_client_secret"]));
        // Tyr reads one claim.
        let mappings = config.items("attributeRoleMappings");
        let claim = mappings.first().and_then(|it| it.peek("attribute"));
        let mut groups = BTreeMap::new();
        for mapping in mappings.iter().filter(|it| it.peek("attribute") == claim) {
            let role = mapping
                .peek("role")
                .and_then(|it| roles.get(&it.to_lowercase()));
            if let (Some(group), Some(role)) = (mapping.peek("value"), role) {
                groups
                    .entry(group.to_owned())
                    .or_insert_with(|| role.clone());
                mapping.mark_all_read();
            }
        }
        let why = "register `/session/callback` of Tyr's admin port as a redirect URI, and review \
                   `admin.oidc[].roles`: a person gets the roles of all their groups";
        self.notes.at(&sso.at, why);
        let mut issuer = Block::default();
        issuer
            .put("name", text(sso.text("provider").unwrap_or("sso")))
            .put("issuer", text(url))
            .put("client_id", text(client_id.as_text()?))
            .put_some("client_secret", secret.map(text))
            .put_some("groups_claim", claim.map(text))
            .put_map("roles", &Vec::from_iter(groups));
        Some(issuer)
    }
}

fn permission(source: &SourceNode) -> Option<YamlValue> {
    let ours = |table: &[(&str, &str)], field| {
        let word = source.peek(field)?;
        let row = table
            .iter()
            .find(|(theirs, _)| theirs.eq_ignore_ascii_case(word));
        row.map(|(_, ours)| plain(ours))
    };
    let resource = ours(&RESOURCES, "resource")?;
    let operations = YamlValue::Line(vec![ours(&OPERATIONS, "operation")?]);
    source.mark_all_read();
    Some(YamlValue::Pairs(vec![
        ("resource", resource),
        ("operations", operations),
    ]))
}

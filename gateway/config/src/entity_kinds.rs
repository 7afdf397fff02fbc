//! The table of entity kinds: everything that the configuration file and the admin API list by name.
//!
//! Besides its row here, a new kind needs a type and a list in `file/`, and, if it has secrets, their
//! place in `encryption/body.rs`. The admin API, permissions, the console, storage and replication
//! read the table. Modules that need a part of it pass a macro to `entity_kinds!`.

/// Fields that the admin API adds to an entity in its responses. They are ignored in writes.
pub const READ_ONLY_FIELDS: [&str; 10] = [
    "source",
    "applied_from",
    "defined_at",
    "revision",
    "standing",
    "state",
    "applied_on",
    "unpriced",
    "unreached",
    "warnings",
];

/// Passes all rows to the macro of this name:
///
/// ```text
/// KIND: TYPE, RESOURCE PATH LEAST_ROLE {
///     store: word in the database and between nodes; it never changes,
///     words: words in messages,
///     name: fields that make the name; one of two may be missing,
///     file: section of the configuration file; [] for kinds that only the API has, and
///         `[single PATH]` for a section that is one entity,
///     resolves: what a change resolves again, a `RebuildScope`,
///     effects: what else a change requires, `SideEffect`s,
///     example: a body to begin with,
/// }
/// ```
///
/// PATH is the segment after `/api/`. LEAST_ROLE is the built-in role that is needed for changes.
/// With a comma after the name, only the kinds that have a RESOURCE of their own are passed.
#[macro_export]
macro_rules! entity_kinds {
    ($table:ident) => {
        // These kinds share an existing resource in permissions. Older nodes would refuse a token whose
        // `ceiling` names a resource that they do not know.
        $crate::entity_kinds! { $table,
            /// Limits on all requests together.
            GlobalLimits: file::GlobalLimits, Limits "global-limits" Operator {
                store: "global_limits",
                words: "set of global limits",
                name: "name",
                file: [single governance.global],
                resolves: Base,
                effects: [],
                example: r#"{"name": "all", "budgets": [{"limit_usd": "10000", "every": "1M"}]}"#,
            }
            /// Limits on a model across all its providers.
            ModelLimits: file::ModelLimits, Limits "model-limits" Operator {
                store: "model_limits",
                words: "set of model limits",
                name: "name",
                file: [governance.models],
                resolves: Base,
                effects: [],
                example: r#"{"name": "gpt-4o-mini", "rate_limits": [{"requests": 600, "every": "1m"}]}"#,
            }
            /// How end users are identified, and the limits of each.
            EndUsers: file::EndUsers, Providers "end-users" Admin {
                store: "end_users",
                words: "policy for end users",
                name: "name",
                file: [single governance.users],
                resolves: Base,
                effects: [],
                example: r#"{"name": "all", "trusted_from": ["10.0.0.0/8"], "budgets": [{"limit_usd": "5", "every": "1d"}]}"#,
            }
            /// Issuers of the tokens of workloads.
            TokenIssuer: file::TokenIssuer, Providers "token-issuers" Admin {
                store: "token_issuer",
                words: "token issuer",
                name: "name",
                file: [governance.issuers],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "issuer": "https://id.example", "audience": "tyr", "jwks": "https://id.example/keys"}"#,
            }
            /// Webhooks that receive alerts.
            Alert: file::AlertWebhook, Providers "alerts" Admin {
                store: "alert",
                words: "alert webhook",
                name: "name",
                file: [alerts],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "webhook": "https://chat.example/hooks/secret", "format": "text"}"#,
            }
            /// Providers and models that get no new requests for a time.
            ProviderPause: file::ProviderPause, RoutingRules "provider-pauses" Operator {
                store: "provider_pause",
                words: "pause",
                name: "name",
                file: [],
                resolves: Base,
                effects: [],
                example: r#"{"name": "openai", "until": "2030-01-31T18:00:00Z", "reason": "wrong answers"}"#,
            }
        }
    };
    ($table:ident, $($more:tt)*) => {
        $table! {
            /// Customers.
            Customer: file::Customer, Customers "customers" Operator {
                store: "customer",
                words: "customer",
                name: "name",
                file: [customers],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "budgets": [{"limit_usd": "100", "every": "1M"}]}"#,
            }
            /// Teams.
            Team: file::Team, Teams "teams" Operator {
                store: "team",
                words: "team",
                name: "name",
                file: [teams],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "budgets": [{"limit_usd": "100", "every": "1M"}]}"#,
            }
            /// Providers.
            Provider: file::Provider, Providers "providers" Admin {
                store: "provider",
                words: "provider",
                name: "name",
                file: [providers],
                resolves: Base,
                effects: [Labels, Connections],
                example: r#"{
                    "name": "new",
                    "kind": "openai",
                    "base_url": "https://api.example.com/v1",
                    "keys": [{"name": "main", "value": "the provider's key"}]
                }"#,
            }
            /// Models and aliases.
            Model: file::ModelEntry, Models "models" Operator {
                store: "model",
                words: "model",
                name: "provider/name",
                file: [models],
                resolves: Base,
                effects: [Labels],
                example: r#"{"name": "new", "provider": "openai", "price": {"input": "1", "output": "2"}}"#,
            }
            /// Virtual keys.
            VirtualKey: file::VirtualKey, VirtualKeys "virtual-keys" Operator {
                store: "virtual_key",
                words: "virtual key",
                name: "name",
                file: [virtual_keys],
                resolves: Key,
                effects: [],
                example: r#"{
                    "name": "new-key",
                    "providers": [{"name": "openai"}],
                    "rate_limits": [{"requests": 60, "every": "1m"}],
                    "budgets": [{"limit_usd": "100", "every": "1M"}]
                }"#,
            }
            /// Routing rules.
            RoutingRule: file::RoutingRule, RoutingRules "routing-rules" Operator {
                store: "routing_rule",
                words: "routing rule",
                name: "name",
                file: [routing_rules],
                resolves: Base,
                effects: [Labels],
                example: r#"{"name": "new", "when": "true", "targets": [{"provider": "openai"}]}"#,
            }
            /// Versions of prompts.
            Prompt: file::Prompt, Prompts "prompts" Operator {
                store: "prompt",
                words: "prompt",
                name: "name@version",
                file: [prompts],
                resolves: Base,
                effects: [],
                example: r#"{
                    "name": "new",
                    "version": 1,
                    "messages": [{"role": "system", "content": "Greet {{name}}."}],
                    "variables": {"name": {"type": "string"}}
                }"#,
            }
            /// Labels of prompts, with the versions that requests get.
            PromptDeployment: file::PromptDeployment, PromptDeployments "prompt-deployments" Operator {
                store: "prompt_deployment",
                words: "prompt deployment",
                name: "prompt@label",
                file: [prompt_deployments],
                resolves: Base,
                effects: [],
                example: r#"{"prompt": "greeting", "label": "production", "versions": [{"version": 1}]}"#,
            }
            /// MCP servers.
            McpServer: file::McpServer, McpServers "mcp-servers" Admin {
                store: "mcp_server",
                words: "MCP server",
                name: "name",
                file: [mcp_servers],
                resolves: Base,
                effects: [],
                example: r#"{
                    "name": "new",
                    "url": "https://mcp.example.com/mcp",
                    "headers": {"x-api-key": "the server's key"}
                }"#,
            }
            /// Selections of tools.
            McpToolGroup: file::McpToolGroup, McpToolGroups "mcp-tool-groups" Operator {
                store: "mcp_tool_group",
                words: "MCP tool group",
                name: "name",
                file: [mcp_tool_groups],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "tools": ["files/read_file", "files/list_*"]}"#,
            }
            /// Checks on request and response content. An external guardrail receives prompts.
            Guardrail: file::Guardrail, Guardrails "guardrails" Admin {
                store: "guardrail",
                words: "guardrail",
                name: "name",
                file: [guardrails],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "type": "builtin", "detect": ["secret"], "action": "mask"}"#,
            }
            /// Settings that virtual keys share.
            AccessProfile: file::AccessProfile, AccessProfiles "access-profiles" Operator {
                store: "access_profile",
                words: "access profile",
                name: "name",
                file: [access_profiles],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "budgets": [{"limit_usd": "50", "every": "1M"}]}"#,
            }
            /// Edge sites.
            Site: file::Site, Sites "sites" Admin {
                store: "site",
                words: "site",
                name: "name",
                file: [sites],
                resolves: Base,
                effects: [],
                example: r#"{
                    "name": "new", "teams": ["search"], "providers": ["openai"],
                    "offline_for": "7d", "offline_allowance_usd": "100"
                }"#,
            }
            /// Bearer tokens of the admin API.
            AdminToken: file::AdminTokenEntry, AdminTokens "admin-tokens" Admin {
                store: "admin_token",
                words: "admin token",
                name: "name",
                file: [admin.tokens],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "role": "viewer"}"#,
            }
            /// Roles of admin tokens.
            Role: file::RoleEntry, Roles "roles" Admin {
                store: "role",
                words: "role",
                name: "name",
                file: [admin.roles],
                resolves: Base,
                effects: [],
                example: r#"{"name": "new", "permissions": [{"resource": "usage", "operations": ["read"]}]}"#,
            }
            /// Temporary replacements of a limit's amount, named by the limit's id.
            LimitOverride: file::LimitOverride, LimitOverrides "limit-overrides" Operator {
                store: "limit_override",
                words: "limit override",
                name: "limit",
                file: [],
                resolves: Limit,
                effects: [],
                example: r#"{"limit": "virtual_key/demo/requests/1m/sliding", "amount": 5}"#,
            }
            /// Approvals of calls to MCP tools that need approval.
            McpApproval: file::McpApproval, McpApprovals "mcp-approvals" Operator {
                store: "mcp_approval",
                words: "MCP approval",
                name: "name",
                file: [],
                resolves: Base,
                effects: [],
                example: r#"{
                    "name": "ticket-7",
                    "virtual_key": "demo",
                    "tool": "files/delete_file",
                    "arguments": {"path": "old.txt"},
                    "until": "2030-01-31T18:00:00Z"
                }"#,
            }
            $($more)*
        }
    };
}

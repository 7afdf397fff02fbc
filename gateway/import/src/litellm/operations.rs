//! The database, retention, alerts and traces.

use super::LiteLlmImport;
use crate::period::days;
use crate::source::SourceNode;
use crate::yaml::{Block, YamlValue, plain, text};

/// Values of `alerting`, each with the variable that has its URL.
const WEBHOOKS: [(&str, &str); 2] = [("slack", "SLACK_WEBHOOK_URL"), ("webhook", "WEBHOOK_URL")];

/// Values of `alert_types`, each with Tyr's name.
const ALERT_TYPES: [(&str, &str); 2] = [("budget_alerts", "budget"), ("outage_alerts", "provider")];

impl<'a> LiteLlmImport<'a> {
    pub(super) fn operations(&mut self, root: &'a SourceNode) {
        self.traces(root);
        self.outbound_proxy(root);
        let Some(general) = root.field("general_settings") else {
            return;
        };
        let requests = general.whole("max_in_flight_requests_per_worker");
        self.plan
            .server
            .put_some("max_requests", requests.map(plain));
        let proxies = general.texts("trusted_proxy_ranges").unwrap_or_default();
        self.plan.server.put_line("trusted_proxies", &proxies);
        if let Some(node) = general.field("database_url") {
            let url = self.notes.secret(node, &["database_url"]);
            let pool = general.whole("database_connection_pool_limit");
            let store = self.plan.share_postgres(self.notes, &node.at);
            store
                .put("url", text(url))
                .put_some("pool", pool.map(plain));
        }
        if let Some(node) = general.field("maximum_spend_logs_retention_period") {
            let days = node.as_text().and_then(days);
            if days.is_none() {
                self.notes
                    .add_invalid(node, "a period", "usage records are kept");
            }
            self.plan
                .retention
                .put_some("usage", days.map(|days| plain(format!("{days}d"))));
        }
        self.alerts(general);
    }

    /// LiteLLM takes its proxy from the environment, which the file can add to.
    fn outbound_proxy(&mut self, root: &SourceNode) {
        let variables = root.entries("environment_variables");
        let sets_proxy = variables.iter().any(|(name, _)| {
            ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"].contains(&&*name.to_uppercase())
        });
        let flag = |name| self.settings.and_then(|it| it.flag(name)) == Some(true);
        if (flag("aiohttp_trust_env") || sets_proxy) && !flag("disable_aiohttp_trust_env") {
            self.plan
                .outbound_proxy
                .put("from_environment", plain(true));
        }
    }

    fn alerts(&mut self, general: &SourceNode) {
        for (name, variable) in WEBHOOKS {
            let Some(node) = take_word(general, "alerting", name) else {
                continue;
            };
            let types = ALERT_TYPES
                .iter()
                .filter(|(word, _)| take_word(general, "alert_types", word).is_some());
            let on: Vec<&str> = types.map(|(_, ours)| *ours).collect();
            let why = format!(
                "set the environment variable {variable}; Tyr's alerts have their own format"
            );
            self.notes.at(&node.at, why);
            let mut alert = Block::default();
            alert
                .put("name", text(name))
                .put("webhook", text(format!("env.{variable}")))
                .put_line("on", &on);
            self.plan.alerts.push(YamlValue::Block(alert));
        }
    }

    fn traces(&mut self, root: &SourceNode) {
        let lists = ["callbacks", "success_callback", "failure_callback"];
        let found = lists.map(|list| take_word(self.settings?, list, "otel"));
        let general = root
            .field("general_settings")
            .filter(|it| it.flag("otel") == Some(true));
        let Some(node) = found
            .into_iter()
            .flatten()
            .next()
            .or_else(|| general?.field("otel"))
        else {
            return;
        };
        let why = "set the environment variable OTEL_EXPORTER_OTLP_ENDPOINT to the collector's URL without \
                   `/v1/traces`; see `telemetry.otlp` for gRPC, headers and contents";
        self.notes.at(&node.at, why);
        self.plan
            .otlp
            .put("endpoint", text("env.OTEL_EXPORTER_OTLP_ENDPOINT"))
            .put("protocol", plain("http"));
    }
}

/// Finds a word in a field that has one word or a list, and marks only this word as read.
fn take_word<'a>(owner: &'a SourceNode, field: &str, word: &str) -> Option<&'a SourceNode> {
    let list = owner.field(field)?;
    let mut items = list.as_items().iter().chain([list]);
    items
        .find(|item| item.peek_text() == Some(word))
        .inspect(|item| item.mark_all_read())
}

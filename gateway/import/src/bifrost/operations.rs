//! Allowed origins, the database, retention, the price list and traces.

use super::BifrostImport;
use crate::secret::variable;
use crate::source::SourceNode;
use crate::yaml::{Block, plain, present, text};

impl<'a> BifrostImport<'a> {
    pub(super) fn operations(&mut self, root: &'a SourceNode) {
        if let Some(client) = root.field("client") {
            self.origins(client);
        }
        if let Some(pricing) = root.find("framework.pricing") {
            self.price_list(pricing);
        }
        let days = |section, field| {
            let days = root.field(section)?.whole(field).filter(|days| *days > 0)?;
            Some(plain(format!("{days}d")))
        };
        let usage =
            days("client", "log_retention_days").or_else(|| days("logs_store", "retention_days"));
        self.plan
            .retention
            .put_some("usage", usage)
            .put_some("audit", days("audit_logs", "retention_days"));
        let mut stores = ["config_store", "logs_store"]
            .into_iter()
            .filter_map(|it| root.field(it));
        if let Some(config) = stores.find_map(|it| enabled_config(it, "type", "postgres")) {
            self.postgres(config);
        }
        let mut plugins = root.items("plugins").iter();
        if let Some(config) = plugins.find_map(|it| enabled_config(it, "name", "otel")) {
            self.traces(config.items("profiles").first().unwrap_or(config));
        }
    }

    fn price_list(&mut self, pricing: &SourceNode) {
        // Tyr's built-in list takes the place of Bifrost's own.
        let is_custom = |node: &&SourceNode| {
            node.peek_text()
                .is_some_and(|url| !url.is_empty() && !url.contains("getbifrost.ai/"))
        };
        let Some(node) = pricing.field("pricing_url").filter(is_custom) else {
            return;
        };
        let path = node.as_text().and_then(|url| url.strip_prefix("file://"));
        let Some(source) = path
            .map(str::to_owned)
            .or_else(|| self.notes.address(node, &["pricing_url"]))
        else {
            return;
        };
        let seconds = pricing.whole("pricing_sync_interval").filter(|it| *it > 0);
        self.notes.at(&node.at, "this list must have LiteLLM's format; a private address needs `catalogue.allow_private_addresses`");
        self.plan
            .catalogue
            .put("source", text(source))
            .put_some("every", seconds.map(|it| plain(format!("{it}s"))));
    }

    fn origins(&mut self, client: &SourceNode) {
        let items = client.items("allowed_origins").iter();
        let exact = items.filter(|it| {
            it.peek_text()
                .is_some_and(|it| it.contains("://") && !it.contains('*'))
        });
        let origins: Vec<_> = exact
            .filter_map(|it| Some(it.as_text()?.trim_end_matches('/')))
            .collect();
        self.plan
            .server
            .put_block("cors", Block::default().put_line("origins", &origins));
    }

    fn postgres(&mut self, config: &SourceNode) {
        self.plan.share_postgres(self.notes, &config.at);
        for (theirs, ours) in [("host", "host"), ("user", "user"), ("db_name", "database")] {
            let value = config
                .field(theirs)
                .and_then(|it| self.notes.address(it, &["database", ours]));
            self.plan.store.put_some(ours, value.map(text));
        }
        let password = config
            .field("password")
            .filter(|it| it.as_text() != Some(""));
        let password = password.map(|it| self.notes.secret(it, &["database_password"]));
        let mode = config
            .field("ssl_mode")
            .filter(|it| variable(it).is_none())
            .and_then(SourceNode::as_text);
        self.plan
            .store
            .put_some("port", config.whole("port").map(plain))
            .put_some("password", password.map(text))
            .put_pairs("tls", present([("mode", mode.map(text))]))
            .put_some(
                "pool",
                config
                    .whole("max_open_conns")
                    .filter(|it| *it > 0)
                    .map(plain),
            );
    }

    fn traces(&mut self, config: &SourceNode) {
        let Some(node) = config.field("collector_url") else {
            return;
        };
        let Some(url) = self.notes.address(node, &["collector_url"]) else {
            return;
        };
        let endpoint = if url.starts_with("env.") {
            self.notes
                .at(&node.at, "the value must be a URL without `/v1/traces`");
            url
        } else if url.contains("://") {
            url.trim_end_matches("/v1/traces").to_owned()
        } else if config.flag("insecure") == Some(false) {
            format!("https://{url}")
        } else {
            format!("http://{url}")
        };
        let headers = self.notes.secrets(config.entries("headers"), "otlp");
        self.plan
            .otlp
            .put("endpoint", text(endpoint))
            .put("protocol", text(config.text("protocol").unwrap_or("http")))
            .put_map("headers", &headers);
    }
}

/// Returns `config` of a store or plugin that is enabled and whose `field` is `wanted`.
fn enabled_config<'a>(node: &'a SourceNode, field: &str, wanted: &str) -> Option<&'a SourceNode> {
    if node.peek(field) != Some(wanted) || node.flag("enabled") != Some(true) {
        return None;
    }
    node.mark_read(&[field]);
    node.field("config")
}

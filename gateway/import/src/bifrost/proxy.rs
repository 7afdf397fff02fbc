//! `proxy_config`, of a provider and of the whole gateway.

use super::BifrostImport;
use crate::source::SourceNode;
use crate::yaml::{plain, text};

impl BifrostImport<'_> {
    pub(super) fn global_proxy(&mut self, root: &SourceNode) {
        let Some(node) = root.field("proxy_config") else {
            return;
        };
        if node.flag("enabled") == Some(false) {
            return node.mark_all_read();
        }
        if let Some(url) = self.proxy_url(node, "outbound") {
            let hosts = node.text("no_proxy").unwrap_or_default().split(',');
            let hosts: Vec<_> = hosts.map(str::trim).filter(|it| !it.is_empty()).collect();
            self.plan
                .outbound_proxy
                .put("url", text(url))
                .put_line("no_proxy", &hosts);
            self.notes
                .at(&node.at, "Tyr sends all outbound calls through this proxy");
        }
    }

    /// Returns the URL of the proxy, or a reference to it. `owner` names a new variable.
    pub(super) fn proxy_url(&mut self, node: &SourceNode, owner: &str) -> Option<String> {
        match node.text("type").unwrap_or("http") {
            "http" if node.peek("url").is_some_and(|it| it.starts_with("https:")) => {
                self.notes
                    .add(node, "not imported: Tyr does not support TLS to a proxy");
            }
            "http"
                if node
                    .field("username")
                    .is_some_and(|it| it.peek_text() != Some("")) =>
            {
                node.mark_read(&["url", "username", "password"]);
                let why = "this proxy, as `http://USER:PASSWORD@HOST:PORT`";
                return Some(self.notes.missing_secret(node, &[owner, "proxy"], why));
            }
            "http" => return self.notes.address(node.field("url")?, &[owner, "proxy"]),
            "environment" => {
                if self.plan.outbound_proxy == Default::default() {
                    self.plan
                        .outbound_proxy
                        .put("from_environment", plain(true));
                }
                let why = "`server.outbound_proxy` applies to all providers: name exceptions in `no_proxy`";
                self.notes.at(&node.at, why);
            }
            "none" | "" => node.mark_all_read(),
            _ => self
                .notes
                .add(node, "not imported: Tyr supports only HTTP proxies"),
        }
        None
    }
}

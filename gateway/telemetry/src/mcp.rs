//! Metrics of the connections to MCP servers, set at each scrape.

use prometheus::IntGaugeVec;

use crate::factory::{MetricFactory, saturating_i64};

/// What a scrape shows of one MCP server.
#[derive(Clone, Copy, Debug)]
pub struct McpServerSample<'a> {
    /// Its name.
    pub server: &'a str,
    /// True if the gateway's own connection works.
    pub is_up: bool,
    /// Number of tools that it offers.
    pub tools: usize,
    /// Open connections of callers.
    pub sessions: usize,
}

/// The state of the MCP servers as this node sees them.
#[derive(Debug)]
pub(crate) struct McpMetrics {
    up: IntGaugeVec,
    tools: IntGaugeVec,
    sessions: IntGaugeVec,
}

impl McpMetrics {
    pub(crate) fn new(make: &MetricFactory) -> Self {
        let gauges = |name, help| make.gauges(name, help, &["server"]);
        McpMetrics {
            up: gauges(
                "tyr_mcp_server_up",
                "1 while this node is connected to the MCP server, else 0. Always 0 with \
                 `auth.type: caller`.",
            ),
            tools: gauges("tyr_mcp_server_tools", "Tools that the MCP server offers."),
            sessions: gauges(
                "tyr_mcp_sessions",
                "Open connections to the MCP server on behalf of virtual keys.",
            ),
        }
    }

    /// Shows these servers and no others.
    pub(crate) fn observe<'a>(&self, servers: impl Iterator<Item = McpServerSample<'a>>) {
        let all = [&self.up, &self.tools, &self.sessions];
        all.into_iter().for_each(IntGaugeVec::reset);
        for sample in servers {
            let label = [sample.server];
            self.up
                .with_label_values(&label)
                .set(i64::from(sample.is_up));
            let of = |number: usize| saturating_i64(u64::try_from(number).unwrap_or(u64::MAX));
            self.tools.with_label_values(&label).set(of(sample.tools));
            self.sessions
                .with_label_values(&label)
                .set(of(sample.sessions));
        }
    }
}

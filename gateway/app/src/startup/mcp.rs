//! Keeps the connections to MCP servers in step with the configuration.

use std::sync::Arc;
use std::time::Duration;

use arc_swap::ArcSwap;
use gateway_config::live::LiveConfig;
use gateway_mcp::McpServerPool;

/// Time in which a changed configuration is noticed.
const LOOK: Duration = Duration::from_millis(100);

/// Applies each configuration. Runs until it is dropped.
pub(super) async fn follow_config(live: Arc<ArcSwap<LiveConfig>>, pool: Arc<McpServerPool>) {
    let mut applied = None;
    loop {
        let wanted = Arc::clone(&live.load().mcp);
        if !applied
            .as_ref()
            .is_some_and(|applied| Arc::ptr_eq(applied, &wanted))
        {
            pool.apply(&wanted);
            applied = Some(wanted);
        }
        tokio::time::sleep(LOOK).await;
    }
}

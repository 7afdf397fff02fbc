//! Defaults that depend on where the node runs. Broker mode is meant for serverless platforms, whose
//! instances share a host name and have ten seconds to stop.

use std::sync::LazyLock;
use std::time::Duration;

use crate::file::{ClusterType, ConfigFile};
use crate::reference::{References, host_name};

/// Cloud Run sets this variable.
const SERVICE_VARIABLE: &str = "env.K_SERVICE";

fn is_broker_mode(file: &ConfigFile) -> bool {
    file.cluster.enabled && matches!(file.cluster.kind, ClusterType::Broker)
}

pub(super) fn node_id(file: &ConfigFile) -> String {
    // One for the process, so that a reload keeps the name.
    static SUFFIX: LazyLock<u32> = LazyLock::new(rand::random);
    if let Some(name) = &file.cluster.node_id {
        return name.clone();
    }
    let host = host_name().unwrap_or_else(|| "node".to_owned());
    if is_broker_mode(file) && matches!(&*host, "localhost" | "node") {
        format!("{host}-{:08x}", *SUFFIX)
    } else {
        host
    }
}

/// Returns `shutdown_delay` and `drain_grace`.
pub(super) fn shutdown_times(file: &ConfigFile, references: References<'_>) -> [Duration; 2] {
    let is_serverless = is_broker_mode(file)
        && matches!(references, References::Resolve(it) if it.secret(SERVICE_VARIABLE).is_ok());
    // The platform stops routing before SIGTERM. The last three seconds store the usage records.
    let (delay, grace) = if is_serverless { (0, 7) } else { (10, 60) };
    let server = &file.server;
    [
        (&server.shutdown_delay, delay),
        (&server.drain_grace, grace),
    ]
    .map(|(text, seconds)| {
        text.as_ref()
            .map_or(Duration::from_secs(seconds), |it| it.get())
    })
}

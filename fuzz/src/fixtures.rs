//! A directory for files, and configurations that run without a node.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;
use std::sync::{Arc, LazyLock};

use cluster::site::SiteLimits;
use gateway_entities::{InitialConfig, ReloaderParts};
use gateway_config::{Environment};
use gateway_net::upstream::ClientPool;
use policy::{CounterTable, ManualClock, Timestamp};

/// 2027-01-15T08:00:00Z.
pub const NOW: Timestamp = Timestamp(1_800_000_000_000);

/// A site serves the team `factory` with the provider `openai`. All else is named `foreign`.
const HUB_FILE: &str = "
version: 1
providers:
  - {name: openai, kind: openai, base_url: https://a.example, keys: [{value: sk-a}]}
  - {name: foreign, kind: openai, base_url: https://b.example, keys: [{value: sk-b}]}
models: [{name: gpt, provider: openai, price: free}]
customers: [{name: acme, budgets: [{limit_usd: 900, every: 1M}]}]
teams:
  - {name: factory, customer: acme, budgets: [{limit_usd: 100, every: 1d, enforcement: strict}]}
  - {name: foreign, budgets: [{limit_usd: 100, every: 1d, enforcement: strict}]}
virtual_keys:
  - name: demo
    value: sk-tyr-of-the-site-00
    team: factory
    providers: [{name: openai}]
    rate_limits: [{requests: 9, every: 1m}]
  - name: foreign
    value: sk-tyr-of-another-team
    team: foreign
    providers: [{name: foreign}]
    rate_limits: [{requests: 9, every: 1m}]
";

/// The directory of this process. `scripts/test/fuzz` removes it.
pub static DIRECTORY: LazyLock<PathBuf> = LazyLock::new(|| {
    let path = std::env::temp_dir().join(format!("tyr-fuzz-{}", std::process::id()));
    fs::create_dir_all(&path).expect("the temporary directory is writable");
    path
});

pub static LIMITS: LazyLock<SiteLimits> = LazyLock::new(|| SiteLimits {
    policy: start(HUB_FILE).live.load().policy.clone(),
    local: BTreeSet::new(),
});

/// Loads a configuration file, without any environment variables.
pub fn start(file: &str) -> InitialConfig {
    let path = DIRECTORY.join("tyr.yaml");
    fs::write(&path, file).expect("the temporary directory is writable");
    gateway_entities::start(ReloaderParts {
        path,
        environment: Environment::of([].into(), DIRECTORY.clone()),
        counters: Arc::new(CounterTable::new()),
        clients: Arc::new(ClientPool::new()),
        clock: Arc::new(ManualClock::new(NOW)),
        on_reload: Box::new(|_| {}),
    })
    .expect("the file is valid")
}

//! Background work for requests: evaluates the health of providers, runs health checks, renews cloud
//! credentials, sends this node's cooldowns to its peers, and wakes requests that wait for a limit.

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use arc_swap::ArcSwap;
use cluster::{ClusterHandle, Notice};
use gateway_config::Environment;
use gateway_config::live::LiveConfig;
use gateway_net::clock;
use gateway_net::upstream::{CooldownSharing, Upstream};
use gateway_proxy::Services;
use gateway_telemetry::process::anonymous_bytes;
use outbound::ProxyRules;
use policy::QueueTable;
use tokio::time::MissedTickBehavior;

/// How often this node tells its peers about new cooldowns, which pause requests to a provider after
/// failures.
const SHARE_EVERY: Duration = Duration::from_millis(50);

/// How often the load-balancing weights of providers are updated, and due health checks are started.
const EVALUATE_EVERY: Duration = Duration::from_millis(250);

/// How long a starting node waits for cloud credentials.
const CREDENTIALS_TIMEOUT: Duration = Duration::from_secs(5);
const CREDENTIALS_POLL: Duration = Duration::from_millis(10);

/// Maintains providers and wait queues until the future is dropped. Must not run on a thread that serves
/// requests.
pub(super) async fn maintain_upstreams(services: Arc<Services>, cluster: Option<ClusterHandle>) {
    let mut sharing = CooldownSharing::default();
    let began = clock::monotonic();
    let (mut evaluated, mut polled) = (Duration::ZERO, Duration::ZERO);
    let mut tick = tokio::time::interval(SHARE_EVERY);
    tick.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        tick.tick().await;
        // Wake queued requests, because requests on other nodes may have ended and freed a limit.
        services.queues.wake();
        let upstreams = Arc::clone(&services.live.load().upstreams);
        if let Some(cluster) = &cluster {
            for notice in sharing.changes(&upstreams, clock::monotonic()) {
                if let Ok(body) = serde_json::to_vec(&notice) {
                    cluster.notify(Notice {
                        about: notice.subject(),
                        body: body.into(),
                    });
                }
            }
        }
        let now = began.elapsed();
        if now + SHARE_EVERY / 2 >= polled + QueueTable::POLL_INTERVAL {
            polled = now;
            services.queues.poll();
        }
        if now < evaluated + EVALUATE_EVERY {
            continue;
        }
        let elapsed = now - evaluated;
        evaluated = now;
        let memory = anonymous_bytes().unwrap_or_default();
        services.live.load().memory.set_measured(memory);
        for upstream in upstreams.iter() {
            upstream.maintain_health(elapsed, clock::monotonic());
            if let Some(checks) = upstream.due_checks(now) {
                tokio::spawn(async move { checks.run(now).await });
            }
            renew_credential(upstream);
        }
    }
}

/// Starts to renew a provider's cloud credential, if the renewal is due.
fn renew_credential(upstream: &Upstream) {
    let now = clock::monotonic();
    let cloud = upstream.cloud.as_ref().filter(|it| it.take_due(now));
    if let Some(cloud) = cloud.cloned() {
        tokio::spawn(async move { cloud.renew(now).await });
    }
}

/// Waits until the credentials of clouds were looked up once, so that the first requests can be
/// sent. `maintain_upstreams` runs on another thread meanwhile.
pub(super) fn await_credentials(live: &ArcSwap<LiveConfig>) {
    let began = clock::monotonic();
    let have_tried = || {
        let live = live.load();
        let mut clouds = live.upstreams.iter().filter_map(|it| it.cloud.as_ref());
        clouds.all(|cloud| cloud.has_tried())
    };
    while !have_tried() && began.elapsed() < CREDENTIALS_TIMEOUT {
        thread::sleep(CREDENTIALS_POLL);
    }
}

/// Trusts the CAs in `SSL_CERT_FILE`, as curl and OpenSSL do.
pub(super) fn trust_private_cas() {
    let path = std::env::var_os("SSL_CERT_FILE").filter(|path| !path.is_empty());
    if let Some(path) = path
        && !gateway_net::upstream::trust_cas_in(path.as_ref())
    {
        // Only warn, because the variable may be meant for other programs.
        tracing::warn!(path = %path.display(), "cannot read a certificate from SSL_CERT_FILE");
    }
}

/// Applies `server.outbound_proxy`. If that is unset, warns about a proxy in the environment, which Tyr
/// ignores.
pub(super) fn install_proxy(rules: Option<ProxyRules>) {
    if let Some(rules) = rules {
        return rules.install();
    }
    let mut names = ["HTTPS_PROXY", "HTTP_PROXY", "ALL_PROXY"].into_iter();
    if let Some((variable, _)) = names.find_map(|it| Environment::of_process().proxy_variable(it)) {
        tracing::warn!(
            variable,
            "the proxy in the environment is ignored: to use it, set `server.outbound_proxy.from_environment: true`"
        );
    }
}

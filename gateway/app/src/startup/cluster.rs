//! The cluster settings of the node, from the configuration.

use std::io::Write;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr, UdpSocket};
use std::sync::Weak;
use std::time::Duration;

use ::cluster::view::MemberState;
use ::cluster::{
    CAP_VERSION_0_7, Change, ClusterConfig, ClusterHandle, ConfigurationMark, Entity, KeyError,
    PartitionPolicy, Task, TlsFiles,
};
use anyhow::Context;
use arc_swap::ArcSwap;
use gateway_config::ClusterSettings;
use gateway_config::file::{self, SecretText};
use gateway_config::live::LiveConfig;
use gateway_entities::ClusterNotifier;
use parking_lot::Mutex;
use policy::{CounterId, Limit, LimitSource, Timestamp};

/// Converts the resolved `cluster` section into the configuration that the node joins with. Fails if it must
/// advertise the address of the default route, and the machine has none.
pub(super) fn cluster_config(
    settings: &ClusterSettings,
    node_id: &str,
    cell_bytes: u64,
    tasks: Vec<Task>,
) -> anyhow::Result<ClusterConfig> {
    let bound = settings.gossip.ip();
    let advertised = match settings.advertise {
        Some(ip) => ip,
        None if bound.is_unspecified() => of_default_route(bound)
            .context("this machine has no default route: set `cluster.gossip.advertise`")?,
        None => bound,
    };
    Ok(ClusterConfig {
        name: settings.name.clone(),
        node_id: node_id.to_owned(),
        region: settings.region.clone(),
        zone: settings.zone.clone().unwrap_or_default(),
        secrets: bytes_of(&settings.secrets),
        gossip_bind: settings.gossip,
        gossip_advertise: SocketAddr::new(advertised, settings.gossip.port()),
        grpc_bind: settings.grpc,
        grpc_port: settings.grpc.port(),
        peers: settings.peers.clone(),
        discovery: settings.discovery.clone(),
        brokers: settings.brokers.clone(),
        suspicion: settings.suspicion,
        failure_threshold: settings.failure_threshold,
        dial_timeout: settings.dial_timeout,
        sync_interval: settings.sync_interval,
        partition: match settings.partition {
            file::Partition::Share => PartitionPolicy::Share,
            file::Partition::Available => PartitionPolicy::Available,
        },
        leases: settings.leases,
        forget_after: settings.forget_after,
        max_cells: ::cluster::cell_capacity_for(cell_bytes),
        tls: settings.tls.as_ref().map(|tls| TlsFiles {
            ca: tls.ca.clone(),
            cert: tls.cert.clone(),
            key: tls.key.clone(),
        }),
        build: env!("CARGO_PKG_VERSION").to_owned(),
        tasks,
        fatal,
    })
}

/// The time that the log gets to write its last lines before the process aborts.
const LAST_LINES: Duration = Duration::from_millis(250);

/// Aborts the process so that its supervisor restarts it. A node must not admit requests whose usage cannot
/// reach its peers. The next start reads the settled usage from `data_dir`.
fn fatal(why: &str) {
    tracing::error!(why, "fatal error: the process ends");
    let _ = writeln!(std::io::stderr(), "tyr: fatal error: {why}");
    let until = gateway_net::clock::monotonic() + LAST_LINES;
    while gateway_net::clock::monotonic() < until {
        std::thread::park_timeout(LAST_LINES);
    }
    std::process::abort();
}

fn bytes_of(secrets: &[SecretText]) -> Vec<Vec<u8>> {
    let secrets = secrets.iter();
    secrets
        .map(|secret| secret.0.clone().into_bytes())
        .collect()
}

/// The address of this machine on its default route. Sends nothing: connecting a
/// datagram socket only selects the route.
fn of_default_route(unspecified: IpAddr) -> std::io::Result<IpAddr> {
    // Any remote address selects the default route. These addresses are reserved for documentation.
    let far: IpAddr = match unspecified {
        IpAddr::V4(_) => Ipv4Addr::new(192, 0, 2, 1).into(),
        IpAddr::V6(_) => Ipv6Addr::new(0x2001, 0xdb8, 0, 0, 0, 0, 0, 1).into(),
    };
    let socket = UdpSocket::bind(SocketAddr::new(unspecified, 0))?;
    socket.connect(SocketAddr::new(far, 9))?;
    Ok(socket.local_addr()?.ip())
}

/// Gives the counters access to the limits of the running configuration. The reference is weak, because the
/// configuration owns the counters.
#[derive(Debug)]
pub(super) struct LiveLimits(pub(super) Weak<ArcSwap<LiveConfig>>);

impl LimitSource for LiveLimits {
    fn limit(&self, id: &CounterId, now: Timestamp) -> Option<Limit> {
        self.0.upgrade()?.load().policy.limit(id, now)
    }
}

/// Notifies the other nodes of changes of the configuration.
#[derive(Debug)]
pub(super) struct ClusterHandleNotifier {
    handle: ClusterHandle,
    secrets: SecretsInUse,
}

/// The values of `cluster.secret` and `cluster.additional_secrets` that this node last put into use. The lock
/// is held while they change.
#[derive(Debug)]
struct SecretsInUse(Mutex<Vec<SecretText>>);

impl SecretsInUse {
    /// Passes `secrets` to `take` if they have changed. Refused secrets are tried and logged again with the
    /// next configuration.
    fn change(
        &self,
        secrets: &[SecretText],
        take: impl FnOnce(Vec<Vec<u8>>) -> Result<(), KeyError>,
    ) {
        let mut known = self.0.lock();
        if *known == secrets {
            return;
        }
        match take(bytes_of(secrets)) {
            Ok(()) => {
                tracing::info!(accepted = secrets.len(), "cluster secrets have changed");
                *known = secrets.to_vec();
            }
            Err(error) => {
                tracing::error!(%error, "cannot change the cluster secrets; the old ones stay in use")
            }
        }
    }
}

impl ClusterHandleNotifier {
    pub(super) fn new(handle: ClusterHandle, secrets: Vec<SecretText>) -> Self {
        ClusterHandleNotifier {
            handle,
            secrets: SecretsInUse(Mutex::new(secrets)),
        }
    }
}

impl ClusterNotifier for ClusterHandleNotifier {
    fn announce(&self, entities: Vec<Entity>) {
        self.handle.announce(entities);
    }

    fn revoke(&self, hash: &str, change: &Change) {
        self.handle.revoke(hash, change);
    }

    fn revocation_applied(&self, hash: &str) {
        self.handle.revocation_applied(hash);
    }

    fn applied(&self, revision: u64) {
        self.handle.applied(revision);
    }

    fn set_configuration(&self, mark: ConfigurationMark) {
        self.handle.set_configuration(mark);
    }

    fn nodes_of_last_release(&self) -> Vec<String> {
        let view = self.handle.view();
        let is_gone = |state| matches!(state, MemberState::Down | MemberState::Left);
        let live = view.members.iter().filter(|member| !is_gone(member.state));
        let earlier = live.filter(|member| member.capabilities & CAP_VERSION_0_7 == 0);
        earlier.map(|member| member.node.clone()).collect()
    }

    fn set_secrets(&self, secrets: &[SecretText]) {
        self.secrets
            .change(secrets, |bytes| self.handle.set_secrets(bytes));
    }
}

#[cfg(test)]
mod tests {
    use std::process::Command;

    use super::*;

    #[test]
    fn secrets_that_are_refused_are_given_again_and_others_are_not() {
        let secret = |text: &str| vec![SecretText(text.to_owned())];
        let secrets = SecretsInUse(Mutex::new(secret("old")));
        let mut given = Vec::new();
        let mut change = |to: &[SecretText], response| {
            secrets.change(to, |bytes| {
                given.push(bytes);
                response
            });
        };
        let refused = Err(KeyError::TooShort);
        change(&secret("old"), Ok(()));
        change(&secret("short"), refused);
        change(&secret("short"), refused);
        change(&secret("old"), Ok(()));
        change(&secret("new"), Ok(()));
        change(&secret("new"), Ok(()));
        let bytes = |text: &str| vec![text.as_bytes().to_vec()];
        assert_eq!(given, [bytes("short"), bytes("short"), bytes("new")]);
    }

    /// A helper that the next test runs in a child process.
    #[test]
    #[ignore = "ends the process"]
    fn that_is_lost() {
        fatal("on purpose");
    }

    #[test]
    fn what_must_not_go_on_ends_the_process_and_says_why() {
        let this = std::env::current_exe().expect("the program of this test");
        let name = "startup::cluster::tests::that_is_lost";
        let mut child = Command::new(this);
        child.args([name, "--exact", "--ignored", "--nocapture"]);
        let ended = child.output().expect("it runs");
        assert_eq!(ended.status.code(), None, "by a signal: {ended:?}");
        let told = String::from_utf8_lossy(&ended.stderr);
        assert!(told.contains("fatal error: on purpose"), "{told}");
    }
}

//! Sites behind real nginx and HAProxy, with the sample configurations.

use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::Command;

use super::super::*;
use crate::harness::ports;
use crate::harness::pressure::Pressure;
use crate::harness::process::Process;

#[derive(Clone, Copy, Debug)]
pub(super) enum Program {
    Nginx,
    Haproxy,
}

impl Program {
    fn start(self, directory: &Path, arguments: &[&str]) -> Process {
        let (name, options): (_, &[&str]) = match self {
            Self::Nginx => (
                "nginx",
                &[
                    "-p",
                    ".",
                    "-e",
                    "stderr",
                    "-g",
                    "daemon off; pid pid; error_log stderr notice;",
                    "-c",
                ],
            ),
            Self::Haproxy => ("haproxy", &["-db", "-f"]),
        };
        let mut command = Command::new(name);
        command
            .current_dir(directory)
            .args(options)
            .arg(directory.join("conf"))
            .args(arguments);
        Process::start(name, &mut command, &directory.join("log"))
    }
}

pub(super) struct Balancer {
    pub(super) address: SocketAddr,
    program: Program,
    process: Process,
    directory: TempDir,
}

impl Balancer {
    pub(super) fn start(program: Program, hub: &Hub) -> Self {
        let address = ports::free();
        let certificates = hub._certificates.path();
        std::fs::write(certificates.join("ca.crt"), &hub.ca).unwrap();
        let sample = match program {
            Program::Nginx => "../conf/hub-nginx.conf",
            Program::Haproxy => "../conf/hub-haproxy.cfg",
        };
        let mut conf = std::fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(sample))
            .unwrap()
            .replace("worker_processes auto", "worker_processes 1")
            .replace("listen 443", &format!("listen {address}"))
            .replace("bind :443", &format!("bind {address}"))
            .replace("/etc/tyr/hub", certificates.to_str().unwrap());
        for number in 1..=3 {
            let index = (number - 1) % hub.fleet.nodes.len();
            let mut server = format!("{}:{PORT}", hub.fleet.network.address(index));
            if matches!(program, Program::Haproxy) {
                server += &format!(" port {}", hub.fleet.nodes[index].admin.port());
            }
            conf = conf.replace(&format!("tyr-{number}:{PORT}"), &server);
        }
        let directory = tempfile::tempdir().unwrap();
        std::fs::write(directory.path().join("conf"), conf).unwrap();
        let balancer = Self {
            address,
            program,
            process: program.start(directory.path(), &[]),
            directory,
        };
        eventually("the balancer listens", || TcpStream::connect(address).ok());
        balancer
    }

    /// Returns when the old process has ended, which it does only after the site has left it.
    fn reload(&mut self) {
        match self.program {
            Program::Nginx => {
                let exits = || self.process.log().matches("exited with code").count();
                let before = exits();
                self.process.signal("HUP");
                eventually("the old worker ends", || (exits() > before).then_some(()));
            }
            Program::Haproxy => {
                let old_id = self.process.id().to_string();
                let successor = self.program.start(self.directory.path(), &["-sf", &old_id]);
                eventually("the old process ends", || self.process.ended());
                self.process = successor;
            }
        }
    }
}

impl Drop for Balancer {
    /// The workers of nginx would survive a SIGKILL of their master.
    fn drop(&mut self) {
        if self.process.ended().is_none() {
            self.process.signal("TERM");
            self.process.wait(WHOLE);
        }
    }
}

/// Returns the number of served requests. An overloaded machine can stall a lease beyond its timeout,
/// so one of three runs must be without a failed request.
fn serves_during(what: &str, site: &Node, mut disturb: impl FnMut()) -> usize {
    let mut served = 0;
    for _ in 0..3 {
        await_state(site, "connected");
        let pressure = Pressure::start(
            &[site.data],
            &request(KEY, "cent", 1),
            Duration::from_millis(100),
        );
        disturb();
        await_state(site, "connected");
        let responses = pressure.stop().concat();
        let failed = responses.iter().filter(|heard| heard.status != 200).count();
        let slowest = responses.iter().map(|heard| heard.took).max().unwrap();
        println!(
            "{what}: {failed} of {} requests failed, the slowest took {slowest:?}",
            responses.len()
        );
        served += responses.len() - failed;
        if failed == 0 {
            return served;
        }
    }
    panic!("requests fail during each {what}");
}

fn a_site_serves_through_reloads_and_restarts(program: Program) {
    let mut hub = Hub::start(3);
    let mut balancer = Balancer::start(program, &hub);
    let leaked = new_key(hub.node(), "leaked", "--allow local");
    // Without an allowance, every paid request needs the hub.
    let token = hub.create("--offline-allowance 0");
    hub.cable = Cable::start(vec![balancer.address], Duration::ZERO);
    let site = Node::start(&hub.site_conf(&token));

    let mut served = serves_during(&format!("reload of {program:?}"), &site, || {
        balancer.reload()
    });
    served += serves_during(
        &format!("rolling restart behind {program:?}"),
        &site,
        || {
            crate::isolated::cluster_tier::restarts::roll(&mut hub.fleet);
        },
    );
    eventually("each request is booked once", || {
        (hub.fleet.database.usage().nano_usd == served as u64 * 10_000_000).then_some(())
    });
    assert_eq!(ask(&site, &leaked, "small").status(), 200);
    hub.node().printed("keys revoke leaked");
    eventually("the revocation arrives", || {
        (ask(&site, &leaked, "small").status() == 401).then_some(())
    });
}

#[test]
fn a_site_serves_through_reloads_and_restarts_behind_nginx() {
    a_site_serves_through_reloads_and_restarts(Program::Nginx);
}

#[test]
fn a_site_serves_through_reloads_and_restarts_behind_haproxy() {
    a_site_serves_through_reloads_and_restarts(Program::Haproxy);
}

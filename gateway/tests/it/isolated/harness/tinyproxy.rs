//! A real forward proxy.

use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use tempfile::TempDir;

use crate::harness::process::Process;
use crate::harness::{eventually, ports};

pub const PASSWORD: &str = "proxy-canary-0001";

/// A proxy that requires a password.
pub struct Tinyproxy {
    pub address: SocketAddr,
    process: Process,
    _directory: TempDir,
}

impl Tinyproxy {
    pub fn start() -> Self {
        Self::at(ports::free())
    }

    pub fn at(address: SocketAddr) -> Self {
        let directory = tempfile::tempdir().unwrap();
        let (ip, port) = (address.ip(), address.port());
        let path = directory.path().join("tinyproxy.conf");
        std::fs::write(
            &path,
            format!("Listen {ip}\nPort {port}\nBasicAuth tyr {PASSWORD}\n"),
        )
        .unwrap();
        let mut command = Command::new(concat!(
            env!("CARGO_MANIFEST_DIR"),
            "/../.cache/tinyproxy/usr/bin/tinyproxy"
        ));
        let process = Process::start(
            "tinyproxy",
            command.arg("-dc").arg(path),
            &directory.path().join("log"),
        );
        eventually("the proxy listens", || TcpStream::connect(address).ok());
        Tinyproxy {
            address,
            process,
            _directory: directory,
        }
    }

    pub fn url(&self) -> String {
        format!("http://tyr:{PASSWORD}@{}", self.address)
    }

    pub fn has_seen(&self, request: &str) -> bool {
        self.process.log().contains(request)
    }
}

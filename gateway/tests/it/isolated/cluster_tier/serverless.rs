//! Instances with `conf/serverless.yaml`, treated as Cloud Run treats them.

use std::fs;
use std::net::{SocketAddr, TcpStream};
use std::process::Command;

use serde_json::{Value, json};
use tempfile::TempDir;

use super::broker::{TOKEN, broker};
use crate::harness::client::{Connection, ask};
use crate::harness::conf::{ADMIN, KEY};
use crate::harness::mock::Mock;
use crate::harness::process::Process;
use crate::harness::{Ask, api, eventually, ports, tyr_binary};
use crate::isolated::harness::database::Database;
use crate::isolated::harness::fleet::{SECRET, WHOLE};

const SAMPLE: &str = include_str!("../../../../../conf/serverless.yaml");

struct Platform {
    _broker: Process,
    broker: SocketAddr,
    mock: Mock,
    database: Database,
    _folder: TempDir,
}

struct Instance {
    process: Process,
    data: SocketAddr,
    admin: SocketAddr,
    _disk: TempDir,
}

impl Platform {
    fn start() -> Self {
        let (folder, address) = (tempfile::tempdir().unwrap(), ports::free());
        Self {
            _broker: broker(folder.path(), address, ""),
            broker: address,
            mock: Mock::start(),
            database: Database::start(),
            _folder: folder,
        }
    }

    /// Starts an instance named `localhost` on an empty disk. Only addresses differ from the sample.
    fn instance(&self) -> Instance {
        let (disk, data, admin) = (tempfile::tempdir().unwrap(), ports::free(), ports::free());
        let provider = format!("http://{}/v1", self.mock.address);
        let conf = SAMPLE
            .replace("/tmp/tyr", &format!("data\n  admin_listen: {admin}"))
            .replace(
                "https://api.openai.com/v1",
                &format!("{provider}\n    allow_private_addresses: true"),
            )
            .replace(
                "[broker-1.example.com:443, broker-2.example.com:443]",
                &format!("['{}']\n    tls: false", self.broker),
            );
        fs::write(disk.path().join("tyr.yaml"), conf).unwrap();
        let mut command = Command::new("unshare");
        command
            .args(["--uts", "sh", "-c"])
            .arg(r#"hostname localhost && exec "$0" serve --conf tyr.yaml"#)
            .arg(tyr_binary())
            .current_dir(disk.path())
            .env("PORT", data.port().to_string())
            .env("TYR_POSTGRES_URL", self.database.url())
            .envs([
                ("TYR_ADMIN_TOKEN", ADMIN),
                ("TYR_BROKER_TOKEN", TOKEN),
                ("TYR_CLUSTER_SECRET", SECRET),
                ("TYR_DEMO_KEY", KEY),
                ("OPENAI_API_KEY", "any"),
            ]);
        let instance = Instance {
            process: Process::start("tyr", &mut command, &disk.path().join("log")),
            data,
            admin,
            _disk: disk,
        };
        eventually("the instance is ready", || {
            TcpStream::connect(admin).ok()?;
            (ask(admin, &Ask::get("/readyz")).status() == 200).then_some(())
        });
        instance
    }
}

impl Instance {
    fn call(&self, method: &str, path: &str, body: &Value) -> Value {
        let answer = ask(self.admin, &api::request(method, path, body).bearer(ADMIN));
        assert!(answer.status() < 300, "{}", answer.text());
        answer.json()
    }

    /// Waits until so many nodes are up, and nothing needs attention.
    fn await_healthy(&self, nodes: usize) {
        eventually("the cluster is healthy", || {
            let cluster = self.call("GET", "/api/cluster", &Value::Null);
            let members = cluster["members"].as_array()?.iter();
            let status = self.call("GET", "/api/status", &Value::Null);
            let up = members.filter(|member| member["state"] == "up").count();
            (up == nodes && status["conditions"] == json!([])).then_some(())
        });
    }
}

/// A stream stalls after its first words.
fn chat(key: &str, stream: bool) -> Ask {
    let mut body = api::chat("gpt-6-luna", 20);
    body["stream"] = stream.into();
    if stream {
        body["metadata"] = json!({"mock": "stall_after=3"});
    }
    Ask::post("/v1/chat/completions", &body).bearer(key)
}

#[test]
fn instances_record_cut_streams_and_scale_to_zero() {
    let platform = Platform::start();
    let mut instances = [platform.instance(), platform.instance()];
    let streams = instances.each_ref().map(|instance| {
        instance.await_healthy(2);
        let mut stream = Connection::open(instance.data);
        stream.ask(&chat(KEY, true));
        stream.head().unwrap();
        stream.piece().unwrap().unwrap();
        stream
    });
    for instance in &instances {
        instance.process.signal("TERM");
    }
    for instance in &mut instances {
        assert!(instance.process.wait(WHOLE).unwrap().success());
    }
    drop((instances, streams));
    assert_eq!(platform.database.request_ids().len(), 2);
    assert!(platform.database.usage().nano_usd > 0);
    platform.instance().await_healthy(1);
}

#[test]
fn a_frozen_instance_catches_up_and_a_killed_one_is_forgotten() {
    let platform = Platform::start();
    let (mut frozen, other) = (platform.instance(), platform.instance());
    other.await_healthy(2);
    let body = json!({"name": "leaked", "providers": [{"name": "openai"}]});
    let created = other.call("POST", "/api/virtual-keys", &body);
    let leaked = chat(created["value"].as_str().unwrap(), false);
    eventually("the key works", || {
        (ask(frozen.data, &leaked).status() == 200).then_some(())
    });
    let mut connection = Connection::open(frozen.data);
    assert_eq!(connection.exchange(&leaked).status(), 200);

    frozen.process.signal("STOP");
    // Then no link holds the revocation for it.
    eventually("it is down", || {
        let cluster = other.call("GET", "/api/cluster", &Value::Null);
        cluster["members"]
            .to_string()
            .contains("\"down\"")
            .then_some(())
    });
    other.call("POST", "/api/virtual-keys/leaked/revoke", &json!({}));
    connection.ask(&leaked);
    frozen.process.signal("CONT");
    assert_eq!(connection.answer().status(), 401);
    assert_eq!(ask(frozen.data, &chat(KEY, false)).status(), 200);

    other.await_healthy(2);
    frozen.process.kill();
    other.await_healthy(1);
}

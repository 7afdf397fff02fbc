//! The programs as they are run: mock-llm as a process, load-driver as its judge.

#![allow(clippy::unwrap_used)]

use std::io::{BufRead, BufReader};
use std::process::{Child, Command, Output, Stdio};

struct Mock {
    child: Child,
    base: String,
}

impl Mock {
    fn start(directives: &str) -> Self {
        let mut child = Command::new(env!("CARGO_BIN_EXE_mock-llm"))
            .args(["--listen", "127.0.0.1:0", "--directives", directives])
            .stdout(Stdio::piped())
            .spawn()
            .unwrap();
        let mut line = String::new();
        BufReader::new(child.stdout.take().unwrap())
            .read_line(&mut line)
            .unwrap();
        let address = line.trim().strip_prefix("mock-llm listening on ").unwrap();
        Self {
            base: format!("http://{address}"),
            child,
        }
    }

    fn judge(&self, scenario: &[&str]) -> Output {
        let (name, flags) = scenario.split_first().unwrap();
        Command::new(env!("CARGO_BIN_EXE_load-driver"))
            .args([name, "--target", self.base.as_str()])
            .args(flags)
            .output()
            .unwrap()
    }

    fn keeps(&self, scenario: &[&str]) {
        let output = self.judge(scenario);
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stdout)
        );
    }

    fn breaks(&self, scenario: &[&str], promise: &str) {
        let output = self.judge(scenario);
        let said = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.code(), Some(1), "{said}");
        assert!(said.contains(promise), "{said}");
    }
}

impl Drop for Mock {
    fn drop(&mut self) {
        // It may have ended by itself, which the test has noticed by then.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

const UNARY: [&str; 5] = ["unary", "--rate", "50", "--seconds", "1"];
const STREAMING: [&str; 5] = ["streaming", "--streams", "4", "--seconds", "1"];

#[test]
fn a_good_provider_keeps_every_promise() {
    let mock = Mock::start("");
    mock.keeps(&UNARY);
    mock.keeps(&STREAMING);
}

#[test]
fn broken_answers_are_noticed() {
    Mock::start("status=500 times=1 id=x").breaks(&UNARY, "status 500");
    Mock::start("no_usage").breaks(&UNARY, "no usage");
    Mock::start("no_done").breaks(&STREAMING, "not in [DONE]");
    Mock::start("cut_after=5").breaks(&STREAMING, "the response ended");
}

#[test]
fn a_target_that_is_away_breaks_the_run() {
    let mut mock = Mock::start("");
    mock.child.kill().unwrap();
    mock.child.wait().unwrap();
    mock.breaks(&UNARY, "the request failed");
}

#[test]
fn under_overload_refusals_need_retry_after_and_timeouts_are_counted() {
    let load = ["overload", "--rate", "20", "--seconds", "1"];
    Mock::start("status=503 retry_after=1 times=5").keeps(&load);
    Mock::start("status=503 times=5").breaks(&load, "retry-after");
    Mock::start("status=500 times=5").breaks(&load, "status 500");
    let output = Mock::start("hang").judge(&[&load[..], &["--timeout", "1"]].concat());
    let said = String::from_utf8_lossy(&output.stdout);
    assert!(said.contains("20 timed out"), "{said}");
}

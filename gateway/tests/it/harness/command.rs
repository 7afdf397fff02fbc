//! Commands of `tyr` that call a node.

use std::process::Command;

use super::conf::ADMIN;
use super::{Node, tyr_binary};

#[derive(Debug)]
pub struct Finished {
    pub code: i32,
    pub stdout: String,
    pub stderr: String,
}

impl Node {
    /// Runs `tyr` in the node's directory. Spaces separate the arguments.
    pub fn command(&self, arguments: &str) -> Finished {
        self.command_as(ADMIN, arguments)
    }

    /// The same with another admin token.
    pub fn command_as(&self, token: &str, arguments: &str) -> Finished {
        let output = Command::new(tyr_binary())
            .args(arguments.split(' '))
            .current_dir(self.folder())
            .env("TYR_ADMIN_URL", format!("http://{}", self.admin))
            .env("TYR_ADMIN_TOKEN", token)
            .output()
            .expect("tyr starts");
        let [stdout, stderr] =
            [output.stdout, output.stderr].map(|it| String::from_utf8(it).expect("text"));
        Finished {
            code: output.status.code().expect("an exit code"),
            stdout,
            stderr,
        }
    }

    /// The output of a command that has to succeed.
    #[track_caller]
    pub fn printed(&self, arguments: &str) -> String {
        let finished = self.command(arguments);
        assert_eq!(finished.code, 0, "tyr {arguments}: {finished:?}");
        finished.stdout.trim_end().to_owned()
    }
}

#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "no `{part}` in:\n{text}");
    }
}

//! Ends the programs of MCP servers if this process is killed.
//!
//! Many programs do not end when their input closes, and nobody else would end them. So a small
//! process of its own knows their process groups and waits for the end of this one.

use std::collections::BTreeSet;
use std::io::{self, BufRead, Write};
use std::os::unix::process::CommandExt;
use std::process::{Child, ChildStdin, Command, ExitCode, Stdio};

use parking_lot::Mutex;
use rustix::process::{Pid, Signal, kill_process_group};

/// The hidden command that runs it.
const COMMAND: &str = "guard-programs";

/// The guard of this process. It starts with the first program.
static GUARD: Mutex<Option<Guard>> = Mutex::new(None);

struct Guard {
    process: Child,
    input: ChildStdin,
}

/// The process group has begun.
pub(crate) fn watch(group: Pid) {
    send_to_guard(&format!("+{group}\n"));
}

/// The process group has ended, so its number may soon be that of another.
pub(crate) fn forget(group: Pid) {
    send_to_guard(&format!("-{group}\n"));
}

fn send_to_guard(line: &str) {
    let mut guard = GUARD.lock();
    let send = |guard: &mut Guard| guard.input.write_all(line.as_bytes());
    let sent = match guard.as_mut() {
        Some(guard) => send(guard),
        None => start().and_then(|new| send(guard.insert(new))),
    };
    if let Err(error) = sent {
        tracing::debug!(%error, "programs of MCP servers may outlive a killed process");
        if let Some(Guard { mut process, input }) = guard.take() {
            drop(input);
            let _ = process.wait();
        }
    }
}

fn start() -> io::Result<Guard> {
    let mut process = Command::new("/proc/self/exe")
        .arg(COMMAND)
        .env_clear()
        .stdin(Stdio::piped())
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        // A terminal interrupts the group of this process.
        .process_group(0)
        .spawn()?;
    let input = process.stdin.take();
    let input = input.ok_or_else(|| io::Error::other("it has no input"))?;
    Ok(Guard { process, input })
}

/// Runs the guard: reads process groups until its input closes, and ends those that are left.
pub fn guard_programs() -> ExitCode {
    for group in left(io::stdin().lock()) {
        if let Some(group) = Pid::from_raw(group) {
            let _ = kill_process_group(group, Signal::KILL);
        }
    }
    ExitCode::SUCCESS
}

fn left(input: impl BufRead) -> BTreeSet<i32> {
    let mut groups = BTreeSet::new();
    for line in input.lines().map_while(Result::ok) {
        let group = line.get(1..).and_then(|number| number.parse::<i32>().ok());
        // 1 stands for all processes.
        let group = group.filter(|number| *number > 1);
        match (line.as_bytes().first(), group) {
            (Some(b'+'), Some(group)) => groups.insert(group),
            (Some(b'-'), Some(group)) => groups.remove(&group),
            _ => false,
        };
    }
    groups
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_running_groups_are_left() {
        let input = "+12\n+13\n-12\n+1\n+0\n+x\n\n-99\n+14";
        assert_eq!(left(input.as_bytes()), [13, 14].into());
    }
}

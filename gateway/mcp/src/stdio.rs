//! MCP servers that are programs. Each caller has a process of its own.

use std::io;
use std::process::Stdio;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use rmcp::RoleClient;
use rmcp::transport::async_rw::AsyncRwTransport;
use rustix::process::{Pid, Signal, WaitId, WaitIdOptions, kill_process_group, waitid};
use tokio::io::{AsyncRead, AsyncReadExt};
use tokio::process::{Child, ChildStdin, ChildStdout, Command};
use tokio::runtime::Handle;
use tokio::time::{Instant, sleep};
use tokio_util::io::{ReaderStream, StreamReader};

use crate::config::StdioCommand;
use crate::flow::{FlowLimit, LimitedReader};
use crate::program_guard;
use crate::secrets::ServerSecrets;
use crate::unicode::RepairedLines;

/// Variables of this process that programs get.
pub const INHERITED: [&str; 3] = ["HOME", "LANG", "PATH"];
/// How long a process may take to end after its input was closed, and again after a signal.
const END_TIME: Duration = Duration::from_secs(1);
/// Time between two looks at such a process.
const LOOK_EVERY: Duration = Duration::from_millis(20);
/// The part of a line of its log that is kept.
const LINE: usize = 1024;
/// Longest line that is read as a whole.
const LINE_MAX: usize = 8 * 1024;
/// Bytes of its log that are written at once; after that, a little per second.
const LOG_BURST: usize = 64 * 1024;

/// The programs of this process.
static RUNNING: AtomicUsize = AtomicUsize::new(0);

/// Messages over the standard input and output of a process.
pub(crate) type StdioTransport = AsyncRwTransport<RoleClient, Output, ChildStdin>;

type Output = StreamReader<RepairedLines<ReaderStream<LimitedReader<ChildStdout>>>, Bytes>;

/// A running process with all that it started. They end when this is dropped.
#[derive(Debug)]
pub(crate) struct Program {
    running: Option<ProcessGroup>,
    runtime: Handle,
}

#[derive(Debug)]
struct ProcessGroup {
    child: Child,
    /// `None` once the process has ended and was waited for.
    group: Option<Pid>,
}

/// Starts a program. Must be called in a runtime.
pub(crate) fn start(
    server: &str,
    command: &StdioCommand,
    max_message: usize,
) -> io::Result<(StdioTransport, Program)> {
    let env = command
        .env
        .iter()
        .map(|(name, value)| (name, value.expose()));
    let mut child = Command::new(&command.program)
        .args(&command.args)
        .env_clear()
        .envs(env)
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .process_group(0)
        .kill_on_drop(true)
        .spawn()?;
    let closed = || io::Error::other("it has no standard streams");
    let input = child.stdin.take().ok_or_else(closed)?;
    let output = child.stdout.take().ok_or_else(closed)?;
    if let Some(errors) = child.stderr.take() {
        let secrets = ServerSecrets::of_program(command);
        tokio::spawn(log_lines(server.to_owned(), errors, secrets));
    }
    let program = Program {
        running: Some(ProcessGroup::new(child)),
        runtime: Handle::current(),
    };
    let output = LimitedReader::new(output, max_message.saturating_mul(4));
    let output = StreamReader::new(RepairedLines::new(ReaderStream::new(output), max_message));
    let transport = AsyncRwTransport::new(output, input).with_max_line_length(max_message);
    Ok((transport, program))
}

impl Drop for Program {
    fn drop(&mut self) {
        if let Some(running) = self.running.take() {
            self.runtime.spawn(running.end());
        }
    }
}

impl ProcessGroup {
    fn new(child: Child) -> Self {
        let group = child
            .id()
            .and_then(|id| Pid::from_raw(i32::try_from(id).ok()?));
        group.into_iter().for_each(program_guard::watch);
        RUNNING.fetch_add(1, Ordering::Relaxed);
        ProcessGroup { child, group }
    }

    /// Waits for the process, whose input is closed, and then ends all that is left of its group.
    async fn end(mut self) {
        for signal in [None, Some(Signal::TERM)] {
            signal.into_iter().for_each(|signal| self.signal(signal));
            let until = Instant::now() + END_TIME;
            while !self.has_ended() && Instant::now() < until {
                sleep(LOOK_EVERY).await;
            }
        }
        self.signal(Signal::KILL);
        // Once it was waited for, its number may be that of another process.
        self.group
            .take()
            .into_iter()
            .for_each(program_guard::forget);
        let _ = self.child.wait().await;
    }

    fn signal(&self, signal: Signal) {
        if let Some(group) = self.group {
            let _ = kill_process_group(group, signal);
        }
    }

    /// Returns true if the first process has ended, without waiting for it.
    fn has_ended(&self) -> bool {
        let options = WaitIdOptions::EXITED | WaitIdOptions::NOWAIT | WaitIdOptions::NOHANG;
        let state = self
            .group
            .map(|process| waitid(WaitId::Pid(process), options));
        !matches!(state, Some(Ok(None)))
    }
}

impl Drop for ProcessGroup {
    fn drop(&mut self) {
        // Something is left only if the runtime has ended first.
        self.signal(Signal::KILL);
        RUNNING.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The number of programs that have not ended yet.
pub(crate) fn running() -> usize {
    RUNNING.load(Ordering::Relaxed)
}

/// Writes the lines of a process to the log, without its secrets.
async fn log_lines(server: String, mut errors: impl AsyncRead + Unpin, secrets: ServerSecrets) {
    let mut limit = FlowLimit::new(LOG_BURST);
    let mut line = Vec::with_capacity(LINE);
    let mut chunk = [0; 4096];
    let mut left_out = 0_usize;
    while let Ok(read @ 1..) = errors.read(&mut chunk).await {
        for byte in chunk.iter().take(read) {
            if *byte != b'\n' {
                if line.len() < LINE_MAX {
                    line.push(*byte);
                }
                continue;
            }
            let text = shown(&line, &secrets);
            line.clear();
            // The limit is for messages, of which a log needs far less.
            if limit.take((text.len() + 100) * 16).is_err() {
                left_out += 1;
            } else if !text.is_empty() {
                tracing::info!(%server, %text, left_out, "an MCP server wrote to its log");
                left_out = 0;
            }
        }
    }
    let text = shown(&line, &secrets);
    if !text.is_empty() || left_out > 0 {
        tracing::info!(%server, %text, left_out, "an MCP server wrote to its log");
    }
}

/// The beginning of a line, with stars for secrets.
fn shown(line: &[u8], secrets: &ServerSecrets) -> String {
    let text = secrets.mask(&String::from_utf8_lossy(line));
    // Before the line is cut, or a part of a secret could remain.
    let text = gateway_telemetry::secret_detector::redact(&text);
    let text = text
        .chars()
        .filter(|letter| !letter.is_control() || *letter == '\t');
    text.take(LINE).collect::<String>().trim_end().to_owned()
}

#[cfg(test)]
mod tests {
    use gateway_net::upstream::Secret;

    use super::*;

    #[test]
    fn lines_show_no_secret() {
        let env = [("KEY", "sk-very-secret"), ("PORT", "1")];
        let env = env.map(|(name, value)| (name.to_owned(), Secret::new(value.to_owned())));
        let secrets = ServerSecrets::of_program(&StdioCommand {
            program: "/bin/server".into(),
            args: Vec::new(),
            env: env.into(),
        });
        for (line, text) in [
            ("key=sk-very-secret port=1", "key=*** port=1"),
            ("\u{1b}[31mred\r", "[31mred"),
            ("", ""),
        ] {
            assert_eq!(shown(line.as_bytes(), &secrets), text);
        }
        let long = format!("{}sk-very-secret", "x".repeat(LINE - 5));
        assert_eq!(
            shown(long.as_bytes(), &secrets),
            "x".repeat(LINE - 5) + "***"
        );
    }
}

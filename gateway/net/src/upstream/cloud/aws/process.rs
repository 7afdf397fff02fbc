//! Runs the `credential_process` of a profile.

use std::io;
use std::os::fd::OwnedFd;
use std::process::{Child, Command, ExitStatus, Stdio};
use std::time::Duration;

use reqsign_core::{CommandExecute, CommandOutput, Error, Result};
use tokio::io::AsyncReadExt;
use tokio::net::unix::pipe::Receiver;

/// Timeout of a process. A lookup ends soon afterwards.
const PROCESS_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum size of its output, and of its messages.
const OUTPUT_MAX: u64 = 64 * 1024;
const MESSAGES_MAX: u64 = 4 * 1024;
/// Between two looks at a process that has closed its output and should end.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Starts programs without a shell.
#[derive(Clone, Copy, Debug)]
pub(in super::super) struct CredentialProcess;

/// A process that ends when its result is no longer wanted.
struct Running(Child);

impl CommandExecute for CredentialProcess {
    async fn command_execute(&self, program: &str, args: &[&str]) -> Result<CommandOutput> {
        let failed = |error: io::Error| {
            Error::config_invalid(format!(
                "cannot run the credential process {program}: {error}"
            ))
        };
        let ran = tokio::time::timeout(PROCESS_TIMEOUT, run(program, args)).await;
        let ran = ran.map_err(|_| {
            Error::unexpected(format!(
                "the credential process took longer than {PROCESS_TIMEOUT:?}"
            ))
        })?;
        ran.map_err(failed)
    }
}

async fn run(program: &str, args: &[&str]) -> io::Result<CommandOutput> {
    let mut command = Command::new(program);
    command.args(args).stdin(Stdio::null());
    command.stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut running = Running(command.spawn()?);
    let (stdout, stderr) = (running.0.stdout.take(), running.0.stderr.take());
    let (stdout, stderr) = tokio::try_join!(
        read(stdout.map(OwnedFd::from), OUTPUT_MAX),
        read(stderr.map(OwnedFd::from), MESSAGES_MAX)
    )?;
    let status = running.exit().await?;
    Ok(CommandOutput {
        status: status.code().unwrap_or(-1),
        stdout,
        stderr,
    })
}

async fn read(pipe: Option<OwnedFd>, most: u64) -> io::Result<Vec<u8>> {
    let mut content = Vec::new();
    if let Some(pipe) = pipe {
        let pipe = Receiver::from_owned_fd(pipe)?;
        pipe.take(most).read_to_end(&mut content).await?;
    }
    Ok(content)
}

impl Running {
    async fn exit(&mut self) -> io::Result<ExitStatus> {
        loop {
            if let Some(status) = self.0.try_wait()? {
                return Ok(status);
            }
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // Both do nothing if it has ended. Otherwise it ends at once.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn output_and_messages_are_read_up_to_a_limit() {
        let run = |program: &'static str, args: &'static [&str]| async move {
            CredentialProcess.command_execute(program, args).await
        };
        let said = run("echo", &["$HOME", "a b"]).await.unwrap();
        assert_eq!((said.status, &*said.stdout), (0, &b"$HOME a b\n"[..]));
        let failed = run("cat", &["/nonexistent"]).await.unwrap();
        assert!(!failed.success() && !failed.stderr.is_empty());
        let long = run("head", &["-c", "1000000", "/dev/zero"]).await.unwrap();
        assert_eq!(long.stdout.len(), 64 * 1024);
        let missing = run("/nonexistent", &[]).await.unwrap_err().to_string();
        assert!(missing.contains("cannot run"), "{missing}");
    }

    /// The clock jumps to the end of the wait.
    #[tokio::test(start_paused = true)]
    async fn a_slow_process_is_ended() {
        let started = std::time::Instant::now();
        let slow = CredentialProcess.command_execute("sleep", &["60"]).await;
        let error = slow.unwrap_err().to_string();
        assert!(error.contains("took longer than 10s"), "{error}");
        assert!(
            started.elapsed() < Duration::from_secs(30),
            "it was not ended"
        );
    }
}

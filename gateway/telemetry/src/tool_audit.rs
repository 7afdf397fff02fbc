//! Writes the calls of MCP servers to the audit log.
//!
//! Calls do not wait for the store. Those of one virtual key to one tool within a second share a row,
//! so that busy agents do not fill the log. What the store has not accepted when the process ends is
//! only in the usage records.

use std::collections::BTreeMap;
use std::io;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use cluster_core::entity::Change;
use cluster_store::StoreError;
use parking_lot::Mutex;
use policy::Timestamp;
use serde::Serialize;

use crate::secret_detector;

/// Most calls that wait for the store.
const WAITING_MAX: usize = 10_000;

/// How long the first call of a row waits for others.
const PAUSE: Duration = Duration::from_secs(1);

/// A call that has ended.
#[derive(Clone, Debug)]
pub struct AuditedCall {
    /// Who called, and from where.
    pub virtual_key: Arc<str>,
    pub client: Option<IpAddr>,
    /// `SERVER/TOOL`.
    pub tool: String,
    pub at: Timestamp,
    pub details: CallDetails,
}

/// What a row has of each call.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CallDetails {
    /// The id of its usage record.
    pub record_id: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    pub end: &'static str,
}

/// Takes calls for the audit log.
#[derive(Debug)]
pub struct ToolCallAudit {
    queue: SyncSender<Message>,
    /// Calls that found no room since the last row was written.
    lost: Arc<AtomicU64>,
    thread: Mutex<Option<JoinHandle<()>>>,
}

enum Message {
    Call(Box<AuditedCall>),
    Stop,
}

impl ToolCallAudit {
    /// Starts the thread that writes. `write` stores one row.
    ///
    /// # Errors
    /// The thread could not be started.
    pub fn start(
        write: impl Fn(&Change) -> Result<(), StoreError> + Send + 'static,
    ) -> io::Result<Self> {
        let (queue, calls) = sync_channel(WAITING_MAX);
        let lost = Arc::new(AtomicU64::new(0));
        let writer = Writer {
            calls,
            waiting: Vec::new(),
            lost: lost.clone(),
            write: Box::new(write),
        };
        let thread = thread::Builder::new().name("tyr-tool-audit".into());
        let thread = thread.spawn(move || writer.run())?;
        Ok(ToolCallAudit {
            queue,
            lost,
            thread: Mutex::new(Some(thread)),
        })
    }

    /// Queues a call.
    pub fn add(&self, mut call: AuditedCall) {
        // The client chooses these texts, and a row cannot be corrected without breaking the chain.
        for text in call.details.user.iter_mut().chain([&mut call.tool]) {
            *text = secret_detector::redact(text).into_owned();
        }
        if self.queue.try_send(Message::Call(Box::new(call))).is_err() {
            self.lost.fetch_add(1, Ordering::Relaxed);
        }
    }

    /// Writes what is queued, and ends the thread.
    pub fn stop(&self) {
        let mut thread = self.thread.lock();
        if let Some(thread) = thread.take() {
            // The thread takes messages until it ends, so there will be room.
            let _ = self.queue.send(Message::Stop);
            let _ = thread.join();
        }
    }
}

/// Stores one row.
type RowWriter = Box<dyn Fn(&Change) -> Result<(), StoreError> + Send>;

/// The thread that writes.
struct Writer {
    calls: Receiver<Message>,
    waiting: Vec<AuditedCall>,
    lost: Arc<AtomicU64>,
    write: RowWriter,
}

impl Writer {
    fn run(mut self) {
        loop {
            let goes_on = self.collect();
            let failure = self.flush();
            let lost = self.lost.swap(0, Ordering::Relaxed);
            if lost > 0 {
                tracing::warn!(lost, "calls of tools are missing in the audit log");
            }
            if !goes_on {
                if let Some(error) = failure {
                    let calls = self.waiting.len();
                    tracing::warn!(calls, %error, "calls of tools are missing in the audit log");
                }
                return;
            }
        }
    }

    /// Waits for a call, and for those that follow it. Returns false if the process ends.
    fn collect(&mut self) -> bool {
        if self.waiting.is_empty() {
            match self.calls.recv() {
                Ok(Message::Call(call)) => self.waiting.push(*call),
                Ok(Message::Stop) | Err(_) => return false,
            }
        }
        let end = Instant::now() + PAUSE;
        loop {
            let left = end.saturating_duration_since(Instant::now());
            match self.calls.recv_timeout(left) {
                Ok(Message::Call(call)) if self.waiting.len() < WAITING_MAX => {
                    self.waiting.push(*call);
                }
                Ok(Message::Call(_)) => {
                    self.lost.fetch_add(1, Ordering::Relaxed);
                }
                Err(RecvTimeoutError::Timeout) => return true,
                Ok(Message::Stop) | Err(RecvTimeoutError::Disconnected) => return false,
            }
        }
    }

    /// Writes the waiting calls. Keeps them if the store cannot be reached, and returns why.
    fn flush(&mut self) -> Option<StoreError> {
        let mut rows: BTreeMap<_, Vec<AuditedCall>> = BTreeMap::new();
        for call in self.waiting.drain(..) {
            let row = (call.virtual_key.clone(), call.tool.clone(), call.client);
            rows.entry(row).or_default().push(call);
        }
        let mut failure = None;
        for calls in rows.into_values() {
            if failure.is_none() {
                match (self.write)(&row(&calls)) {
                    Ok(()) => continue,
                    Err(error @ (StoreError::Failed { .. } | StoreError::Unavailable { .. })) => {
                        failure = Some(error);
                    }
                    Err(error) => {
                        let calls = calls.len();
                        tracing::error!(calls, %error, "calls of tools are missing in the audit log");
                        continue;
                    }
                }
            }
            self.waiting.extend(calls);
        }
        failure
    }
}

/// The row for calls of one virtual key to one tool.
fn row(calls: &[AuditedCall]) -> Change {
    let details: Vec<_> = calls.iter().map(|call| &call.details).collect();
    let last = calls.last();
    let client = last.and_then(|call| call.client);
    Change {
        at: last.map_or(Timestamp(0), |call| call.at),
        actor: last.map_or_else(String::new, |call| call.virtual_key.to_string()),
        peer: client.map_or_else(String::new, |client| client.to_string()),
        action: "call".to_owned(),
        kind: "mcp-servers".to_owned(),
        name: last.map_or_else(String::new, |call| call.tool.clone()),
        before: None,
        after: Some(serde_json::json!({"calls": details}).to_string()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn call(tool: &str, record: &str) -> AuditedCall {
        AuditedCall {
            virtual_key: "agent".into(),
            client: None,
            tool: tool.to_owned(),
            at: Timestamp(5),
            details: CallDetails {
                record_id: record.to_owned(),
                user: None,
                end: "success",
            },
        }
    }

    #[test]
    fn calls_of_a_tool_share_a_row_and_survive_an_outage() {
        let (sender, rows) = sync_channel(8);
        let failures = Mutex::new(1);
        let audit = ToolCallAudit::start(move |change| {
            let mut failures = failures.lock();
            if *failures > 0 {
                *failures -= 1;
                let reason = "away".to_owned();
                return Err(StoreError::Unavailable { reason });
            }
            sender.send(change.clone()).expect("the test reads");
            Ok(())
        });
        let audit = audit.expect("a thread");
        for (tool, record) in [("files/read", "1"), ("web/get", "2"), ("files/read", "3")] {
            audit.add(call(tool, record));
        }
        let first = rows.recv().expect("a row");
        assert_eq!((&*first.actor, &*first.name), ("agent", "files/read"));
        let calls = first.after.expect("the calls");
        let ends =
            r#"{"calls":[{"end":"success","record_id":"1"},{"end":"success","record_id":"3"}]}"#;
        assert_eq!(calls, ends);
        assert_eq!(rows.recv().expect("a row").name, "web/get");
        audit.add(call("files/read", "4"));
        audit.stop();
        assert!(
            rows.recv()
                .expect("a row")
                .after
                .expect("calls")
                .contains("\"4\"")
        );
        assert!(rows.recv().is_err(), "each call is written once");
    }
}

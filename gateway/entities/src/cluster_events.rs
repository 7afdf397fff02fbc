//! The thread `tyr-peers`: handles events from the other nodes.
//!
//! A revocation is in force within milliseconds of its arrival, because this
//! thread never waits for the store, a reload or a write. Slower work goes to
//! other threads: changed entities to `tyr-config`, tasks of a leader to their
//! own.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::Duration;
use std::{fmt, io};

use arc_swap::ArcSwap;
use cluster::{ClusterEvent, ClusterEventReceiver, ClusterHandle, Notice, Outcome, RecvError};
use gateway_net::clock;
use gateway_net::upstream::apply_notice;
use tokio::sync::{mpsc, watch};

use crate::EntityService;
use gateway_config::live::LiveConfig;

/// How often the thread checks if the process ends.
const LOOK: Duration = Duration::from_millis(250);

/// Maximum number of commands that wait while a task runs.
const COMMANDS: usize = 8;

/// A command of the cluster for one leader task.
#[derive(Clone, Debug)]
pub enum TaskCommand {
    /// Run the task for all nodes, and report its outcome.
    Run {
        /// The scope of the task.
        scope: String,
        /// The term of the task's lease.
        term: u64,
    },
    /// Another node has run it.
    Outcome(Outcome),
}

/// The receiving end of the commands, and the reporter for their results.
pub type TaskCommands = (Arc<dyn TaskReporter>, mpsc::Receiver<TaskCommand>);

/// Forwards commands to a task. Never blocks.
pub struct TaskChannel {
    task: &'static str,
    reporter: Arc<dyn TaskReporter>,
    commands: mpsc::Sender<TaskCommand>,
}

impl TaskChannel {
    /// Creates the channel for the task of this name, and returns both ends.
    pub fn new(task: &'static str, reporter: impl TaskReporter + 'static) -> (Self, TaskCommands) {
        let reporter: Arc<dyn TaskReporter> = Arc::new(reporter);
        let (commands, received) = mpsc::channel(COMMANDS);
        let channel = TaskChannel {
            task,
            reporter: Arc::clone(&reporter),
            commands,
        };
        (channel, (reporter, received))
    }

    pub(crate) fn run(&self, scope: &str, term: u64) {
        let scope = scope.to_owned();
        let command = TaskCommand::Run { scope, term };
        if self.commands.try_send(command).is_err() {
            self.reporter.failed(self.task, term);
        }
    }

    pub(crate) fn apply(&self, outcome: Outcome) {
        let command = TaskCommand::Outcome(outcome);
        if self.commands.try_send(command).is_err() {
            let task = self.task;
            tracing::warn!(
                task,
                "dropped the result of a leader task: the previous one is still being applied"
            );
        }
    }
}

impl fmt::Debug for TaskChannel {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("TaskChannel")
            .field("task", &self.task)
            .finish_non_exhaustive()
    }
}

/// Reports the results of leader tasks to the cluster.
pub trait TaskReporter: Send + Sync {
    /// Sends the outcome of a task to all nodes.
    fn done(&self, outcome: Outcome);
    /// Reports that a task of this term failed.
    fn failed(&self, task: &str, term: u64);
}

impl TaskReporter for ClusterHandle {
    fn done(&self, outcome: Outcome) {
        self.task_done(outcome);
    }

    fn failed(&self, task: &str, term: u64) {
        self.task_failed(task, term);
    }
}

/// Receives the notices whose subject begins with `prefix`. They are dropped while its queue is full.
#[derive(Debug)]
pub struct NoticeSubscriber {
    /// The beginning of `Notice::about`.
    pub prefix: &'static str,
    /// Its queue.
    pub notices: mpsc::Sender<Notice>,
}

/// The running thread.
#[derive(Debug)]
pub struct ClusterEventListener {
    thread: JoinHandle<()>,
}

/// The events, and what handles them.
pub struct ClusterEventHandler {
    /// The events of the other nodes.
    pub incoming: ClusterEventReceiver,
    /// Applies revocations and changed entities.
    pub entity_service: Arc<EntityService>,
    /// The current configuration.
    pub live: Arc<ArcSwap<LiveConfig>>,
    /// The tasks that this node can run.
    pub tasks: Vec<TaskChannel>,
    /// Receivers of the notices that are not about cooldowns.
    pub subscribers: Vec<NoticeSubscriber>,
}

impl fmt::Debug for ClusterEventHandler {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterEventHandler")
            .finish_non_exhaustive()
    }
}

impl ClusterEventListener {
    /// Handles events until `stopped` is true or the cluster has ended.
    pub fn start(parts: ClusterEventHandler, stopped: watch::Receiver<bool>) -> io::Result<Self> {
        let thread = thread::Builder::new()
            .name("tyr-peers".to_owned())
            .spawn(move || parts.listen(&stopped))?;
        Ok(ClusterEventListener { thread })
    }

    /// Waits for the thread's end.
    pub fn join(self) {
        if self.thread.join().is_err() {
            tracing::error!("the thread tyr-peers panicked");
        }
    }
}

impl ClusterEventHandler {
    fn listen(&self, stopped: &watch::Receiver<bool>) {
        while !*stopped.borrow() {
            match self.incoming.recv_timeout(LOOK) {
                Ok(event) => self.handle(event),
                Err(RecvError::Timeout) => {}
                Err(RecvError::Closed) => return,
            }
        }
    }

    fn task(&self, name: &str) -> Option<&TaskChannel> {
        self.tasks.iter().find(|task| task.task == name)
    }

    fn handle(&self, event: ClusterEvent) {
        match event {
            ClusterEvent::Revoked { hash, change } => {
                self.entity_service.apply_peer_revocation(&hash, &change)
            }
            ClusterEvent::EntitiesChanged => self.entity_service.news().notify_one(),
            ClusterEvent::Outcome(outcome) => {
                if let Some(task) = self.task(&outcome.task) {
                    task.apply(outcome);
                }
            }
            // The cluster gives a node only tasks that it knows.
            ClusterEvent::RunTask { task, scope, term } => {
                if let Some(task) = self.task(&task) {
                    task.run(&scope, term);
                }
            }
            ClusterEvent::Notice(notice) => {
                let mut subscribers = self.subscribers.iter();
                if let Some(subscriber) =
                    subscribers.find(|subscriber| notice.about.starts_with(subscriber.prefix))
                {
                    let _ = subscriber.notices.try_send(notice);
                    return;
                }
                apply_notice(
                    &self.live.load().upstreams,
                    &notice.body,
                    clock::monotonic(),
                );
            }
        }
    }
}

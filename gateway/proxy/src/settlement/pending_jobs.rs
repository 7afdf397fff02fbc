//! The background responses and batches that this node watches, with their reservations.
//!
//! A job outlives its request, so this table keeps its reservation until a poll finds its cost. `take`
//! returns the reservation only once, so a node settles a job at most once. `compare` adopts the jobs that
//! the store assigns to this node, and drops the jobs that another node has taken over.
//!
//! Example: a batch is first polled after 1 s. Each pause is half as long again, 1.5 s, 2.25 s and so on,
//! up to 30 s. After its settlement it is remembered for 10 minutes, so that a stale row in the store
//! cannot bring it back.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster_store::{StoredObject, UsageRecord};
use parking_lot::Mutex;
use policy::{Demand, NanoUsd, Reservation, Usage};
use serde::{Deserialize, Serialize};

use crate::reply::error_reply::{ErrorReason, ErrorReply};

/// The maximum number of jobs that a node watches. At this number it admits no new ones, and adopts none
/// from the store.
pub(crate) const WATCHED_MAX: usize = 10_000;

/// The pause before the first poll of a job. Later pauses grow up to `LONGEST_PAUSE`.
const FIRST_PAUSE: Duration = Duration::from_secs(1);
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// How long a settled job is remembered, so that it is not taken from the store again before its
/// record is there.
const SETTLED_KEPT: Duration = Duration::from_secs(600);

/// What is needed to settle a job: the text of `StoredObject::job`. Part of the store's format: add
/// fields with a default, never rename them.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct JobDetails {
    /// The usage record of the request that started the job.
    pub(crate) record: UsageRecord,
    /// The models that the job's image tool may run. Earlier versions store all additional models.
    #[serde(default, rename = "named_models")]
    pub(crate) image_models: Vec<Box<str>>,
    /// The requested background tier, such as `background_2h`, in case the response reports the standard one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) completion_window: Option<Box<str>>,
    /// The expected prompt tokens. They and `output_tokens` are charged if no usage is reported.
    pub(crate) prompt_tokens: u64,
    pub(crate) output_tokens: u64,
    /// The cost of the expected tokens, in nano-dollars. It is charged if the model is no longer configured.
    #[serde(default)]
    pub(crate) cost: u64,
    /// The estimate of a batch, which is used instead of the token fields; `None` for a background response.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) batch: Option<BatchEstimate>,
}

/// The batches and background responses that this node polls until they end.
#[derive(Debug, Default)]
pub struct PendingJobs {
    table: Mutex<JobTable>,
}

/// The id and the owner of a job's stored object, which is a batch or a background response.
type JobKey = (String, String);

#[derive(Debug, Default)]
struct JobTable {
    watched: HashMap<JobKey, WatchedJob>,
    settled: HashMap<JobKey, Instant>,
    is_handed_over: bool,
}

#[derive(Debug)]
struct WatchedJob {
    job: Job,
    reservation: Reservation,
    added: Instant,
    next_poll: Instant,
    pause: Duration,
    is_polled: bool,
}

/// A batch or background response that awaits settlement. The table keeps its reservation separately.
#[derive(Clone, Debug)]
pub(crate) struct Job {
    pub(crate) object: Arc<StoredObject>,
    pub(crate) details: Arc<JobDetails>,
}

impl JobDetails {
    /// Returns the usage that the job is expected to have.
    pub(crate) fn estimate(&self) -> Usage {
        Usage {
            input: self.prompt_tokens,
            output: self.output_tokens,
            ..Usage::default()
        }
    }

    /// Returns these details as JSON, for `StoredObject::job`.
    pub(crate) fn to_text(&self) -> Option<String> {
        serde_json::to_string(self).ok()
    }
}

impl Job {
    /// Reads a job from its object; `None` if a newer version wrote it.
    pub(crate) fn read(object: Arc<StoredObject>) -> Option<Self> {
        let details = serde_json::from_str(object.job.as_deref()?).ok()?;
        Some(Job {
            object,
            details: Arc::new(details),
        })
    }

    fn key(&self) -> JobKey {
        (self.object.id.clone(), self.object.owner.clone())
    }
}

impl PendingJobs {
    /// Refuses a request that would start a job if the node has no room for it.
    pub(crate) fn check_room(&self) -> Result<(), ErrorReply> {
        if self.table.lock().watched.len() < WATCHED_MAX {
            return Ok(());
        }
        let message = format!(
            "this gateway node already has {WATCHED_MAX} unfinished batches and background \
             responses; retry when some have ended"
        );
        Err(ErrorReply {
            retry_after: Some(LONGEST_PAUSE),
            ..ErrorReply::new(ErrorReason::Overloaded, message)
        })
    }

    /// Watches a job from now on. The provider has started it, so it keeps its reservation even if the
    /// table has filled up since `check_room`. The requests in flight bound that excess.
    pub(crate) fn add(&self, job: Job, reservation: Reservation) {
        let now = Instant::now();
        let mut table = self.table.lock();
        if let Entry::Vacant(free) = table.watched.entry(job.key()) {
            free.insert(WatchedJob {
                job,
                reservation,
                added: now,
                next_poll: now + FIRST_PAUSE,
                pause: FIRST_PAUSE,
                is_polled: false,
            });
        }
    }

    /// Returns jobs that are due for a poll, at most `room`.
    pub(crate) fn take_due(&self, room: usize) -> Vec<Job> {
        let now = Instant::now();
        let mut table = self.table.lock();
        let due = table
            .watched
            .values_mut()
            .filter(|watched| !watched.is_polled && watched.next_poll <= now);
        let due = due.take(room).map(|watched| {
            watched.is_polled = true;
            watched.job.clone()
        });
        due.collect()
    }

    /// Sets the time of the next poll of a job that still runs.
    pub(crate) fn postpone(&self, job: &Job) {
        if let Some(watched) = self.table.lock().watched.get_mut(&job.key()) {
            watched.is_polled = false;
            watched.pause = (watched.pause * 3 / 2).min(LONGEST_PAUSE);
            watched.next_poll = Instant::now() + watched.pause;
        }
    }

    /// Schedules the next poll of a job for now, because its owner has seen that it has ended.
    /// Returns false if this node does not watch it.
    pub(crate) fn hasten(&self, object: &StoredObject) -> bool {
        let key = (object.id.clone(), object.owner.clone());
        let mut table = self.table.lock();
        let watched = table.watched.get_mut(&key);
        watched.map(|it| it.next_poll = Instant::now()).is_some()
    }

    /// Leaves all jobs to the process that replaces this one. It has the same node key, so it claims
    /// them at once, and a job that both settled would count twice in its limits.
    pub fn hand_over(&self) {
        self.table.lock().is_handed_over = true;
    }

    /// Stops watching a job, and returns its reservation. `None` if already taken or handed over.
    pub(crate) fn take(&self, job: &Job) -> Option<Reservation> {
        let mut table = self.table.lock();
        if table.is_handed_over {
            return None;
        }
        let watched = table.watched.remove(&job.key())?;
        let now = Instant::now();
        if table.settled.len() >= WATCHED_MAX {
            table.settled.retain(|_, at| *at + SETTLED_KEPT > now);
        }
        table.settled.insert(job.key(), now);
        Some(watched.reservation)
    }

    /// Reconciles the table with `claimed`, up to [`WATCHED_MAX`] jobs that the store assigns to this node.
    /// Drops the jobs that another node has taken over, and returns the jobs that are not watched yet.
    pub(crate) fn compare(&self, claimed: Vec<StoredObject>) -> Vec<Job> {
        let now = Instant::now();
        let mut table = self.table.lock();
        let JobTable {
            watched, settled, ..
        } = &mut *table;
        let mut claimed: HashMap<JobKey, StoredObject> = claimed
            .into_iter()
            .map(|object| ((object.id.clone(), object.owner.clone()), object))
            .collect();
        // Drop jobs only if the list is complete. A truncated list may omit jobs that this node still owns.
        if claimed.len() < WATCHED_MAX {
            // Keep recently added jobs too, because they take about a second to reach the store.
            watched.retain(|key, job| {
                claimed.contains_key(key) || job.added + LONGEST_PAUSE > now || job.is_polled
            });
        }
        settled.retain(|key, at| claimed.contains_key(key) || *at + SETTLED_KEPT > now);
        claimed.retain(|key, _| !watched.contains_key(key) && !settled.contains_key(key));
        let room = WATCHED_MAX.saturating_sub(watched.len());
        drop(table);
        let new = claimed.into_values().map(Arc::new);
        new.filter_map(Job::read).take(room).collect()
    }
}

/// What a batch will need. Part of the store's format: add fields with a default, never rename them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct BatchEstimate {
    /// The batch's models by their names in Tyr, with the most expensive one first.
    pub(crate) models: Vec<Box<str>>,
    /// The models that the image tools in the batch's requests may run.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub(crate) image_models: Vec<Box<str>>,
    /// The path that the batch's requests call; `None` if they call different paths.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) path: Option<Box<str>>,
    pub(crate) requests: u64,
    /// The likely cost of the batch, in nano-dollars.
    pub(crate) cost: u64,
    /// The worst-case cost that eventual budgets assume, in nano-dollars.
    #[serde(default)]
    pub(crate) worst_cost: u64,
    /// The highest possible cost, which strict budgets reserve, in nano-dollars.
    pub(crate) strict_cost: u64,
}

impl BatchEstimate {
    /// Returns what the batch needs of budgets. It reserves no requests or tokens, because providers have
    /// separate rate limits for batches.
    pub(crate) fn demand(&self) -> Demand {
        Demand {
            requests: 0,
            cost: NanoUsd(self.cost),
            worst_cost: NanoUsd(self.worst_cost),
            strict_cost: NanoUsd(self.strict_cost),
            ..Demand::default()
        }
    }
}

#[cfg(test)]
mod tests {
    use policy::Timestamp;
    use serde_json::json;

    use super::*;

    fn job() -> Job {
        let record = json!({"request_id": "1", "key": "ada", "model_requested": "m", "endpoint": "batches",
            "stream": false, "usage": {}, "cost_nano_usd": 0, "basis": "none", "status": 200,
            "started_at_ms": 0, "duration_ms": 0, "attempts": 1, "end": "success", "charges": []});
        let details = json!({"record": record, "prompt_tokens": 1, "output_tokens": 1});
        let object = json!({"id": "watched", "kind": "batch", "owner": "ada", "provider": "p",
            "credential": "c", "endpoint": 0, "created_at_ms": 0, "expires_at_ms": 1});
        Job {
            object: Arc::new(serde_json::from_value(object).unwrap()),
            details: Arc::new(serde_json::from_value(details).unwrap()),
        }
    }

    #[test]
    fn a_full_node_refuses_new_jobs_and_keeps_admitted_ones() {
        let jobs = PendingJobs::default();
        let mut job = job();
        for number in 0..=WATCHED_MAX {
            assert_eq!(jobs.check_room().is_ok(), number < WATCHED_MAX);
            Arc::make_mut(&mut job.object).id = number.to_string();
            jobs.add(job.clone(), Reservation::of_nothing(Timestamp(0)));
        }
        assert!(jobs.take(&job).is_some());
    }

    #[test]
    fn a_process_settles_nothing_after_its_handover() {
        let jobs = PendingJobs::default();
        let job = job();
        jobs.add(job.clone(), Reservation::of_nothing(Timestamp(0)));
        jobs.hand_over();
        assert!(jobs.take(&job).is_none());
    }

    #[test]
    fn only_a_complete_list_ends_a_reservation() {
        let job = job();
        for (listed, is_kept) in [(WATCHED_MAX, true), (WATCHED_MAX - 1, false)] {
            let jobs = PendingJobs::default();
            jobs.add(job.clone(), Reservation::of_nothing(Timestamp(0)));
            jobs.table.lock().watched.get_mut(&job.key()).unwrap().added -= LONGEST_PAUSE;
            let others = (0..listed).map(|number| StoredObject {
                id: number.to_string(),
                ..StoredObject::clone(&job.object)
            });
            jobs.compare(others.collect());
            assert_eq!(jobs.take(&job).is_some(), is_kept);
        }
    }
}

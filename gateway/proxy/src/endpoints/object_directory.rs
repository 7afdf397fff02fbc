//! Finds the files, batches and responses that providers keep: their owner, and the provider account that
//! has them.
//!
//! Recent objects are in memory. For any other the store is read, on threads of its own, so that
//! only requests that name such an object wait. Other nodes upload their objects within about a
//! second, so an unknown one is looked for several times.
//!
//! Example: a client uploads a file at node A, and names it at node B 300 ms later. B reads the store at
//! once, and again after 50, 150, 350, 750 and 1,550 ms until it finds the file. Another key's file takes
//! just as long as an unknown id, so the delay does not reveal that it exists.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, SyncSender, TrySendError, sync_channel};
use std::time::Duration;
use std::{io, thread};

use cluster_store::{StoreError, StoredObject, StoredObjects};
use moka::policy::EvictionPolicy;
use moka::sync::Cache;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The number of threads that read the store. At most `QUEUE` reads wait for them.
const THREADS: usize = 2;
const QUEUE: usize = 256;

/// How long a request waits for one read.
const READ_WAIT: Duration = Duration::from_secs(2);

/// The most objects that a node keeps in memory. It reads others from the store.
const RECENT_MAX: u64 = 65_536;

/// How long the store is polled for an unknown object, which another node may have just created.
const LOOK_FOR: Duration = Duration::from_secs(2);
const FIRST_PAUSE: Duration = Duration::from_millis(50);

type Job = Box<dyn FnOnce(&StoredObjects) + Send>;

/// The result of looking up an object for one owner.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum FoundObject {
    /// The object belongs to the caller.
    Own(Arc<StoredObject>),
    /// Only other virtual keys have an object with this id.
    Foreign,
    /// No object has this id, or the caller has deleted it.
    Unknown,
}

/// Why the store could not be read.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum LookupError {
    #[error("too many requests wait for the store")]
    Busy,
    #[error("the store cannot be reached")]
    Unavailable,
}

/// Finds the owner and the provider account of a stored object, in memory or else in the store.
#[derive(Debug)]
pub struct ObjectDirectory {
    /// The objects that this node has seen lately, by id. If two owners have the same id, only the
    /// later one is here, and the store has both.
    recent: Cache<String, Arc<StoredObject>>,
    reads: SyncSender<Job>,
    /// True if other nodes write to the same store, so that an unknown object may appear shortly.
    is_shared: bool,
}

impl ObjectDirectory {
    /// Starts the threads that read the store.
    ///
    /// # Errors
    /// A thread could not be started.
    pub fn start(stored: &StoredObjects) -> io::Result<Self> {
        let (reads, queue) = sync_channel(QUEUE);
        let queue = Arc::new(Mutex::new(queue));
        for number in 0..THREADS {
            let queue = Arc::clone(&queue);
            let stored = stored.clone();
            thread::Builder::new()
                .name(format!("tyr-objects-{number}"))
                .spawn(move || work(&queue, &stored))?;
        }
        Ok(ObjectDirectory {
            recent: Cache::builder()
                .max_capacity(RECENT_MAX)
                .eviction_policy(EvictionPolicy::lru())
                .build(),
            reads,
            is_shared: stored.is_shared(),
        })
    }

    /// Updates an object in this node's memory. The request's usage record updates the store.
    pub fn note(&self, object: StoredObject) {
        self.recent.insert(object.id.clone(), Arc::new(object));
    }

    /// Returns true if this node has seen the owner's object lately.
    pub fn is_recent(&self, owner: &str, id: &str) -> bool {
        self.recent_of(owner, id).is_some()
    }

    fn recent_of(&self, owner: &str, id: &str) -> Option<Arc<StoredObject>> {
        self.recent.get(id).filter(|object| object.owner == owner)
    }

    /// Finds an object by its id.
    ///
    /// # Errors
    /// The object is not in memory, and the store does not respond.
    pub async fn find(&self, owner: &str, id: &str) -> Result<FoundObject, LookupError> {
        let until = Instant::now() + LOOK_FOR;
        let mut pause = FIRST_PAUSE;
        loop {
            let found = self.find_now(owner, &[id]).await?.pop();
            // Poll for another key's object as for an unknown one, so that timing reveals nothing.
            let is_known = matches!(found, Some(FoundObject::Own(_))) || self.is_recent(owner, id);
            if is_known || !self.is_shared || Instant::now() + pause > until {
                return Ok(found.unwrap_or(FoundObject::Unknown));
            }
            tokio::time::sleep(pause).await;
            pause *= 2;
        }
    }

    /// Finds objects with at most one read of the store, and returns them in the order of their ids.
    /// It does not wait for objects that another node has just created.
    ///
    /// # Errors
    /// An object is not in memory, and the store does not respond.
    pub(crate) async fn find_now(
        &self,
        owner: &str,
        ids: &[&str],
    ) -> Result<Vec<FoundObject>, LookupError> {
        let recent = Vec::from_iter(ids.iter().map(|id| self.recent_of(owner, id)));
        let missing = ids.iter().zip(&recent).filter(|(_, found)| found.is_none());
        let missing = Vec::from_iter(missing.map(|(id, _)| (*id).to_owned()));
        let mut stored = HashMap::new();
        if !missing.is_empty() {
            let owner = owner.to_owned();
            let read = self.read(move |stored| {
                stored.find(&Vec::from_iter(missing.iter().map(String::as_str)), &owner)
            });
            stored.extend(
                read.await?
                    .into_iter()
                    .map(|it| (it.id.clone(), Arc::new(it))),
            );
        }
        let judge =
            |(id, recent): (&&str, Option<Arc<StoredObject>>)| match (recent, stored.get(*id)) {
                (Some(own), _) if own.deleted => FoundObject::Unknown,
                (Some(own), _) => FoundObject::Own(own),
                (None, Some(own)) if own.owner == owner => {
                    self.recent.insert(own.id.clone(), Arc::clone(own));
                    FoundObject::Own(Arc::clone(own))
                }
                // Check the memory too, because a new object reaches the store with a delay.
                (None, other)
                    if other.is_some()
                        || self.recent.get(*id).is_some_and(|it| it.owner != owner) =>
                {
                    FoundObject::Foreign
                }
                (None, _) => FoundObject::Unknown,
            };
        Ok(ids.iter().zip(recent).map(judge).collect())
    }

    /// Reads the store on another thread.
    ///
    /// # Errors
    /// The store fails or is late, or too many reads wait.
    pub async fn read<T: Send + 'static>(
        &self,
        read: impl FnOnce(&StoredObjects) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, LookupError> {
        let (answer, found) = oneshot::channel();
        let job: Job = Box::new(move |stored| {
            // The request may have stopped waiting.
            if !answer.is_closed() {
                let _ = answer.send(read(stored));
            }
        });
        match self.reads.try_send(job) {
            Ok(()) => {}
            Err(TrySendError::Full(_)) => return Err(LookupError::Busy),
            Err(TrySendError::Disconnected(_)) => return Err(LookupError::Unavailable),
        }
        match tokio::time::timeout(READ_WAIT, found).await {
            Ok(Ok(Ok(found))) => Ok(found),
            Ok(Ok(Err(error))) => {
                tracing::warn!(%error, "cannot read stored objects");
                Err(LookupError::Unavailable)
            }
            Ok(Err(_)) | Err(_) => Err(LookupError::Unavailable),
        }
    }
}

fn work(queue: &Mutex<Receiver<Job>>, stored: &StoredObjects) {
    loop {
        // The lock is released before the job runs, so the other threads can take jobs meanwhile.
        let next = queue.lock().recv();
        let Ok(job) = next else {
            return;
        };
        // If the job panics, its channel closes and the waiting request gets an error.
        let _ = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| job(stored)));
    }
}

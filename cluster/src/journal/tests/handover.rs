//! Two processes on one folder, with any order of starts, commits, polls and kills: every record is
//! stored once, and the remaining process knows the sum of all.

use std::path::Path;

use cluster_store::testing::amount;
use policy::Cell;
use proptest::prelude::*;

use super::super::writer::BatchWriter;
use super::*;
use crate::node::Predecessor;

#[derive(Clone, Debug)]
enum Step {
    /// A process starts, to take over if one lives.
    Start,
    /// The old or the new process commits so many records.
    Commit {
        new: bool,
        count: u8,
    },
    /// Its store thread does one round and checks if the old process has exited.
    Follow {
        new: bool,
    },
    /// The new process reads the usage of the old one.
    Look,
    /// It dies.
    Kill {
        new: bool,
    },
    /// So many of the next store calls fail before, or after, their commit.
    Refuse(u8),
    LoseAnswer(u8),
}

/// A process without threads.
struct Process {
    segment_dir: Arc<SegmentDir>,
    backlog: Arc<Backlog>,
    status: Arc<NodeStatus>,
    writer: BatchWriter,
    uploader: SegmentUploader,
    predecessor: Option<Predecessor>,
    /// The usage that it knows: loaded, from the old process, and its own.
    used: u64,
    _data_dir: Arc<DataDir>,
}

impl Process {
    fn start(dir: &Path, store: &FlakyStore, lock_mode: LockMode) -> Result<Self, StartError> {
        let data_dir = Arc::new(DataDir::open(dir, Timestamp(1), lock_mode)?);
        let store: Arc<dyn Store> = Arc::new(store.clone());
        let status = Arc::new(NodeStatus::new());
        let segment_dir = Arc::new(SegmentDir::new(dir, data_dir.boot()));
        let backlog = Arc::new(Backlog::new(Arc::clone(&status), 1_000, HANDED));
        let mut uploader = SegmentUploader::new(
            Arc::clone(&segment_dir),
            Arc::clone(&backlog),
            Arc::clone(&store),
            Arc::clone(&status),
            DataDirTakeover::from_data_dir(&data_dir),
            data_dir.node_key(),
            StoreMaintenance::default(),
        );
        replay(&data_dir, &segment_dir, &backlog, &mut uploader)?;
        status.set_taking_over(data_dir.predecessor().is_some());
        let loaded = store.load_cells(Timestamp(0)).unwrap();
        let predecessor = data_dir.predecessor().map(|boot| {
            Predecessor::new(
                Origin {
                    node: data_dir.node_key(),
                    boot,
                },
                loaded.position,
                Arc::clone(&store),
                Arc::clone(&status),
                None,
            )
        });
        Ok(Self {
            writer: BatchWriter::new(
                Arc::clone(&segment_dir),
                Arc::clone(&backlog),
                Arc::clone(&status),
                1_500,
            ),
            uploader,
            segment_dir,
            backlog,
            status,
            predecessor,
            used: usd(&loaded.cells()),
            _data_dir: data_dir,
        })
    }

    fn commit(&mut self, numbers: std::ops::Range<u64>) {
        self.used += numbers.clone().sum::<u64>();
        self.writer.commit(numbers.map(record).collect(), true);
    }

    fn run_once(&mut self) -> Result<(), FlushError> {
        self.backlog.schedule(|tasks| tasks.check_takeover = true);
        self.uploader.run_once(&self.backlog.pending_work())
    }

    fn look(&mut self) {
        if let Some(predecessor) = &mut self.predecessor {
            self.used += usd(&predecessor.new_usage().unwrap());
        }
    }
}

fn usd(cells: &[Cell]) -> u64 {
    amount(cells, "usd")
}

struct World {
    dir: TempDir,
    store: FlakyStore,
    old: Option<Process>,
    new: Option<Process>,
    next: u64,
}

impl World {
    fn process(&mut self, new: bool) -> Option<&mut Process> {
        if new {
            self.new.as_mut()
        } else {
            self.old.as_mut()
        }
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Start => self.start(),
            Step::Commit { new, count } => {
                let first = self.next;
                if let Some(process) = self.process(new) {
                    process.commit(first..first + u64::from(count));
                    self.next += u64::from(count);
                }
            }
            Step::Follow { new } => {
                if let Some(process) = self.process(new) {
                    // May fail on purpose; then everything stays for the next round.
                    let _ = process.run_once();
                }
                self.promote();
            }
            Step::Look => {
                if let Some(process) = &mut self.new {
                    process.look();
                }
            }
            Step::Kill { new: true } => self.new = None,
            Step::Kill { new: false } => self.old = None,
            Step::Refuse(calls) => self.store.refuse.store(calls.into(), Ordering::SeqCst),
            Step::LoseAnswer(calls) => {
                self.store.lose_answer.store(calls.into(), Ordering::SeqCst);
            }
        }
    }

    fn start(&mut self) {
        let start = |lock_mode| Process::start(self.dir.path(), &self.store, lock_mode);
        if self.new.is_some() {
            let refused = start(LockMode::TakeOver).err().unwrap();
            assert!(matches!(refused, StartError::Upgrading { .. }), "{refused}");
            let refused = start(LockMode::Exclusive).err().unwrap();
            assert!(matches!(refused, StartError::Locked { .. }), "{refused}");
            return;
        }
        // If the store fails during the replay, the start fails, and the next one finds the same
        // files.
        match &self.old {
            Some(_) => self.new = start(LockMode::TakeOver).ok(),
            None => self.old = start(LockMode::Exclusive).ok(),
        }
        if let (Some(alone), None) = (&self.old, &self.new) {
            assert!(alone.used <= (0..self.next).sum());
        }
    }

    /// The new process becomes the old one of the next takeover.
    fn promote(&mut self) {
        if self
            .new
            .as_ref()
            .is_some_and(|new| !new.status.taking_over())
        {
            assert!(self.old.is_none(), "it has seen the end of the old one");
            let mut new = self.new.take().unwrap();
            new.look();
            assert!(new.predecessor.as_ref().is_some_and(Predecessor::has_ended));
            assert_eq!(new.used, (0..self.next).sum::<u64>());
            self.old = Some(new);
        }
    }

    fn end(mut self) {
        self.take(Step::Refuse(0));
        self.take(Step::LoseAnswer(0));
        self.take(Step::Kill { new: false });
        while self.new.is_some() {
            self.take(Step::Follow { new: true });
        }
        if let Some(mut last) = self.old.take() {
            last.run_once().unwrap();
        }
        let fresh = self.start_alone();
        assert_eq!(fresh.used, (0..self.next).sum::<u64>());
        assert_eq!(fresh.segment_dir.segments().unwrap(), []);
        assert_exactly(&*self.store.inner, 0..self.next);
    }
}

impl World {
    /// Another test that is just starting a program shares our open files, and the lock with them,
    /// until that program runs. This waits for it.
    fn start_alone(&self) -> Process {
        let deadline = std::time::Instant::now() + std::time::Duration::from_secs(10);
        loop {
            match Process::start(self.dir.path(), &self.store, LockMode::Exclusive) {
                Err(StartError::Locked { .. }) if std::time::Instant::now() < deadline => {
                    std::thread::yield_now();
                }
                started => return started.unwrap(),
            }
        }
    }
}

fn step() -> impl Strategy<Value = Step> {
    prop_oneof![
        3 => Just(Step::Start),
        5 => (any::<bool>(), 1_u8..5).prop_map(|(new, count)| Step::Commit { new, count }),
        4 => any::<bool>().prop_map(|new| Step::Follow { new }),
        3 => Just(Step::Look),
        2 => prop_oneof![2 => Just(false), 1 => Just(true)].prop_map(|new| Step::Kill { new }),
        1 => (1_u8..3).prop_map(Step::Refuse),
        1 => (1_u8..3).prop_map(Step::LoseAnswer),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 200, ..ProptestConfig::default() })]

    #[test]
    fn two_boots_and_kills_of_either_count_everything_once(
        steps in prop::collection::vec(step(), 0..60)
    ) {
        let mut world = World {
            dir: tempfile::tempdir().unwrap(),
            store: FlakyStore::default(),
            old: None,
            new: None,
            next: 0,
        };
        for step in steps {
            world.take(step);
        }
        world.end();
    }
}

#[test]
fn files_of_a_living_process_are_left_alone() {
    let dir = tempfile::tempdir().unwrap();
    let store = FlakyStore::default();
    let mut old = Process::start(dir.path(), &store, LockMode::Exclusive).unwrap();
    old.commit(1..4);
    let mut new = Process::start(dir.path(), &store, LockMode::TakeOver).unwrap();
    assert_eq!(new.used, 0, "committed and not yet in the store");
    new.run_once().unwrap();
    assert_eq!(new.segment_dir.segments().unwrap().len(), 1);
    assert_eq!(store.inner.usage_count().unwrap(), 0);

    // The old process is killed. The new one stores its file as usage of the old one.
    drop(old);
    new.run_once().unwrap();
    new.look();
    assert!(new.status.taking_over(), "not stored yet");
    new.run_once().unwrap();
    new.look();
    assert!(new.predecessor.as_ref().is_some_and(Predecessor::has_ended));
    assert_eq!(new.used, 6);
    assert_eq!(new.segment_dir.segments().unwrap(), []);
    assert_exactly(&*store.inner, 1..4);
}

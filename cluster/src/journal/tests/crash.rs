//! Any order of writes, uploads, failures and crashes, on one thread: no committed record is lost
//! or counted twice.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use cluster_core::origin::NodeKey;
use proptest::prelude::*;

use super::super::writer::BatchWriter;
use super::*;

#[derive(Clone, Debug)]
enum Step {
    /// The journal thread commits a batch of so many records.
    Commit(u8),
    /// Callers write this many lines themselves, and the journal thread adds their segment.
    Overflow(u8),
    /// The store thread does one round.
    Follow,
    /// So many of the next store calls fail before, or after, their commit.
    Refuse(u8),
    LoseAnswer(u8),
    /// Limits the disk to this many bytes, or removes the limit.
    Room(Option<u16>),
    /// The process dies and starts again. A write may have been under way.
    Crash(Tail),
    /// The process dies after a round; removals and renames had not reached the disk.
    FollowThenCrashBeforeRemoval,
}

#[derive(Clone, Debug)]
enum Tail {
    Clean,
    /// A line cut at this share of its length, in 256ths.
    Torn(u8),
    /// A complete line that was not reported as durable.
    Whole,
    Noise(Vec<u8>),
}

/// A process without threads.
struct Process {
    segment_dir: Arc<SegmentDir>,
    backlog: Arc<Backlog>,
    status: Arc<NodeStatus>,
    writer: BatchWriter,
    uploader: SegmentUploader,
}

impl Process {
    fn boot(dir: &Path, boot: u64, store: &FlakyStore) -> Self {
        let status = Arc::new(NodeStatus::new());
        let segment_dir = Arc::new(SegmentDir::new(dir, boot));
        let backlog = Arc::new(Backlog::new(Arc::clone(&status), 1_000, HANDED));
        for (id, len) in segment_dir.segments().unwrap() {
            backlog.add_segment(id, len);
        }
        Self {
            writer: BatchWriter::new(
                Arc::clone(&segment_dir),
                Arc::clone(&backlog),
                Arc::clone(&status),
                1_500,
            ),
            uploader: SegmentUploader::new(
                Arc::clone(&segment_dir),
                Arc::clone(&backlog),
                Arc::new(store.clone()),
                Arc::clone(&status),
                None,
                NodeKey(1),
                StoreMaintenance::default(),
            ),
            segment_dir,
            backlog,
            status,
        }
    }

    fn run_once(&mut self) -> Result<(), FlushError> {
        self.uploader.run_once(&self.backlog.pending_work())
    }

    fn overflow(&mut self, numbers: std::ops::Range<u64>) -> BTreeSet<u64> {
        let mut done = BTreeSet::new();
        let Ok(mut segment) = self.segment_dir.create() else {
            return done;
        };
        for number in numbers {
            let mut lines = Vec::new();
            line::encode(&record(number), &mut lines);
            if segment.append(&self.segment_dir, &lines).is_ok() {
                done.insert(number);
            }
        }
        self.writer.add_segment(segment, done.len() as u64);
        done
    }
}

/// The state over several boots, and the expected result.
struct World {
    dir: TempDir,
    store: FlakyStore,
    process: Process,
    boot: u64,
    next: u64,
    durable: BTreeSet<u64>,
    /// Records in memory because the disk failed. A crash may lose them, or the store has them.
    volatile: BTreeSet<u64>,
}

impl World {
    fn new() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let store = FlakyStore::default();
        let process = Process::boot(dir.path(), 1, &store);
        Self {
            dir,
            store,
            process,
            boot: 1,
            next: 0,
            durable: BTreeSet::new(),
            volatile: BTreeSet::new(),
        }
    }

    fn numbers(&mut self, count: u8) -> std::ops::Range<u64> {
        let first = self.next;
        self.next += u64::from(count);
        first..self.next
    }

    fn take(&mut self, step: Step) {
        match step {
            Step::Commit(count) => {
                let numbers = self.numbers(count);
                self.process
                    .writer
                    .commit(numbers.clone().map(record).collect(), true);
                self.volatile.extend(numbers);
                if !self.process.backlog.has_held_records() {
                    self.durable.append(&mut self.volatile);
                }
            }
            Step::Overflow(count) => {
                let numbers = self.numbers(count);
                let done = self.process.overflow(numbers);
                self.durable.extend(done);
            }
            Step::Follow => {
                // May fail on purpose; then everything stays for the next round.
                let _ = self.process.run_once();
                self.settle_volatile();
            }
            Step::Refuse(calls) => self.store.refuse.store(calls.into(), Ordering::SeqCst),
            Step::LoseAnswer(calls) => {
                self.store.lose_answer.store(calls.into(), Ordering::SeqCst);
            }
            Step::Room(room) => {
                let room = room.map_or(u64::MAX, u64::from);
                self.process.segment_dir.room.store(room, Ordering::SeqCst);
            }
            Step::Crash(tail) => self.crash(tail),
            Step::FollowThenCrashBeforeRemoval => {
                let files = self.segments();
                let _ = self.process.run_once();
                self.settle_volatile();
                for (path, content) in files {
                    std::fs::write(path, content).unwrap();
                }
                self.crash(Tail::Clean);
            }
        }
    }

    /// Records that the store accepted from memory are safe from then on.
    fn settle_volatile(&mut self) {
        let stored = |number: &u64| {
            let id = record(*number).request_id;
            self.store.inner.usage(&id).unwrap().is_some()
        };
        let settled: Vec<u64> = self.volatile.iter().copied().filter(stored).collect();
        self.durable.extend(settled);
    }

    fn segments(&self) -> Vec<(PathBuf, Vec<u8>)> {
        let segments = self.process.segment_dir.segments().unwrap();
        segments
            .into_iter()
            .map(|(id, _)| {
                let path = self.process.segment_dir.file(id);
                let content = std::fs::read(&path).unwrap();
                (path, content)
            })
            .collect()
    }

    fn crash(&mut self, tail: Tail) {
        // Only segments of this boot can have an interrupted write.
        let segments = self.process.segment_dir.segments().unwrap();
        let last = segments.last().filter(|(id, _)| id.boot == self.boot);
        if let Some((id, _)) = last {
            let path = self.process.segment_dir.file(*id);
            let mut content = std::fs::read(&path).unwrap();
            let number = self.next;
            let mut line = Vec::new();
            line::encode(&record(number), &mut line);
            self.next += 1;
            match tail {
                Tail::Clean => {}
                Tail::Torn(share) => {
                    let cut = (line.len() - 1) * usize::from(share) / 256;
                    content.extend_from_slice(&line[..cut]);
                }
                Tail::Whole => {
                    content.extend_from_slice(&line);
                    self.durable.insert(number);
                }
                Tail::Noise(noise) => content.extend_from_slice(&noise),
            }
            std::fs::write(path, content).unwrap();
        }
        self.volatile.clear();
        self.boot += 1;
        self.process = Process::boot(self.dir.path(), self.boot, &self.store);
    }

    /// Lets everything recover, and checks the result.
    fn end(mut self) {
        self.store.set_down(false);
        self.store.lose_answer.store(0, Ordering::SeqCst);
        self.process
            .segment_dir
            .room
            .store(u64::MAX, Ordering::SeqCst);
        self.process.writer.commit(Vec::new(), true);
        self.durable.append(&mut self.volatile);
        self.crash(Tail::Clean);
        self.process.run_once().unwrap();
        assert_eq!(self.process.status.snapshot().waiting_bytes, 0);
        assert_eq!(self.segments(), [], "all segments are done");
        assert_exactly(&*self.store.inner, self.durable);
    }
}

fn step() -> impl Strategy<Value = Step> {
    let tail = prop_oneof![
        Just(Tail::Clean),
        any::<u8>().prop_map(Tail::Torn),
        Just(Tail::Whole),
        prop::collection::vec(any::<u8>(), 0..40).prop_map(Tail::Noise),
    ];
    prop_oneof![
        4 => (0_u8..5).prop_map(Step::Commit),
        2 => (0_u8..4).prop_map(Step::Overflow),
        3 => Just(Step::Follow),
        1 => (1_u8..4).prop_map(Step::Refuse),
        1 => (1_u8..4).prop_map(Step::LoseAnswer),
        1 => prop::option::of(0_u16..4_000).prop_map(Step::Room),
        2 => tail.prop_map(Step::Crash),
        1 => Just(Step::FollowThenCrashBeforeRemoval),
    ]
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 120, ..ProptestConfig::default() })]

    #[test]
    fn committed_records_are_neither_lost_nor_doubled(
        steps in prop::collection::vec(step(), 0..40)
    ) {
        let mut world = World::new();
        for step in steps {
            world.take(step);
        }
        world.end();
    }
}

//! The last-good file: the entities as last read from the store.
//!
//! A node starts with `entities.log` in `data_dir` if its store is unreachable, and keeps pending
//! revocations there. The file is a log of lines, appended and synced. If most lines are outdated,
//! it is rewritten beside itself and renamed, so a crash leaves either the old or the new file. The
//! next append truncates a torn line. Damaged lines are skipped and counted, and a failed append
//! leaves the file unchanged. The entities of a change stand between two markers, so a crash in the
//! middle of an append leaves none of them in effect.
//!
//! `entities.lock` is held during each call, because two processes share the folder during a
//! takeover.

mod line;

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, BufRead, BufReader, Read, Seek, SeekFrom, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use cluster_core::entity::{Change, Entity, REVOCATION_KIND};
use durable_file::{replace_file, sync_dir};
use parking_lot::Mutex;

pub(super) use self::line::LastGoodLine;
use crate::frame;

const FILE: &str = "entities.log";
const ASIDE: &str = "entities.log.new";
const LOCK: &str = "entities.lock";

/// Maximum length of a line, in bytes. Anything longer is damaged.
const LINE_BYTES: u64 = 64 * 1024 * 1024;

/// Number of lines below which the file is not compacted.
const SMALL: u64 = 1_024;

/// The file in `data_dir` that keeps the entities as last read from the store, for a start without the store.
/// Its methods block on the disk.
#[derive(Debug)]
pub(crate) struct LastGoodFile {
    folder: PathBuf,
    lines: Mutex<Lines>,
}

/// The number of lines in the last-good file as far as this process knows, which decides when to compact it.
#[derive(Debug, Default)]
struct Lines {
    all: u64,
    /// Number of lines after the last compaction.
    live: u64,
}

/// The entities and pending revocations that the lines of the last-good file add up to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastGoodContents {
    /// The newest state of each entity, by kind and name. Deleted entities are included as tombstones.
    pub(crate) entities: BTreeMap<(String, String), Entity>,
    /// `entities` is complete up to this revision.
    pub(crate) seen: u64,
    /// Pending revocations, by key hash.
    pub(crate) pending: BTreeMap<String, Change>,
    /// Number of damaged lines, including a torn one at the end.
    pub(crate) damaged: u64,
    /// The entities after a `Begin` whose `Commit` has not been read.
    uncommitted: Option<Vec<Entity>>,
}

impl LastGoodFile {
    pub(crate) fn new(folder: &Path) -> Self {
        Self {
            folder: folder.to_owned(),
            lines: Mutex::default(),
        }
    }

    /// Returns the path of the file in a `data_dir`.
    pub(crate) fn file(folder: &Path) -> PathBuf {
        folder.join(FILE)
    }

    /// Reads the file. The result is empty if there is none.
    pub(crate) fn read(&self) -> io::Result<LastGoodContents> {
        let _lock = self.lock()?;
        self.contents()
    }

    /// Reads only the pending revocations, for a start with the store.
    pub(crate) fn pending(&self) -> io::Result<BTreeMap<String, Change>> {
        let _lock = self.lock()?;
        let contents = self.without_entities()?;
        contents.log_damage();
        Ok(contents.pending)
    }

    /// Marks revocations as pending again if the file has them and `stored` does not, because the
    /// store has lost them.
    pub(crate) fn requeue_lost_revocations(&self, stored: &[Entity]) -> io::Result<()> {
        let _lock = self.lock()?;
        let mut known = LastGoodContents::default();
        self.each(
            |line| line::is_entity_of(line, REVOCATION_KIND),
            |line| known.take(line),
        )?;
        for entity in stored
            .iter()
            .filter(|entity| entity.kind == REVOCATION_KIND)
        {
            known
                .entities
                .remove(&(entity.kind.clone(), entity.name.clone()));
        }
        known.entities.retain(|_, entity| entity.body.is_some());
        if known.entities.is_empty() {
            return Ok(());
        }
        tracing::warn!(
            revocations = known.entities.len(),
            "the store has lost revocations; writing them back"
        );
        let mut bytes = Vec::new();
        for entity in known.entities.into_values() {
            let change = Change {
                at: entity.changed_at,
                actor: "tyr".to_owned(),
                peer: String::new(),
                action: "restore".to_owned(),
                kind: entity.kind,
                name: String::new(),
                before: None,
                after: None,
            };
            let hash = entity.name;
            frame::encode(&LastGoodLine::Pending { hash, change }, &mut bytes);
        }
        self.append_bytes(&bytes)
    }

    /// Returns the revision up to which the file has all changes.
    pub(crate) fn seen(&self) -> io::Result<u64> {
        let _lock = self.lock()?;
        Ok(self.without_entities()?.seen)
    }

    /// Returns the entities that were written with this revision, without parsing the others.
    pub(crate) fn changed_in(&self, revision: u64) -> io::Result<Vec<Entity>> {
        let _lock = self.lock()?;
        let (field, mut entities) = (format!(r#""revision":{revision},"#), Vec::new());
        self.each(
            |line| str::from_utf8(line).is_ok_and(|line| line.contains(&field)),
            |line| {
                if let LastGoodLine::Entity(entity) = line {
                    entities.push(entity);
                }
            },
        )?;
        Ok(entities)
    }

    /// Appends all lines or none. Returns once they are durable.
    pub(crate) fn append(&self, lines: &[LastGoodLine]) -> io::Result<()> {
        let mut bytes = Vec::new();
        for line in lines {
            let start = bytes.len();
            frame::encode(line, &mut bytes);
            if (bytes.len() - start) as u64 > LINE_BYTES {
                return Err(io::ErrorKind::FileTooLarge.into());
            }
        }
        let _lock = self.lock()?;
        self.append_bytes(&bytes)?;
        let mut count = self.lines.lock();
        count.all += lines.len() as u64;
        if count.all >= SMALL && count.all / 2 >= count.live {
            count.live = self.compact().unwrap_or_else(|error| {
                tracing::warn!(%error, file = FILE, "cannot compact the local copy");
                // The append has succeeded anyway. Compaction is tried again when the file has doubled.
                count.all
            });
            count.all = count.live;
        }
        Ok(())
    }

    /// Rewrites the file without outdated lines. Returns the number of remaining lines.
    fn compact(&self) -> io::Result<u64> {
        let contents = self.contents()?;
        let entities = contents.entities.values();
        self.write_anew(entities, contents.seen, &contents.pending)
    }

    /// Replaces the entities in the file and keeps its pending revocations. `entities` is complete
    /// up to `seen`.
    pub(crate) fn replace(&self, entities: &[Entity], seen: u64) -> io::Result<()> {
        let _lock = self.lock()?;
        let kept = self.without_entities()?;
        let live = self.write_anew(entities.iter(), seen, &kept.pending)?;
        let mut count = self.lines.lock();
        *count = Lines { all: live, live };
        Ok(())
    }

    fn lock(&self) -> io::Result<File> {
        let lock = OpenOptions::new()
            .create(true)
            .truncate(false)
            .write(true)
            .mode(0o600)
            .open(self.folder.join(LOCK))?;
        lock.lock()?;
        Ok(lock)
    }

    fn contents(&self) -> io::Result<LastGoodContents> {
        let mut contents = LastGoodContents::default();
        contents.damaged = self.each(|_| true, |line| contents.take(line))?;
        contents.log_damage();
        Ok(contents)
    }

    /// Reads the file but skips the lines of entities, because there may be a million of them.
    fn without_entities(&self) -> io::Result<LastGoodContents> {
        let mut contents = LastGoodContents::default();
        let is_wanted = |line: &[u8]| !line::is_entity(line);
        contents.damaged = self.each(is_wanted, |line| contents.take(line))?;
        Ok(contents)
    }

    /// Calls `visit` for each line that is wanted. Returns the number of damaged lines.
    fn each(
        &self,
        is_wanted: impl Fn(&[u8]) -> bool,
        mut visit: impl FnMut(LastGoodLine),
    ) -> io::Result<u64> {
        let file = match File::open(self.folder.join(FILE)) {
            Ok(file) => file,
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(0),
            Err(error) => return Err(error),
        };
        let mut reader = BufReader::with_capacity(64 * 1024, file);
        let (mut text, mut damaged) = (Vec::new(), 0);
        loop {
            text.clear();
            let read = (&mut reader)
                .take(LINE_BYTES)
                .read_until(b'\n', &mut text)?;
            if read == 0 {
                return Ok(damaged);
            }
            let whole = text.strip_suffix(b"\n");
            if whole.is_some_and(|line| !is_wanted(line)) {
                continue;
            }
            match whole.and_then(frame::decode) {
                Some(line) => visit(line),
                None => damaged += 1,
            }
        }
    }

    fn append_bytes(&self, bytes: &[u8]) -> io::Result<()> {
        let path = self.folder.join(FILE);
        let is_new = !path.exists();
        let mut file = OpenOptions::new()
            .create(true)
            .read(true)
            .append(true)
            .mode(0o600)
            .open(&path)?;
        let len = whole_lines(&mut file)?;
        file.set_len(len)?;
        if let Err(error) = file.write_all(bytes).and_then(|()| file.sync_data()) {
            // If this truncation fails too, the next append removes the torn line. Complete lines are valid.
            let _ = file.set_len(len);
            return Err(error);
        }
        if is_new {
            sync_dir(&self.folder)
        } else {
            Ok(())
        }
    }

    fn write_anew<'e>(
        &self,
        entities: impl Iterator<Item = &'e Entity>,
        seen: u64,
        pending: &BTreeMap<String, Change>,
    ) -> io::Result<u64> {
        let pending = pending.clone().into_iter();
        let lines = entities
            .map(|entity| LastGoodLine::Entity(entity.clone()))
            .chain([LastGoodLine::Seen { revision: seen }])
            .chain(pending.map(|(hash, change)| LastGoodLine::Pending { hash, change }));
        let (mut count, mut bytes) = (0, Vec::new());
        replace_file(&self.folder.join(FILE), &self.folder.join(ASIDE), |file| {
            for line in lines {
                bytes.clear();
                frame::encode(&line, &mut bytes);
                file.write_all(&bytes)?;
                count += 1;
            }
            Ok(())
        })?;
        Ok(count)
    }
}

/// Returns the length of the file up to the end of its last complete line.
fn whole_lines(file: &mut File) -> io::Result<u64> {
    const STEP: u64 = 64 * 1024;
    let mut end = file.metadata()?.len();
    let mut bytes = Vec::new();
    while end > 0 {
        let start = end.saturating_sub(STEP);
        file.seek(SeekFrom::Start(start))?;
        bytes.clear();
        Read::by_ref(file)
            .take(end - start)
            .read_to_end(&mut bytes)?;
        if let Some(at) = bytes.iter().rposition(|byte| *byte == b'\n') {
            return Ok(start + at as u64 + 1);
        }
        end = start;
    }
    Ok(0)
}

impl LastGoodContents {
    fn take(&mut self, line: LastGoodLine) {
        match line {
            LastGoodLine::Begin {} => self.uncommitted = Some(Vec::new()),
            LastGoodLine::Commit {} => self.commit(),
            LastGoodLine::Entity(entity) => {
                if let Some(uncommitted) = &mut self.uncommitted
                    && entity.kind != REVOCATION_KIND
                {
                    uncommitted.push(entity);
                    return;
                }
                let place = (entity.kind.clone(), entity.name.clone());
                let known = self.entities.get(&place);
                // Two processes may append the same changes, in any order.
                if known.is_none_or(|known| known.revision <= entity.revision) {
                    self.entities.insert(place, entity);
                }
            }
            LastGoodLine::Seen { revision } => {
                // A `Seen` line also commits, because the `Commit` line may be damaged, and earlier
                // versions write none.
                self.commit();
                self.seen = self.seen.max(revision);
            }
            LastGoodLine::Pending { hash, change } => {
                self.pending.entry(hash).or_insert(change);
            }
            LastGoodLine::Brought { hash } => {
                self.pending.remove(&hash);
            }
        }
    }

    fn commit(&mut self) {
        for entity in self.uncommitted.take().unwrap_or_default() {
            self.take(LastGoodLine::Entity(entity));
        }
    }

    fn log_damage(&self) {
        if self.damaged > 0 {
            tracing::warn!(
                file = FILE,
                lines = self.damaged,
                "skipped damaged lines of the local copy of the entities"
            );
        }
    }
}

#[cfg(test)]
mod tests;

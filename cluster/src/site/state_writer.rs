//! Saves the leases of a site, and what it knows of the fleet's usage, with few writes to the disk.
//!
//! Leases change several times for each request, and must be durable before it goes on. A transaction of
//! SQLite writes 20 KiB or more, so they are appended to the file `site-leases.log`. From time to time
//! they move to the store, and the file is emptied. A crash in between only repeats that.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;
use std::time::{Duration, Instant};

use cluster_core::site::{LeaseKey, SavedLease};
use cluster_store::StoreError;
use cluster_store::site::{SiteRow, SiteStore};
use durable_file::sync_dir;
use serde_json::json;

use super::saved_state::SavedState;
use crate::frame;

const FILE: &str = "site-leases.log";
/// Changes move to the store after this time, or once the file has this size.
const MOVE_AFTER: Duration = Duration::from_secs(60);
const MOVE_FROM_BYTES: u64 = 1 << 20;
/// The longest wait of a raised ceiling.
const RAISE_WAITS: Duration = Duration::from_millis(1_500);

/// The installation, and its changed leases: the counter, the period and the fields of [`SavedLease`],
/// which a removed one lacks. This is part of the file format.
type Line = (u64, Vec<(String, i64, Option<[u64; 4]>)>);

#[derive(Debug)]
pub(super) struct StateWriter {
    store: SiteStore,
    installation: u64,
    file: File,
    /// The length of the complete lines. What follows them is overwritten.
    len: u64,
    /// What the store lacks.
    leases: BTreeMap<LeaseKey, Option<SavedLease>>,
    usage: BTreeMap<(String, i64), u64>,
    moved_at: Instant,
    /// What the file lacks too.
    raised: Vec<(LeaseKey, Option<SavedLease>)>,
    raised_at: Instant,
}

fn failed(error: io::Error) -> StoreError {
    StoreError::failed("use the log of leases", error)
}

impl StateWriter {
    /// Opens the file, and applies its changes to the leases of `state`.
    pub(super) fn open(
        dir: &Path,
        store: SiteStore,
        state: &mut SavedState,
    ) -> Result<Self, StoreError> {
        let mut options = OpenOptions::new();
        options.create(true).truncate(false).read(true).write(true);
        let mut file = options.mode(0o600).open(dir.join(FILE)).map_err(failed)?;
        let mut text = Vec::new();
        file.read_to_end(&mut text)
            .and_then(|_| sync_dir(dir))
            .map_err(failed)?;
        let (mut leases, mut len) = (BTreeMap::new(), 0);
        for line in text.split_inclusive(|byte| *byte == b'\n') {
            let json = line.strip_suffix(b"\n").and_then(frame::json);
            let Some(Ok((owner, changes))) = json.map(serde_json::from_slice::<Line>) else {
                break;
            };
            len += line.len() as u64;
            // The file may have outlasted its database.
            if owner == state.installation {
                leases.extend(changes.into_iter().map(|(counter, period, fields)| {
                    ((counter.into(), period), fields.map(lease_of))
                }));
            }
        }
        file.set_len(len).map_err(failed)?;
        let mut saved = BTreeMap::from_iter(std::mem::take(&mut state.leases));
        leases.retain(|key: &LeaseKey, logged: &mut Option<SavedLease>| {
            match (saved.get(key), *logged) {
                // An earlier version of Tyr has run since, which does not read the file.
                (Some(stored), Some(logged)) if stored.version > logged.version => return false,
                (_, Some(logged)) => saved.insert(key.clone(), logged),
                (_, None) => saved.remove(key),
            };
            true
        });
        state.leases = Vec::from_iter(saved);
        Ok(Self {
            store,
            installation: state.installation,
            file,
            len,
            leases,
            usage: BTreeMap::new(),
            moved_at: Instant::now(),
            raised: Vec::new(),
            raised_at: Instant::now(),
        })
    }

    /// Makes changed and removed leases durable. A grant that only raises ceilings may wait for the
    /// next change: after a crash, the site then acts as if the hub's response had been lost.
    pub(super) fn save_leases(
        &mut self,
        leases: Vec<(LeaseKey, Option<SavedLease>)>,
    ) -> Result<(), StoreError> {
        let is_raise = |(key, new): &(LeaseKey, Option<SavedLease>)| {
            let both = self.leases.get(key).copied().flatten().zip(*new);
            both.is_some_and(|(old, new)| {
                let ceiling = old.ceiling.max(new.ceiling);
                old.ceiling > 0 && new == SavedLease { ceiling, ..old }
            })
        };
        if self.raised.is_empty() && leases.iter().all(is_raise) {
            (self.raised, self.raised_at) = (leases, Instant::now());
            return Ok(());
        }
        self.append(leases)
    }

    fn append(&mut self, leases: Vec<(LeaseKey, Option<SavedLease>)>) -> Result<(), StoreError> {
        let leases =
            BTreeMap::from_iter(std::mem::take(&mut self.raised).into_iter().chain(leases));
        if leases.is_empty() {
            return Ok(());
        }
        let changes = leases.iter().map(|((counter, period), lease)| {
            let fields = lease.map(|it| [it.version, it.limit, it.ceiling, it.high_water_mark]);
            (&**counter, period, fields)
        });
        let json = json!((self.installation, Vec::from_iter(changes))).to_string();
        let mut line = Vec::new();
        frame::append(&mut line, |line| line.extend(json.as_bytes()));
        let written = self.file.write_all_at(&line, self.len);
        written
            .and_then(|()| self.file.sync_data())
            .map_err(failed)?;
        self.len += line.len() as u64;
        self.leases.extend(leases);
        Ok(())
    }

    /// Notes the usage of the rest of the fleet. A crash may lose it, and the hub then sends it again.
    pub(super) fn note_usage(&mut self, counter: String, epoch: i64, amount: u64) {
        self.usage.insert((counter, epoch), amount);
    }

    /// Writes what has waited long enough.
    pub(super) fn write_due(&mut self) -> Result<(), StoreError> {
        let wait = match self.len {
            // Not at once, because the last attempt may have failed.
            MOVE_FROM_BYTES.. => Duration::from_secs(1),
            _ => MOVE_AFTER,
        };
        if self.moved_at.elapsed() >= wait {
            self.move_to_store()
        } else if self.raised_at.elapsed() >= RAISE_WAITS {
            self.append(Vec::new())
        } else {
            Ok(())
        }
    }

    /// Writes all changes to the store.
    pub(super) fn move_to_store(&mut self) -> Result<(), StoreError> {
        self.moved_at = Instant::now();
        self.append(Vec::new())?;
        let usage = self
            .usage
            .iter()
            .map(|((counter, epoch), amount)| SiteRow::Usage {
                counter: counter.clone(),
                epoch: *epoch,
                amount: *amount,
            });
        self.store.save(&Vec::from_iter(usage))?;
        self.usage.clear();
        if self.len > 0 {
            self.store
                .save_leases(Vec::from_iter(self.leases.clone()))?;
            self.file.set_len(0).map_err(failed)?;
            (self.len, self.leases) = Default::default();
        }
        Ok(())
    }
}

fn lease_of([version, limit, ceiling, high_water_mark]: [u64; 4]) -> SavedLease {
    SavedLease {
        version,
        limit,
        ceiling,
        high_water_mark,
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cluster_store::SqliteStore;

    use super::*;

    fn lease(counter: &str, version: u64, mark: u64) -> (LeaseKey, SavedLease) {
        ((counter.into(), 0), lease_of([version, 100, 50, mark]))
    }

    fn changed((key, lease): (LeaseKey, SavedLease)) -> (LeaseKey, Option<SavedLease>) {
        (key, Some(lease))
    }

    #[test]
    fn a_start_finds_the_latest_complete_save_of_its_own_installation() {
        let dir = tempfile::tempdir().unwrap();
        let store = SiteStore(Arc::new(SqliteStore::open(&dir.path().join("db")).unwrap()));
        store.save(&[SiteRow::Installation(1)]).unwrap();
        let start = || {
            let mut state = SavedState::from_rows(store.load().unwrap());
            let writer = StateWriter::open(dir.path(), store.clone(), &mut state).unwrap();
            (writer, state.leases)
        };
        let (mut writer, _) = start();
        let first = ["a", "b", "c"].map(|counter| changed(lease(counter, 1, 1)));
        writer.save_leases(first.into()).unwrap();
        writer.move_to_store().unwrap();
        let second = [
            changed(lease("a", 1, 7)),
            (("b".into(), 0), None),
            changed(lease("c", 2, 2)),
        ];
        writer.save_leases(second.into()).unwrap();
        writer.file.write_all_at(b"0123", writer.len).unwrap();
        store.save_leases(vec![changed(lease("c", 3, 9))]).unwrap();

        let (mut writer, leases) = start();
        assert_eq!(leases, [lease("a", 1, 7), lease("c", 3, 9)]);
        writer.save_leases(vec![changed(lease("a", 1, 8))]).unwrap();
        assert_eq!(start().1, [lease("a", 1, 8), lease("c", 3, 9)]);

        // A lower ceiling is durable at once, because the hub gives the difference to others.
        let (mut writer, _) = start();
        for (ceiling, durable) in [(60, 50), (70, 70), (40, 40)] {
            let (key, lease) = lease("a", 1, 8);
            writer
                .save_leases(vec![(key, Some(SavedLease { ceiling, ..lease }))])
                .unwrap();
            assert_eq!(start().1[0].1.ceiling, durable);
        }

        store.save(&[SiteRow::Installation(2)]).unwrap();
        assert_eq!(start().1[0], lease("a", 1, 1));
    }
}

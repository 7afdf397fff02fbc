//! Settles the leases that a crashed process of this node has stranded, where its usage is certain.
//!
//! A process appends the usage of its leases to `lease-seals-<boot>.log` twice a second, and the first
//! reservation after that appends a line that breaks the seal (`policy::SealWitness`). For example, a process
//! leases $10, spends $3, has a request of $1 running, and is killed a second later. The next process lowers
//! the lease to $4. If a request was admitted after the last seal, the whole $10 stay stranded.
//!
//! The file is never synced, because requests would have to wait for the disk. It is thus complete only in
//! the page cache of the running kernel, and counts neither after a reboot nor as a copy.

use std::collections::HashMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use cluster_core::lease_message::{Claim, StrandedClaim};
use cluster_core::origin::Origin;
use parking_lot::Mutex;
use policy::{Counter, SealWitness, Timestamp};
use serde::{Deserialize, Serialize};

use crate::frame;

const PREFIX: &str = "lease-seals-";
const KERNEL_BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";
/// A larger file is emptied. Each lease is sealed again at its next use or renewal.
const MAX_FILE_BYTES: u64 = 32 << 20;

/// One line of the file.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Sealed {
        /// Identifies the kernel and the file.
        place: String,
        number: u64,
        seals: Vec<(String, Seal)>,
    },
    Broken(String, u64),
}

/// The usage of one counter when it was sealed.
#[derive(Debug, Serialize, Deserialize)]
struct Seal {
    period: i64,
    settled: Vec<(i64, u64)>,
    /// What running requests had reserved.
    held: u64,
}

/// The seals of this process, and access to those of earlier ones in the same data directory.
#[derive(Debug)]
pub(super) struct SealLog {
    dir: PathBuf,
    me: Origin,
    /// Created with the first seal.
    file: OnceLock<File>,
    /// The number of the last seals. The lock is held while they are written, and requests never take it.
    last_number: Mutex<u64>,
}

impl SealLog {
    pub(super) fn new(dir: &Path, me: Origin) -> Self {
        Self {
            dir: dir.to_owned(),
            me,
            file: OnceLock::new(),
            last_number: Mutex::new(0),
        }
    }

    fn path(&self, boot: u64) -> PathBuf {
        self.dir.join(format!("{PREFIX}{boot}.log"))
    }

    /// Seals the counters. Blocks. A missing seal only leaves a lease stranded after a crash, so this does
    /// nothing while the disk is busy with earlier ones.
    pub(super) fn seal(&self, counters: &[Arc<Counter>], now: Timestamp) -> io::Result<()> {
        let Some(mut last_number) = self.last_number.try_lock() else {
            return Ok(());
        };
        let file = match self.file.get() {
            Some(file) => file,
            None => {
                let mut options = OpenOptions::new();
                options.create(true).append(true).mode(0o600);
                let file = options.open(self.path(self.me.boot))?;
                self.file.get_or_init(|| file)
            }
        };
        let place = place_of(file)?;
        if file.metadata()?.len() > MAX_FILE_BYTES {
            file.set_len(0)?;
        }
        *last_number += 1;
        let number = *last_number;
        let seals = counters.iter().map(|counter| {
            counter.seal(number);
            let (period, settled) = (counter.period(now), counter.settled_by_epoch(now));
            let held = counter.usage_beyond(&settled, now);
            (
                counter.text().to_string(),
                Seal {
                    period,
                    settled,
                    held,
                },
            )
        });
        let seals = seals.collect();
        append(
            file,
            &Line::Sealed {
                place,
                number,
                seals,
            },
        )
    }

    /// Returns the claims that replace stranded leases of this node's earlier processes by smaller ones.
    /// Blocks.
    pub(super) fn settle(&self, stranded: &[StrandedClaim]) -> Vec<Claim> {
        let mut seals_by_boot = HashMap::new();
        let settled = stranded
            .iter()
            .filter_map(|StrandedClaim { claim, amount }| {
                let Origin { node, boot } = claim.holder;
                if node != self.me.node || boot == self.me.boot {
                    return None;
                }
                let seals = seals_by_boot
                    .entry(boot)
                    .or_insert_with(|| unbroken_seals(&self.path(boot)).unwrap_or_default());
                let seal = seals.remove(&*claim.counter)?;
                (seal.period == claim.period && seal.held < *amount).then(|| Claim {
                    version: claim.version + 1,
                    settled: seal.settled,
                    leased: seal.held,
                    held: seal.held,
                    ..claim.clone()
                })
            });
        settled.collect()
    }

    /// Removes the files of earlier processes. Blocks.
    pub(super) fn remove_earlier(&self) {
        for entry in fs::read_dir(&self.dir).into_iter().flatten().flatten() {
            let name = entry.file_name();
            let boot = name.to_str().and_then(|name| {
                name.strip_prefix(PREFIX)?
                    .strip_suffix(".log")?
                    .parse::<u64>()
                    .ok()
            });
            if boot.is_some_and(|boot| boot < self.me.boot) {
                // The next process tries again.
                let _ = fs::remove_file(entry.path());
            }
        }
    }
}

impl SealWitness for SealLog {
    fn on_broken(&self, counter: &str, number: u64) {
        if let Some(file) = self.file.get()
            && append(file, &Line::Broken(counter.to_owned(), number)).is_err()
        {
            // The seals in the file are no longer true. Emptying it works on a full disk too.
            let emptied = file.set_len(0);
            if let Err(error) = emptied.or_else(|_| fs::remove_file(self.path(self.me.boot))) {
                tracing::error!(%error, "cannot record the use of a lease: check server.data_dir");
            }
        }
    }
}

fn append(mut file: &File, line: &Line) -> io::Result<()> {
    let mut bytes = Vec::new();
    frame::encode(line, &mut bytes);
    file.write_all(&bytes)
}

fn place_of(file: &File) -> io::Result<String> {
    let (kernel, metadata) = (fs::read_to_string(KERNEL_BOOT_ID)?, file.metadata()?);
    // A file that is restored in place of a removed one may get its inode, but not its time of creation.
    let created = metadata.created().ok();
    Ok(format!("{} {} {created:?}", kernel.trim(), metadata.ino()))
}

/// Returns the latest seal of each counter, unless it was broken. Returns `None` if the file may lack a line.
fn unbroken_seals(path: &Path) -> Option<HashMap<String, Seal>> {
    let file = File::open(path).ok()?;
    let (here, text) = (place_of(&file).ok()?, io::read_to_string(&file).ok()?);
    let mut latest = HashMap::<String, (u64, Seal)>::new();
    let mut broken = HashMap::<String, u64>::new();
    for line in text.lines() {
        match frame::decode(line.as_bytes())? {
            Line::Sealed { place, .. } if place != here => return None,
            Line::Sealed { number, seals, .. } => {
                latest.extend(
                    seals
                        .into_iter()
                        .map(|(counter, seal)| (counter, (number, seal))),
                );
            }
            // This line can precede that of its seal.
            Line::Broken(counter, number) => {
                let highest = broken.entry(counter).or_default();
                *highest = number.max(*highest);
            }
        }
    }
    latest.retain(|counter, (number, _)| {
        broken.get(counter).is_none_or(|highest| *highest < *number)
    });
    Some(
        latest
            .into_iter()
            .map(|(counter, (_, seal))| (counter, seal))
            .collect(),
    )
}

#[cfg(test)]
mod tests {
    use cluster_core::origin::NodeKey;
    use policy::CounterTable;

    use super::*;

    const NOW: Timestamp = Timestamp(1_790_000_000_000);

    #[test]
    fn only_an_unbroken_seal_in_the_original_file_settles_a_lease() {
        let [dir, copy] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let origin = |boot| Origin {
            node: NodeKey(1),
            boot,
        };
        let id = "team/a/usd/never/fixed".parse().unwrap();
        let counters = [CounterTable::tracking().counter(&id)];
        let (counter, period) = (counters[0].text(), counters[0].period(NOW));
        counters[0].raise(period, 3);
        let claim = Claim {
            counter: Arc::clone(counter),
            holder: origin(7),
            node: "n1".into(),
            version: 4,
            period,
            settled: Vec::new(),
            leased: 10,
            held: 0,
            last_epoch: period,
            expires_at: Timestamp::NEVER,
            ttl: None,
        };
        let stranded = [StrandedClaim { claim, amount: 7 }];
        let settled = |dir: &Path| {
            let claim = SealLog::new(dir, origin(8)).settle(&stranded).pop()?;
            Some((claim.version, claim.settled, claim.leased))
        };
        let (crashed, lowered) = (
            SealLog::new(dir.path(), origin(7)),
            (5, vec![(period, 3)], 0),
        );
        assert_eq!(settled(dir.path()), None);
        crashed.seal(&counters, NOW).unwrap();
        assert_eq!(settled(dir.path()).as_ref(), Some(&lowered));
        assert_eq!(
            crashed.settle(&stranded),
            [],
            "a process is not its own successor"
        );
        fs::copy(crashed.path(7), copy.path().join("lease-seals-7.log")).unwrap();
        assert_eq!(settled(copy.path()), None);

        // A request breaks the second seal before that is written.
        crashed.on_broken(counter, 2);
        crashed.seal(&counters, NOW).unwrap();
        assert_eq!(settled(dir.path()), None);
        crashed.seal(&counters, NOW).unwrap();
        assert_eq!(settled(dir.path()), Some(lowered));
        crashed.file.get().unwrap().write_all(b"0123").unwrap();
        assert_eq!(settled(dir.path()), None);

        crashed.remove_earlier();
        assert!(crashed.path(7).exists());
        SealLog::new(dir.path(), origin(8)).remove_earlier();
        assert!(!crashed.path(7).exists());
    }
}

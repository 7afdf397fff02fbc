//! Takes over the data directory of a process that is still alive, on the thread `tyr-store`.
//!
//! The usage files of the old process are neither read nor removed before it has exited. Their
//! remaining records are then stored as its usage, and only after that can a third process take
//! over. Each step is repeated several times a second until it succeeds.

use std::sync::Arc;

use super::backlog::Backlog;
use super::segment::SegmentDir;
use crate::data_dir::DataDir;
use crate::error::{StartError, file_error};

/// The progress of taking over a data directory from the previous process.
#[derive(Debug)]
pub(super) struct DataDirTakeover {
    data_dir: Arc<DataDir>,
    predecessor: u64,
    gone: bool,
}

impl DataDirTakeover {
    /// Returns `None` if no other process used the folder at the start.
    pub(super) fn from_data_dir(data_dir: &Arc<DataDir>) -> Option<Self> {
        data_dir.predecessor().map(|predecessor| Self {
            data_dir: Arc::clone(data_dir),
            predecessor,
            gone: false,
        })
    }

    /// Returns the boot number of the process that is being replaced.
    pub(super) fn predecessor(&self) -> u64 {
        self.predecessor
    }

    /// Continues the takeover. Returns true once it is complete.
    pub(super) fn advance(
        &mut self,
        segment_dir: &SegmentDir,
        backlog: &Backlog,
    ) -> Result<bool, StartError> {
        if !self.gone {
            if !self.data_dir.try_acquire_lock()? {
                return Ok(false);
            }
            super::checkpoints::recover(segment_dir, |boot| boot == self.predecessor);
            let segments = segment_dir
                .segments()
                .map_err(file_error("list", self.data_dir.path()))?;
            for (id, len) in segments {
                if id.boot == self.predecessor {
                    backlog.add_segment(id, len);
                }
            }
            self.gone = true;
        }
        if backlog.knows(self.predecessor) {
            return Ok(false);
        }
        self.data_dir.allow_next_takeover();
        Ok(true)
    }
}

//! Tracks the logs from whose end recovery has removed invalid bytes. A torn write looks like the
//! corruption of an acknowledged write, so such a replica may lack committed records, and an
//! election must not assume that its log is complete (decision 010).
//!
//! The names of the logs are only in memory. On disk, one empty file says that some tail was
//! discarded, so that a start needs only one sync however many logs are affected. The file is
//! removed once all those logs have been in sync again. If the node restarts before that, the names
//! are lost, so every log is assumed to have lost its tail.

use crate::error::{Error, ignore_disk_full};
use crate::file::access::replace_small;
use purlin_base::env::disk::Disk;
use purlin_base::env::sync::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// The empty file which says that some tail was discarded.
const FILE: &str = "discarded-tails";

/// The discarded tails of one data directory.
#[derive(Debug)]
pub struct Discards {
    disk: Arc<dyn Disk>,
    path: PathBuf,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// Whether this process has looked for the file on disk yet.
    is_loaded: bool,
    /// Whether the file is known to exist.
    has_file: bool,
    /// Whether every log must be assumed to have lost its tail.
    includes_all: bool,
    /// The directory names of the logs whose tail was discarded.
    logs: BTreeSet<String>,
}

impl Discards {
    pub(crate) fn new(disk: Arc<dyn Disk>, data_dir: &Path) -> Self {
        Self { disk, path: data_dir.join(FILE), state: Mutex::default() }
    }

    /// Locks the state. The first call looks for the file on disk.
    fn state(&self) -> MutexGuard<'_, State> {
        let mut state = self.state.lock();
        if !std::mem::replace(&mut state.is_loaded, true) {
            let exists = self.disk.exists(&self.path).ok();
            (state.has_file, state.includes_all) = (exists == Some(true), exists != Some(false));
        }
        state
    }

    /// Records a discarded tail, before its bytes are removed. `log` is the name of the log's
    /// directory, or `None` if the bytes may belong to any log.
    pub(crate) fn record(&self, log: Option<&str>) -> Result<(), Error> {
        let mut state = self.state();
        state.includes_all |= log.is_none();
        state.logs.extend(log.map(str::to_owned));
        if state.has_file {
            return Ok(());
        }
        let written = replace_small(&*self.disk, &self.path, &[]);
        state.has_file = written.is_ok();
        ignore_disk_full(written.map_err(Error::io(&self.path)))
    }

    /// Whether the log in the directory of this name may have lost its tail.
    pub fn includes(&self, log: &str) -> bool {
        let state = self.state();
        state.includes_all || state.logs.contains(log)
    }

    /// Forgets all discarded tails. It is called once all those logs have been in sync again.
    pub fn clear(&self) -> Result<(), Error> {
        let mut state = self.state();
        let cleared = State { is_loaded: true, ..State::default() };
        if std::mem::replace(&mut *state, cleared).has_file {
            self.disk.remove_file(&self.path).map_err(Error::io(&self.path))?;
        }
        Ok(())
    }
}

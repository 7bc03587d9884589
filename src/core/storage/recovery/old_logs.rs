//! Handles logs that an older Purlin release wrote, and that therefore lack files of newer versions
//! of the data directory. Logs from below version 3 get an empty marker file, the *mark*.
//!
//! Such a log is first opened after its directory has the new version, perhaps long after, and
//! perhaps as a crash left it. Most missing files only make recovery slower, or leave it with less
//! information:
//!
//! | Below version | A log has no | So |
//! |---|---|---|
//! | 3 | entry in `durable-offsets` or `replica-checkpoint` | it needs this module's marker file |
//! | 4 | row in `high-watermarks` | readers see its newest records only once it has a leader |
//! | 7 | `recovery-checkpoint`, write-ahead log | recovery reads whole segments |
//! | 8 | `txnindex-checksums`, unless it has aborts | its transaction indexes are rebuilt once |
//! | 9 | rows in `epoch-starts` or `.gapindex` | recovery checks a batch less strictly (a) |
//! | 9 | `discarded-tails` | elections may trust a shortened log (b) |
//! | 10 | row in `clean-stop` | a clean stop is treated like a crash (c) |
//!
//! (a) A batch's checksum omits its base offset and leader epoch. Without these rows, recovery can
//! check the two only against the neighbouring batches.
//!
//! (b) When recovery discards the invalid tail of a log, elections treat that replica as suspect. A
//! tail that was discarded before the upgrade left no record, so it has no such effect.
//!
//! (c) In the first election after the upgrade, the controller compares the replica's log with that
//! of a second replica before it elects either.
//!
//! `durable-offsets` records where each log starts and how far it was flushed. The mark tells the
//! node that the log never had an entry there. Without the mark, a first segment that retention
//! deleted after the last checkpoint would look lost, and a directory without a topic id would look
//! like another topic's. The metadata of those versions also has no record of elections that lost
//! records.
//!
//! Invariant: a log from below version 3 gets the mark before its data directory is upgraded, and
//! keeps it until its entry in `durable-offsets` is durable. The mark lies in the log's directory,
//! so it outlasts any crash or delay.

use crate::checkpoint::MetaProperties;
use crate::directory::log_dir::LogDir;
use crate::error::Error;
use crate::file::access::{ignore_not_found, remove, replace_small};
use purlin_base::env::disk::Disk;
use purlin_base::types::TopicPartition;
use purlin_base::types::version::MetadataVersion;
use std::io;
use std::path::Path;
use std::sync::Arc;

/// The name of the empty file that marks such a log.
pub(crate) const MARK: &str = "predates-durable-offsets";

/// The first version whose logs have entries in `durable-offsets`.
const DURABLE_OFFSETS_SINCE: MetadataVersion = MetadataVersion(3);

/// Marks the logs of `data_dir` if its version requires that. The caller may write a later version
/// to `meta.properties` only after this has succeeded. The call can be repeated after a crash, and
/// older releases ignore the marks.
pub fn prepare_old_logs(disk: &Arc<dyn Disk>, data_dir: &Path) -> Result<(), Error> {
    let stored = MetaProperties::read_versioned(disk, data_dir)?;
    if stored.is_none_or(|(_, version)| version >= DURABLE_OFFSETS_SINCE) {
        return Ok(());
    }
    let logs_dir = data_dir.join("logs");
    for entry in ignore_not_found(disk.list(&logs_dir)).map_err(Error::io(&logs_dir))? {
        if entry.is_dir && TopicPartition::parse(&entry.name).is_some() {
            let path = logs_dir.join(&entry.name).join(MARK);
            replace_small(&**disk, &path, &[]).map_err(Error::io(&path))?;
        }
    }
    Ok(())
}

/// Whether the log in `dir` has never had an entry in `durable-offsets`, because the log predates
/// that file.
pub fn is_old_log(disk: &dyn Disk, dir: &Path) -> io::Result<bool> {
    disk.exists(&dir.join(MARK))
}

/// Removes the mark of a log that has been recovered. The mark stays if the log's entry in
/// `durable-offsets` could not be written.
pub(crate) fn remove_mark(dir: &LogDir) -> Result<(), Error> {
    if dir.shared.durable.get(dir.partition_id)?.is_none() {
        return Ok(());
    }
    // `durable-offsets` is synced even if this process has not changed it, because an earlier
    // process may have written the entry and been killed before the sync.
    dir.shared.durable.open()?;
    dir.shared.durable.sync()?;
    remove(&*dir.disk, &dir.join(MARK))?;
    dir.sync()
}

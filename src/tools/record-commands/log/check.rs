//! `purlin log verify` and `purlin log repair`: find and repair corruption in the partition logs,
//! metadata log and write-ahead log of a stopped node.

use purlin_base::env::clock::SystemClock;
use purlin_base::env::disk::{Disk, RealDisk};
use purlin_base::env::lock::{self, FileLock, LockOutcome};
use purlin_base::env::owner;
use purlin_base::types::text::shell_word;
use purlin_base::types::{PartitionId, TopicPartition};
use purlin_storage::checkpoint::META_PROPERTIES;
use purlin_storage::{CorruptionKind, OfflineLogs};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::Output;
use purlin_terminal::progress::{StatusLine, note};
use serde::Serialize;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Flags of `log verify`.
#[derive(Debug, clap::Args)]
pub struct VerifyArgs {
    /// Data directory of a stopped node
    #[arg(long, value_name = "DIR", env = "PURLIN_DATA_DIR")]
    data_dir: PathBuf,
    /// Only this partition, such as orders-0; may be repeated
    #[arg(long, value_name = "TOPIC-N", value_parser = partition_name)]
    partition: Vec<TopicPartition>,
    /// Only the metadata log
    #[arg(long, conflicts_with = "partition")]
    metadata: bool,
    #[command(flatten)]
    output: Output,
}

/// Flags of `log repair`.
#[derive(Debug, clap::Args)]
pub struct RepairArgs {
    #[command(flatten)]
    logs: VerifyArgs,
    /// Make the changes, discarding the corrupt records permanently
    #[arg(long)]
    apply: bool,
    /// Only show what would change (the default)
    #[arg(long, conflicts_with = "apply")]
    dry_run: bool,
}

fn partition_name(text: &str) -> Result<TopicPartition, &'static str> {
    TopicPartition::parse(text).ok_or("expected a topic and a partition number, such as orders-0")
}

/// What the check found, or what the repair achieved.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Status {
    Ok,
    Corrupt,
    /// The bytes are either corrupt or from a write that a power loss tore.
    Suspect,
    Repaired,
    /// The log could not be checked or repaired.
    Failed,
}

/// One line of the output, which describes either a healthy log or one fault in a log.
#[derive(Debug, Serialize)]
struct Row {
    /// A partition's name, `metadata`, or `wal` for the write-ahead log.
    log: String,
    status: Status,
    first_offset: Option<i64>,
    last_offset: Option<i64>,
    detail: String,
    /// What a repair does about the fault.
    repair: Option<String>,
}

impl Row {
    fn new(log: &impl ToString, status: Status, detail: String) -> Self {
        Self {
            log: log.to_string(),
            status,
            first_offset: None,
            last_offset: None,
            detail,
            repair: None,
        }
    }
}

const COLUMNS: [&str; 6] = ["log", "status", "first_offset", "last_offset", "detail", "repair"];
/// The advice to let the node recover from other replicas, which loses no records.
const REPAIR_FROM_REPLICA_ADVICE: &str =
    "if another replica is healthy, start the node and it repairs itself";

pub(super) fn verify(args: &VerifyArgs) -> Result<(), Failure> {
    let rows = check(args, false)?;
    args.output.rows(&COLUMNS[..5], &rows)?;
    if rows.iter().all(|row| row.status == Status::Ok) {
        return Ok(());
    }
    let dir = shell_word(args.data_dir.display());
    let next =
        format!("{REPAIR_FROM_REPLICA_ADVICE}; otherwise run `purlin log repair --data-dir {dir}`");
    Err(Failure::new("corruption was found", next))
}

pub(super) fn repair(args: &RepairArgs) -> Result<(), Failure> {
    let rows = check(&args.logs, args.apply)?;
    args.logs.output.rows(&COLUMNS, &rows)?;
    if rows.iter().any(|row| row.status == Status::Failed) {
        return Err(Failure::new("a log cannot be repaired", "see its row in the output"));
    }
    if rows.iter().all(|row| row.status == Status::Ok) {
        note("nothing to repair");
    } else if !args.apply {
        note(&format!(
            "dry run: nothing was changed; {REPAIR_FROM_REPLICA_ADVICE}; otherwise add --apply"
        ));
    }
    Ok(())
}

/// Checks the logs that `args` selects. With `apply`, it also repairs them.
fn check(args: &VerifyArgs, apply: bool) -> Result<Vec<Row>, Failure> {
    let _lock = lock_stopped_data_dir(&args.data_dir)?;
    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let logs = OfflineLogs::new(Arc::clone(&disk), &args.data_dir);
    let logs = logs.map_err(|error| Failure::new(error.to_string(), "check the disk"))?;
    if let Some(unknown) = args.partition.iter().find(|name| !logs.partitions().contains(name)) {
        let cause = format!("{} holds no partition {unknown}", args.data_dir.display());
        return Err(Failure::new(cause, "leave out --partition to list all logs"));
    }
    let mut rows = Vec::new();
    let status = StatusLine::new();
    if args.partition.is_empty() {
        status.show("checking the metadata log");
        rows.push(check_metadata(&disk, &args.data_dir, apply));
    }
    if !args.metadata {
        rows.extend(check_wal(&logs, apply));
    }
    let names = if args.partition.is_empty() && !args.metadata {
        logs.partitions()
    } else {
        &args.partition
    };
    for (done, name) in names.iter().enumerate() {
        status.show(&format!("checking {name} ({} of {})", done + 1, names.len()));
        match check_partition(&logs, name, apply) {
            Ok(partition_rows) => rows.extend(partition_rows),
            Err(error) => rows.push(Row::new(name, Status::Failed, error.to_string())),
        }
    }
    if args.partition.is_empty() && !args.metadata {
        // These replicas have lost their directory, and no file has the name of their topic.
        rows.extend(logs.missing_without_topic_name().iter().map(
            |PartitionId { topic_id, partition: index }| {
                let detail = "the directory is missing; the node creates it again when it starts";
                Row::new(
                    &format!("partition {index} of topic {topic_id}"),
                    Status::Failed,
                    detail.to_owned(),
                )
            },
        ));
    }
    status.finish();
    Ok(rows)
}

/// A lock on the data directory of a stopped node. On drop, files that root owns there are given to
/// the directory's owner, because the node could not start with them.
pub struct DataDirLock {
    dir: PathBuf,
    _lock: FileLock,
}

impl Drop for DataDirLock {
    fn drop(&mut self) {
        if let Err(error) = owner::restore_owner(&self.dir) {
            let dir = shell_word(self.dir.join("").display());
            warn(&format!(
                "some files may belong to root: {error}; run chown -R --reference={dir} {dir}"
            ));
        }
    }
}

/// Locks a data directory, so that no node can start on it. Fails if a node is running there.
pub fn lock_stopped_data_dir(dir: &Path) -> Result<DataDirLock, Failure> {
    let display_path = dir.display();
    if !dir.join(META_PROPERTIES).exists() {
        return Err(Failure::new(
            format!("{display_path} has no {META_PROPERTIES}"),
            "name a node's data directory",
        ));
    }
    match lock::hold(&dir.join("lock")) {
        Ok(LockOutcome::Held(lock)) => Ok(DataDirLock { dir: dir.to_owned(), _lock: lock }),
        Ok(LockOutcome::HeldByOther(holder)) => Err(Failure::new(
            format!("{display_path} is in use by {holder}"),
            "stop the node first; `purlin cluster health` shows what a running node has found",
        )),
        Err(error) => Err(Failure::new(
            format!("cannot lock {display_path}: {error}"),
            "check its permissions",
        )),
    }
}

fn check_metadata(disk: &Arc<dyn Disk>, dir: &Path, apply: bool) -> Row {
    let row = |status, detail| Row::new(&"metadata", status, detail);
    match purlin_metadata::repair_log(disk, dir, apply) {
        Ok(report) if report.faults.is_empty() => {
            row(Status::Ok, format!("{} entries", report.entries))
        }
        Ok(report) => {
            let status = if apply { Status::Repaired } else { Status::Corrupt };
            let detail =
                format!("{}; {} entries lost", report.faults.join("; "), report.lost_entries);
            Row { repair: Some(report.actions.join("; ")), ..row(status, detail) }
        }
        Err(error) => row(Status::Failed, error),
    }
}

/// Returns a row for each corrupt range of the write-ahead log. The partitions' rows show whether
/// records are affected.
fn check_wal(logs: &OfflineLogs, apply: bool) -> Vec<Row> {
    let corruptions = logs.wal_corruptions();
    if apply
        && !corruptions.is_empty()
        && let Err(error) = logs.replay_wal(Arc::new(SystemClock))
    {
        return vec![Row::new(&"wal", Status::Failed, error.to_string())];
    }
    let status = if apply { Status::Repaired } else { Status::Corrupt };
    let rows = corruptions.into_iter().map(|(path, bytes)| {
        let detail = format!("bytes {} to {} of {}", bytes.start, bytes.end, path.display());
        let repair = "quarantine the bytes and replay the intact entries";
        Row { repair: Some(repair.to_owned()), ..Row::new(&"wal", status, detail) }
    });
    rows.collect()
}

fn check_partition(
    logs: &OfflineLogs,
    name: &TopicPartition,
    apply: bool,
) -> Result<Vec<Row>, purlin_storage::Error> {
    let inspection = logs.inspect(name)?;
    let row = |status, detail, from: i64, upto: i64| Row {
        first_offset: (from < upto).then_some(from),
        last_offset: (from < upto).then_some(upto - 1),
        ..Row::new(name, status, detail)
    };
    if inspection.is_intact() {
        return Ok(vec![row(
            Status::Ok,
            format!("{} bytes", inspection.intact_bytes),
            inspection.start.0,
            inspection.end.0,
        )]);
    }
    if apply {
        logs.repair(name, Arc::new(SystemClock))?;
    }
    if inspection.corruption.is_empty() {
        let (detail, repair) = match inspection.is_missing {
            true => ("the directory is missing, but no records are", "create it again"),
            false => ("a segment has bad blocks, but no records in them", "rewrite it"),
        };
        let status = if apply { Status::Repaired } else { Status::Corrupt };
        let row = Row::new(name, status, detail.to_owned());
        return Ok(vec![Row { repair: Some(repair.to_owned()), ..row }]);
    }
    let rows = inspection.corruption.iter().map(|corruption| {
        let (status, detail, repair) = match corruption.kind {
            CorruptionKind::Corrupt if inspection.is_missing => {
                (Status::Corrupt, "the directory is missing", "create it and skip the offsets")
            }
            CorruptionKind::Corrupt => (
                Status::Corrupt,
                "records are corrupt or missing",
                "quarantine the bytes and skip the offsets",
            ),
            _ => (Status::Suspect, "corrupt, or torn by a power loss", "quarantine the bytes"),
        };
        let status = if apply { Status::Repaired } else { status };
        Row {
            repair: Some(repair.to_owned()),
            ..row(status, detail.to_owned(), corruption.from.0, corruption.upto.0)
        }
    });
    Ok(rows.collect())
}

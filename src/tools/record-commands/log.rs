//! `purlin log`: dumps, verifies, repairs and exports the files of a data directory.

mod check;
mod export;
mod missing;

pub use check::lock_stopped_data_dir;

use bytes::Bytes;
use purlin_base::env::disk::RealDisk;
use purlin_metadata::{describe_entry, describe_file, without_login};
use purlin_records::json_record::text_of;
use purlin_storage::dump::{BatchEntry, Entries, Entry, ProducerEntry, RecordEntry, dump, kind_of};
use purlin_terminal::failure::Failure;
use purlin_terminal::limits;
use purlin_terminal::output::{Format, Output};
use serde_json::{Map, Value};
use std::io::{self, BufWriter, Write};
use std::path::{Path, PathBuf};

/// Commands about files of a data directory. No node has to run.
#[derive(Debug, clap::Subcommand)]
pub enum LogCommand {
    /// Show what is in segments, indexes, snapshots and checkpoints
    Dump(DumpArgs),
    /// Check every batch of a stopped node's partition and metadata logs
    Verify(check::VerifyArgs),
    /// Discard corrupt ranges that no peer can supply; a dry run without --apply
    #[command(after_help = "Examples:\n  \
        purlin log repair --data-dir ./data  # show what would be discarded\n  \
        purlin log repair --data-dir ./data --partition orders-0 --apply")]
    Repair(check::RepairArgs),
    /// Print the records that a node has discarded, or that the cluster lacks, as JSON lines
    Export(Box<export::ExportArgs>),
}

/// Flags of `log dump`.
#[derive(Debug, clap::Args)]
pub struct DumpArgs {
    /// Files of a data directory: .log, .index, .timeindex, .txnindex, .snapshot, .wal,
    /// leader-epoch-checkpoint, the offset checkpoints, partition.metadata, meta.properties;
    /// vote, marks and snapshots of the metadata quorum
    #[arg(required = true, value_name = "FILE")]
    files: Vec<PathBuf>,
    /// Show the records of each batch too
    #[arg(long, alias = "deep-iteration")]
    deep: bool,
    /// Show the records as entries of the metadata log (in metadata/raft/log)
    #[arg(long)]
    metadata: bool,
    #[command(flatten)]
    output: Output,
}

pub fn run(command: LogCommand) -> Result<(), Failure> {
    let args = match command {
        LogCommand::Dump(args) => args,
        LogCommand::Verify(args) => return check::verify(&args),
        LogCommand::Repair(args) => return check::repair(&args),
        LogCommand::Export(args) => return export::run(&args),
    };
    for file in &args.files {
        let name = file.file_name().map(|name| name.to_string_lossy()).unwrap_or_default();
        if kind_of(&name).is_none() && describe_file(&RealDisk, file).is_none() {
            if let Err(error) = std::fs::metadata(file) {
                let cause = format!("{}: {error}", file.display());
                return Err(Failure::new(cause, "check the path"));
            }
            return Err(Failure::Usage(format!(
                "{}: no file of a data directory has such a name; there are \
                 00000000000000000000.log, .index, .timeindex, .txnindex and .snapshot, \
                 leader-epoch-checkpoint, the …-offset-checkpoint files, partition.metadata, \
                 meta.properties, and below metadata/raft vote, flushed, purged, committed and snapshots",
                file.display()
            )));
        }
    }
    let mut out = BufWriter::with_capacity(limits::CLI_WRITE_BUFFER_BYTES, io::stdout().lock());
    let result = dump_all(&args, &mut out);
    let flushed = out.flush();
    // If the flush has failed, dropping the `BufWriter` would try to write its bytes again.
    // `into_parts` discards them instead.
    let _ = out.into_parts();
    let problems = result?;
    flushed?;
    match problems {
        0 => Ok(()),
        1 => Err(Failure::plain("1 problem was found; it is marked in the output")),
        more => Err(Failure::plain(format!("{more} problems were found; they are marked"))),
    }
}

/// Prints the entries of all the files, and returns the number of problems found in them.
fn dump_all(args: &DumpArgs, out: &mut impl Write) -> Result<u64, Failure> {
    let mut problems = 0;
    let mut first = true;
    if args.output.format == Format::Json {
        write!(out, "[")?;
    }
    for file in &args.files {
        let entries = entries_of(file, args.deep || args.metadata)?;
        if args.output.format == Format::Table && args.files.len() > 1 {
            writeln!(out, "==> {} <==", file.display())?;
        }
        for entry in entries {
            // Below, `without_login` removes the credentials for another cluster, which a metadata
            // entry may hold.
            let mut entry = entry.map_err(|error| Failure::plain(error.to_string()))?;
            if let Entry::Record(RecordEntry { value: Some(value), .. }) = &mut entry
                && let Some(redacted) = without_login(value)
            {
                *value = redacted.into();
            }
            problems += u64::from(matches!(entry, Entry::Problem { .. }));
            match args.output.format {
                Format::Table => writeln!(out, "{}", entry_line(&entry, args.metadata))?,
                Format::Jsonl => writeln!(out, "{}", entry_json(&entry, args.metadata)?)?,
                Format::Json => {
                    write!(
                        out,
                        "{}{}",
                        if first { "\n" } else { ",\n" },
                        entry_json(&entry, args.metadata)?
                    )?;
                }
            }
            first = false;
        }
    }
    if args.output.format == Format::Json {
        writeln!(out, "\n]")?;
    }
    Ok(problems)
}

/// Opens a file of any kind that `log dump` knows, and returns its entries: the batches, index
/// entries or properties that it prints. With `deep`, each batch's records are included.
fn entries_of(file: &Path, deep: bool) -> Result<Entries, Failure> {
    let Some(fields) = describe_file(&RealDisk, file) else {
        let opened = dump(&RealDisk, file, deep);
        let (_, entries) =
            opened.map_err(|error| Failure::new(error.to_string(), "check the path"))?;
        return Ok(entries);
    };
    let entries: Vec<Entry> = match fields {
        Ok(fields) => {
            let property = |(key, value): (&str, _)| Entry::Property { key: key.to_owned(), value };
            fields.into_iter().map(property).collect()
        }
        Err(problem) => vec![Entry::Problem { position: 0, problem }],
    };
    Ok(Box::new(entries.into_iter().map(Ok)))
}

/// Describes a record's value as an entry of the metadata log.
fn describe_as_metadata(record: &RecordEntry) -> String {
    let described = describe_entry(record.value.as_deref().unwrap_or_default());
    described.unwrap_or_else(|why| format!("no metadata entry: {why}"))
}

/// Formats an entry as JSON. With `metadata`, a record is also decoded as a metadata log entry.
fn entry_json(entry: &Entry, metadata: bool) -> Result<Value, Failure> {
    let mut value = serde_json::to_value(entry).map_err(io::Error::from)?;
    if let (Entry::Record(record), Value::Object(object)) = (entry, &mut value) {
        if metadata {
            object.insert("metadata".to_owned(), Value::String(describe_as_metadata(record)));
        }
        put_bytes(object, "key", record.key.as_ref());
        put_bytes(object, "value", record.value.as_ref());
        let headers = record.headers.iter().map(|(key, value)| {
            let mut header = Map::new();
            put_bytes(&mut header, "key", Some(key));
            put_bytes(&mut header, "value", value.as_ref());
            Value::Object(header)
        });
        object.insert("headers".to_owned(), headers.collect());
    }
    Ok(value)
}

/// Stores bytes as text under `field`. If they had to be encoded, `FIELD_encoding` says how.
fn put_bytes(object: &mut Map<String, Value>, field: &str, bytes: Option<&Bytes>) {
    let Some(bytes) = bytes else {
        object.insert(field.to_owned(), Value::Null);
        return;
    };
    let (text, encoding) = text_of(bytes);
    object.insert(field.to_owned(), Value::String(text.into_owned()));
    if let Some(encoding) = encoding {
        object.insert(format!("{field}_encoding"), Value::String(encoding.to_owned()));
    }
}

/// Formats an entry as a human-readable line. With `metadata`, a record is shown as a metadata log
/// entry.
fn entry_line(entry: &Entry, metadata: bool) -> String {
    match entry {
        Entry::Batch(batch) => batch_line(batch),
        Entry::Record(record) if metadata => {
            format!("  entry {} {}", record.offset, describe_as_metadata(record))
        }
        Entry::Record(record) => record_line(record),
        // "Room" is the preallocated zeros after the last batch.
        Entry::Room { position, bytes } => format!("room position {position} bytes {bytes}"),
        Entry::Position { offset, position } => format!("offset {offset} position {position}"),
        Entry::Time { timestamp, offset } => format!("timestamp {timestamp} offset {offset}"),
        Entry::Aborted { producer_id, first_offset, last_offset, last_stable_offset } => format!(
            "aborted producer_id {producer_id} first_offset {first_offset} \
             last_offset {last_offset} last_stable_offset {last_stable_offset}"
        ),
        Entry::Producer(producer) => producer_line(producer),
        Entry::Epoch { leader_epoch, start_offset } => {
            format!("leader_epoch {leader_epoch} start_offset {start_offset}")
        }
        Entry::PartitionOffset { topic, partition, offset } => {
            format!("{topic}-{partition} offset {offset}")
        }
        Entry::Property { key, value } => format!("{key} {value}"),
        Entry::Problem { position, problem } => format!("PROBLEM at {position}: {problem}"),
    }
}

fn batch_line(batch: &BatchEntry) -> String {
    let mut line = format!(
        "batch base_offset {} last_offset {} count {} position {} bytes {} leader_epoch {} \
         compression {} {} {} max_timestamp {}",
        batch.base_offset,
        batch.last_offset,
        batch.count,
        batch.position,
        batch.bytes,
        batch.leader_epoch,
        batch.compression,
        batch.timestamp_type,
        batch.base_timestamp,
        batch.max_timestamp,
    );
    if batch.producer_id.0 >= 0 {
        line.push_str(&format!(
            " producer_id {} producer_epoch {} sequence {} to {}",
            batch.producer_id, batch.producer_epoch, batch.base_sequence, batch.last_sequence
        ));
    }
    if batch.is_transactional {
        line.push_str(" transactional");
    }
    if batch.is_control {
        line.push_str(" control");
    }
    let validity = if batch.is_valid { "valid" } else { "DAMAGED" };
    format!("{line} crc {:#010x} {validity}", batch.crc)
}

fn record_line(record: &RecordEntry) -> String {
    let quoted = |bytes: Option<&Bytes>| {
        bytes.map_or("null".to_owned(), |bytes| format!("\"{}\"", bytes.escape_ascii()))
    };
    let mut line = format!("  record offset {} timestamp {}", record.offset, record.timestamp);
    if record.sequence.0 >= 0 {
        line.push_str(&format!(" sequence {}", record.sequence));
    }
    if let Some(control) = &record.control {
        return format!("{line} {control}");
    }
    for (key, value) in &record.headers {
        let key = key.escape_ascii();
        line.push_str(&format!(" header {key}={}", quoted(value.as_ref())));
    }
    format!("{line} key {} value {}", quoted(record.key.as_ref()), quoted(record.value.as_ref()))
}

fn producer_line(producer: &ProducerEntry) -> String {
    format!(
        "producer_id {} producer_epoch {} last_sequence {} last_offset {} offset_delta {} \
         timestamp {} coordinator_epoch {} transaction_first_offset {}",
        producer.producer_id,
        producer.producer_epoch,
        producer.last_sequence,
        producer.last_offset,
        producer.offset_delta,
        producer.timestamp,
        producer.coordinator_epoch,
        producer.transaction_first_offset,
    )
}

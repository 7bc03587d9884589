//! `purlin log export`: prints the records that a node has quarantined or set aside, as JSON lines.
//!
//! A node quarantines bytes that it removes from a log, such as corrupt or divergent ranges, by
//! saving them in separate files. It sets aside a whole replica by renaming its directory to end in
//! `.stray`.

use super::missing;
use bytes::Bytes;
use purlin_base::env::disk::RealDisk;
use purlin_base::limits::DECOMPRESSED_BYTES_MAX;
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::records::{BatchHeader, decode_records};
use purlin_base::types::{Offset, TopicPartition};
use purlin_client_core::consumer::ConsumerRecord;
use purlin_records::json_record::{self, Schemas};
use purlin_storage::checkpoint::META_PROPERTIES;
use purlin_storage::{QuarantinedFile, list_quarantine, list_strays};
use purlin_terminal::connect::{Connect, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::limits::CLI_WRITE_BUFFER_BYTES;
use purlin_terminal::text::counted;
use std::io::{self, BufWriter, Write};
use std::path::PathBuf;
use std::sync::Arc;

/// Flags of `log export`.
#[derive(Debug, clap::Args)]
#[command(
    after_help = "The lines have the form of `consume -o jsonl`, which `produce -i jsonl` reads. Review them first: \
    they can include aborted and unacknowledged records, and some that a producer has sent again.\n\n\
    Examples:\n  \
    purlin log export --data-dir ./data --partition orders-0 > lost.jsonl\n  \
    purlin log export --data-dir ./data --partition orders-0 --missing -b node1:9092 > lost.jsonl\n  \
    purlin produce orders -i jsonl lost.jsonl"
)]
pub struct ExportArgs {
    /// Data directory; its node may be running, except with --missing
    #[arg(long, value_name = "DIR", env = "PURLIN_DATA_DIR")]
    data_dir: PathBuf,
    /// Only this partition, such as orders-0; may be repeated
    #[arg(long, value_name = "TOPIC-N", value_parser = partition)]
    partition: Vec<TopicPartition>,
    /// Also acknowledged losses, torn, corrupt and divergent ranges, and whole replicas that were set aside
    #[arg(long)]
    all: bool,
    /// Instead compare a stopped node's replicas with the cluster, and print the records that it lacks
    #[arg(long, conflicts_with = "all")]
    missing: bool,
    #[command(flatten)]
    connect: Connect,
}

fn partition(text: &str) -> Result<TopicPartition, &'static str> {
    TopicPartition::parse(text).ok_or("write TOPIC-N, such as orders-0")
}

pub(super) fn run(args: &ExportArgs) -> Result<(), Failure> {
    if let Err(error) = std::fs::metadata(args.data_dir.join(META_PROPERTIES)) {
        let cause = format!("{} is no data directory: {error}", args.data_dir.display());
        return Err(Failure::new(cause, "check the path"));
    }
    if args.missing {
        return block_on(missing::export(&args.data_dir, &args.partition, &args.connect));
    }
    let files = list_quarantine(Arc::new(RealDisk), &args.data_dir);
    let mut files = files.map_err(|error| Failure::new(error.to_string(), "check the disk"))?;
    let strays = list_strays(&RealDisk, &args.data_dir.join("logs"));
    files.extend(strays.map_err(|error| Failure::new(error.to_string(), "check the disk"))?);
    files.sort_dyn_by(|a, b| (&a.log, a.from, a.time).cmp(&(&b.log, b.from, b.time)));
    let mut out = BufWriter::with_capacity(CLI_WRITE_BUFFER_BYTES, io::stdout().lock());
    let mut omitted = 0;
    for file in &files {
        let is_chosen = |name: &_| args.partition.is_empty() || args.partition.contains(name);
        match TopicPartition::parse(&file.log).filter(is_chosen) {
            Some(name) if args.all || file.reason.is_loss() => {
                export(file, &name, Offset::ZERO, &mut out)?;
            }
            Some(_) => omitted += 1,
            None => {}
        }
    }
    if omitted > 0 {
        eprintln!(
            "--all adds {}, such as those of a replica that was moved while this node was down",
            counted(omitted, "file")
        );
    }
    Ok(())
}

/// The records of a batch. A transaction marker has none.
pub(super) fn records(
    name: &TopicPartition,
    header: &BatchHeader,
    batch: &[u8],
) -> io::Result<impl Iterator<Item = io::Result<ConsumerRecord>> + use<>> {
    let topic = Arc::<str>::from(name.topic.as_str());
    let partition = name.partition.0;
    let decode = || decode_records(&Bytes::copy_from_slice(batch), DECOMPRESSED_BYTES_MAX);
    let decoded = (!header.is_control()).then(decode).transpose().map_err(io::Error::other)?;
    let header = header.clone();
    Ok(decoded.into_iter().flatten().map(move |record| {
        let record = record.map_err(io::Error::other)?;
        Ok(ConsumerRecord {
            topic: Arc::clone(&topic),
            partition,
            offset: header.base_offset.plus(record.offset_delta.into()),
            timestamp: header.record_timestamp(record.timestamp_delta),
            timestamp_kind: header.timestamp_kind(),
            leader_epoch: header.leader_epoch,
            key: record.key,
            value: record.value,
            headers: record.headers,
        })
    }))
}

/// Prints the records of those batches in `file` that begin at offset `from` or later, and then a
/// summary on stderr.
pub(super) fn export(
    file: &QuarantinedFile,
    name: &TopicPartition,
    from: Offset,
    out: &mut impl Write,
) -> io::Result<()> {
    let mut count = 0;
    let mut end = file.from;
    let corrupt = file.read_batches(&RealDisk, &mut |header, batch| {
        end = header.next_offset();
        if header.base_offset < from {
            return Ok(());
        }
        for record in records(name, header, batch)? {
            json_record::write(&record?, Schemas::default(), out)?;
            writeln!(out)?;
            count += 1;
        }
        Ok(())
    })?;
    out.flush()?;
    let mut summary = format!("{}: {}", file.path.display(), counted(count, "record"));
    if corrupt > 0 {
        summary += &format!("; {corrupt} bytes are corrupt");
    }
    if end < file.upto {
        summary += &format!("; offsets {end} to {} are missing", file.upto.0 - 1);
    }
    eprintln!("{summary}");
    Ok(())
}

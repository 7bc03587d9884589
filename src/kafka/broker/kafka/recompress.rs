//! Applies a topic's `compression.type` and `max.decompressed.message.bytes` to a produced batch.
//!
//! With the defaults, a batch passes through without a copy or a wait. Otherwise the work waits for
//! its turn at a [`Decoder`], which bounds the memory for decompression. Invalid batches pass
//! through unchanged, so that the log rejects them with the same errors on every topic.

use crate::kafka::Decoder;
use crate::limits::BATCH_CPU_MS_MAX;
use purlin_base::env::usage;
use purlin_settings::broker::RECORD_BYTES_UNLIMITED;
use purlin_settings::topic;
use std::time::Duration;

use crate::kafka::errors::ProduceFailure;
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, Compression, RawRecords, codec, unpack_records,
};
use purlin_metadata::state::configs::ConfigLayers;
use purlin_storage::IncomingBatch;
use std::io;

/// The largest decompressed size of a batch.
const DECOMPRESSED_BYTES_MAX: usize = 64 * 1024 * 1024;

/// The bytes that are compressed between two checks of the CPU time that the batch has used.
const BYTES_PER_CPU_CHECK: usize = 128 * 1024;

/// The work that a topic's configs require for one batch.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Job {
    /// The codec to convert to, with its level.
    target: Option<(Compression, i32)>,
    /// `max.decompressed.message.bytes`, if the records must be checked against it.
    record_bytes_max: Option<usize>,
    /// `max.message.bytes`.
    batch_bytes_max: usize,
}

/// What a topic's configs say about the batches that it stores.
#[derive(Debug, Clone, Copy)]
pub(crate) struct StorageRules(Job);

impl StorageRules {
    pub(crate) fn of(layers: &ConfigLayers<'_>) -> Self {
        let size = |value| usize::try_from(value).unwrap_or(0);
        let target = match topic::COMPRESSION_TYPE.get(layers).as_str() {
            "uncompressed" => Some((Compression::None, 0)),
            "gzip" => Some((Compression::Gzip, topic::COMPRESSION_GZIP_LEVEL.get(layers))),
            "snappy" => Some((Compression::Snappy, 0)),
            "lz4" => Some((Compression::Lz4, 0)),
            "zstd" => Some((Compression::Zstd, topic::COMPRESSION_ZSTD_LEVEL.get(layers))),
            _ => None,
        };
        let record_bytes_max = Some(topic::MAX_DECOMPRESSED_MESSAGE_BYTES.get(layers))
            .filter(|max| i64::from(*max) < RECORD_BYTES_UNLIMITED)
            .map(size);
        let batch_bytes_max = size(topic::MAX_MESSAGE_BYTES.get(layers));
        Self(Job { target, record_bytes_max, batch_bytes_max })
    }

    /// The work that `batch` needs, or `None` if it is stored as it is.
    pub(crate) fn job(self, batch: &IncomingBatch) -> Option<Job> {
        let source = batch.header().ok()?.compression().ok()?;
        let target = self.0.target.filter(|(codec, _)| *codec != source);
        let record_bytes_max = self.0.record_bytes_max.filter(|_| source != Compression::None);
        let has_work = target.is_some() || record_bytes_max.is_some();
        // Recompression must not hide broken framing from the log, which refuses such a batch.
        (has_work && batch.check_framing().is_ok()).then_some(Job {
            target,
            record_bytes_max,
            ..self.0
        })
    }
}

fn rejected(code: ErrorCode, message: String) -> ProduceFailure {
    ProduceFailure { message: Some(message), ..code.into() }
}

impl Job {
    /// Returns the batch as the topic stores it.
    pub(crate) async fn apply(
        self,
        batch: &Bytes,
        decoder: Decoder<'_>,
    ) -> Result<Bytes, ProduceFailure> {
        // The decompressed records may take half of the memory that the decoder grants. The other
        // half is for the recompressed batch.
        let work = |bytes: usize| self.run(batch.clone(), DECOMPRESSED_BYTES_MAX.min(bytes / 2));
        decoder
            .run(work, |done| {
                done.as_ref().is_err_and(|error| error.code == ErrorCode::MessageTooLarge)
            })
            .await
    }

    /// Decompresses the batch into at most `bytes_max`, checks its records' sizes, and compresses
    /// it again if the codec must change.
    fn run(self, batch: Bytes, bytes_max: usize) -> Result<Bytes, ProduceFailure> {
        // A batch with a wrong checksum or above the size limit is returned unchanged, for the log
        // to reject. Recompression would hide either fault.
        let header = match BatchHeader::parse_checked(&batch) {
            Ok(header) if batch.len() <= self.batch_bytes_max => header,
            _ => return Ok(batch),
        };
        let (records, count) = match unpack_records(&batch, bytes_max) {
            Ok(decompressed) => decompressed,
            Err(BatchError::TooLarge(max)) => {
                let message = format!("the batch decompresses to more than {max} bytes");
                return Err(rejected(ErrorCode::MessageTooLarge, message));
            }
            Err(_) => return Ok(batch),
        };
        if let Some(max) = self.record_bytes_max {
            check_sizes(RawRecords::new(&records, count), max)?;
        }
        let Some((target, level)) = self.target else { return Ok(batch.clone()) };
        // If the configured level takes too long, fall back to level 1 instead of failing the
        // write.
        let body = compress(target, level, &records)
            .or_else(|_| compress(target, 1, &records))
            .map_err(|error| {
                rejected(ErrorCode::UnknownServerError, format!("compression failed: {error}"))
            })?;
        Ok(assemble_batch(header, target, &body))
    }
}

/// Refuses the batch if a record has more than `max` bytes. As in Kafka, a record's size excludes
/// its length prefix.
fn check_sizes(records: RawRecords<'_>, max: usize) -> Result<(), ProduceFailure> {
    for (index, record) in records.map_while(Result::ok).enumerate() {
        let prefix = record.bytes.iter().take_while(|byte| **byte >= 0x80).count() + 1;
        let size = record.bytes.len() - prefix;
        if size > max {
            let message = format!(
                "record {index} has {size} bytes, and max.decompressed.message.bytes is {max}"
            );
            return Err(rejected(ErrorCode::InvalidRecord, message));
        }
    }
    Ok(())
}

fn compress(target: Compression, level: i32, records: &[u8]) -> io::Result<Vec<u8>> {
    match (target, u32::try_from(level)) {
        (Compression::Zstd, _) => {
            let mut zstd = zstd::Encoder::new(Vec::new(), level)?;
            zstd.set_pledged_src_size(Some(records.len() as u64))?;
            // The window is limited to 1 MiB, because the tables of the highest levels take about
            // 17 times the window's size in memory.
            zstd.window_log(20)?;
            write_within_cpu_limit(&mut zstd, records)?;
            zstd.finish()
        }
        // Level -1 selects gzip's default.
        (Compression::Gzip, Ok(level)) => {
            let mut gzip =
                flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::new(level));
            write_within_cpu_limit(&mut gzip, records)?;
            gzip.finish()
        }
        _ => Ok(codec::compress(target, records)),
    }
}

/// Writes `records` to the encoder in steps, and fails once that has taken `BATCH_CPU_MS_MAX` of
/// CPU time.
fn write_within_cpu_limit(encoder: &mut impl io::Write, records: &[u8]) -> io::Result<()> {
    let until = usage::thread_time() + Duration::from_millis(BATCH_CPU_MS_MAX);
    records.chunks(BYTES_PER_CPU_CHECK).try_for_each(|step| {
        if usage::thread_time() > until {
            Err(io::ErrorKind::TimedOut.into())
        } else {
            encoder.write_all(step)
        }
    })
}

/// A batch with the header's producer, sequence and timestamps around a new body.
fn assemble_batch(mut header: BatchHeader, target: Compression, body: &[u8]) -> Bytes {
    const CODEC_BITS: i16 = 0b111;
    header.attributes = header.attributes & !CODEC_BITS | target as i16;
    let length = BatchHeader::SIZE - BatchHeader::LENGTH_PREFIX + body.len();
    header.batch_length = i32::try_from(length).unwrap_or(i32::MAX);
    let covered = crc32c::crc32c(&header.encode()[BatchHeader::CRC_COVERS_FROM..]);
    header.crc = crc32c::crc32c_append(covered, body);
    Bytes::from([&header.encode()[..], body].concat())
}

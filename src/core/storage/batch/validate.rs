//! Validates a batch before a leader appends it, by the rules of Kafka's broker.

use crate::config::{LogConfig, Origin};
use crate::error::{AppendError, RecordError};
use bytes::{Bytes, BytesMut};
use purlin_base::env::spawn;
use purlin_base::protocol::records::{
    BatchError, BatchHeader, Compression, RecordMeta, TimestampKind, scan_records,
};
use purlin_base::types::delays::{DELIVER_AT, Due};
use purlin_base::types::mutant::Mutant;
use purlin_base::types::retention::RetentionTime;
use purlin_base::types::{Offset, TimestampMs};

/// The most refused records of one batch that are reported individually.
const RECORD_ERRORS_MAX: usize = 1_000;
/// The largest uncompressed batch that is validated under its partition's lock. Larger or
/// compressed batches are validated before the lock is taken.
const LOCKED_VALIDATION_BYTES_MAX: usize = 16 * 1024;
/// A compressed batch of at most this size first gets a *quick* validation. That runs directly on
/// the async worker thread, without moving the worker's other tasks to another thread.
const QUICK_VALIDATION_BYTES_MAX: usize = 32 * 1024;
/// A quick validation gives up once it has decompressed
/// `min(QUICK_OUTPUT_BYTES_MAX, QUICK_RATIO_MAX * batch size)` bytes. The batch is then validated
/// again in the slow way.
const QUICK_OUTPUT_BYTES_MAX: usize = 512 * 1024;
/// The largest ratio of decompressed to compressed bytes in a quick validation. It is the most that
/// lz4 can expand.
const QUICK_RATIO_MAX: usize = 255;

/// What the checks learned about a batch.
#[derive(Debug, Clone)]
pub(crate) struct ValidatedBatch {
    pub(crate) header: BatchHeader,
    /// The largest timestamp of its records, whatever the header says.
    pub(crate) max_timestamp: TimestampMs,
}

/// A batch on its way to a leader's log. Its header is parsed once.
#[derive(Debug)]
pub struct IncomingBatch {
    pub(crate) batch: BatchBytes,
    header: Result<BatchHeader, BatchError>,
    /// The result of validation, if that was done before the append.
    pub(crate) checked: Option<Result<ValidatedBatch, AppendError>>,
    /// Whether the batch may be queued in memory before it is written to its segment. That is safe
    /// only if the response waits for a flush.
    pub(crate) may_queue: bool,
    /// Whether each record's `purlin-deliver-at` header is checked. See `with_checked_delays`.
    checks_delays: bool,
}

/// The memory that holds a batch.
#[derive(Debug, Clone)]
pub(crate) enum BatchBytes {
    /// Immutable bytes, which others may hold too.
    Shared(Bytes),
    /// The batch's own mutable slice of a request's buffer, so that its offset and leader epoch can
    /// be filled in without a copy.
    Part(BytesMut),
}

impl std::ops::Deref for BatchBytes {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match self {
            Self::Shared(bytes) => bytes,
            Self::Part(bytes) => bytes,
        }
    }
}

impl BatchBytes {
    /// Copies the bytes only if others hold them too.
    pub(crate) fn into_mut(self) -> BytesMut {
        match self {
            Self::Shared(bytes) => bytes.into(),
            Self::Part(bytes) => bytes,
        }
    }
}

impl From<Bytes> for IncomingBatch {
    fn from(batch: Bytes) -> Self {
        Self::new(BatchBytes::Shared(batch))
    }
}

impl IncomingBatch {
    fn new(batch: BatchBytes) -> Self {
        let header = BatchHeader::parse(&batch);
        Self { header, batch, checked: None, may_queue: true, checks_delays: false }
    }

    /// Wraps a mutable slice of a request's buffer. The batch is stored without a copy, and so
    /// keeps the whole buffer in memory.
    pub fn part(batch: BytesMut) -> Self {
        Self::new(BatchBytes::Part(batch))
    }

    /// Whether the batch is still a mutable slice of its request's buffer.
    pub fn is_part(&self) -> bool {
        matches!(self.batch, BatchBytes::Part(_))
    }

    pub fn bytes(&self) -> &[u8] {
        &self.batch
    }

    /// Returns the batch as shared bytes, of which the caller may keep slices. Afterwards `is_part`
    /// is false.
    pub fn share(&mut self) -> Bytes {
        let bytes = match &mut self.batch {
            BatchBytes::Shared(bytes) => std::mem::take(bytes),
            BatchBytes::Part(bytes) => std::mem::take(bytes).freeze(),
        };
        self.batch = BatchBytes::Shared(bytes.clone());
        bytes
    }

    /// The header, whose checksum is not verified yet.
    pub fn header(&self) -> Result<&BatchHeader, &BatchError> {
        self.header.as_ref()
    }

    /// Refuses a compression framing that Kafka's clients could not read. This check is for new
    /// batches only. Purlin itself can decompress such a framing, because a log may already hold
    /// batches that have it.
    pub fn check_framing(&self) -> Result<(), BatchError> {
        let codec = self.header.as_ref().map_err(BatchError::clone)?.compression()?;
        codec.check_client_readable(self.batch.get(BatchHeader::SIZE..).unwrap_or_default())
    }

    /// Copies the batch, so that it no longer keeps its request's buffer alive.
    pub fn detached(self) -> Self {
        Self { batch: BatchBytes::Shared(Bytes::copy_from_slice(&self.batch)), ..self }
    }

    /// Whether validation takes so long that it should be done before the log is locked.
    pub fn should_validate_before_locking(&self) -> bool {
        self.batch.len() > LOCKED_VALIDATION_BYTES_MAX
            || self.header().is_ok_and(|header| header.compression() != Ok(Compression::None))
    }

    /// Whether validation may take so long that an async worker has to move its other tasks to
    /// another thread.
    pub fn is_slow(&self) -> bool {
        self.header().is_ok_and(Self::is_slow_to_decompress)
    }

    /// As [`Self::is_slow`], by a batch's header.
    pub fn is_slow_to_decompress(header: &BatchHeader) -> bool {
        match header.compression() {
            Ok(Compression::Gzip | Compression::Zstd) => true,
            // A small batch in these codecs is fast, because it expands at most 255 times.
            Ok(Compression::Snappy | Compression::Lz4) => {
                header.total_bytes() > LOCKED_VALIDATION_BYTES_MAX
            }
            _ => false,
        }
    }

    /// Validates the batch, which may decompress it. The append reports the result.
    pub fn checked(self, config: &LogConfig, origin: Origin, now: TimestampMs) -> Self {
        Self { checked: Some(check(&self, config, origin, now)), ..self }
    }

    /// Turns on the check of each record's `purlin-deliver-at` header, which delays delivery to
    /// share groups. The batch is refused if such a time is malformed or lies beyond the topic's
    /// retention. Records for dead-letter topics are exempt, because they copy the headers of
    /// stored records.
    pub fn with_checked_delays(self) -> Self {
        Self { checks_delays: true, ..self }
    }

    /// Marks a batch to be written to its segment at once, instead of being queued in memory (the
    /// write stage). This is for a batch whose response waits for no flush, but which must still
    /// survive a crash of the process.
    pub fn bypassing_write_stage(self) -> Self {
        // A `Mutant` is a deliberate bug that only tests turn on, so this is normally false.
        Self { may_queue: Mutant::StagedAcknowledged.is_active(), ..self }
    }
}

pub(crate) fn invalid(message: impl Into<String>) -> AppendError {
    AppendError::InvalidRecord { message: message.into(), records: Vec::new() }
}

/// Checks exactly one batch, as a leader gets it.
pub(crate) fn check(
    incoming: &IncomingBatch,
    config: &LogConfig,
    origin: Origin,
    now: TimestampMs,
) -> Result<ValidatedBatch, AppendError> {
    let batch = &incoming.batch[..];
    if batch.is_empty() {
        return Err(invalid("there is no record batch"));
    }
    let bytes_max = config.message_bytes_max as usize;
    if batch.len() > bytes_max && origin == Origin::Client {
        return Err(AppendError::TooLarge { bytes: batch.len(), bytes_max });
    }
    let header = match incoming.header() {
        Ok(header) => header.clone(),
        Err(error @ BatchError::Magic(_)) => return Err(invalid(error.to_string())),
        Err(error) => return Err(AppendError::Corrupt(error.to_string())),
    };
    if header.total_bytes() < batch.len() {
        return Err(invalid("more than one record batch for one partition"));
    }
    BatchHeader::parse_checked(batch).map_err(|error| AppendError::Corrupt(error.to_string()))?;
    if let Err(error) = header.compression() {
        return Err(AppendError::UnsupportedCodec(error.to_string()));
    }
    if header.last_offset_delta < 0 || header.record_count < 0 {
        return Err(invalid("the batch has a negative offset range or record count"));
    }
    if origin == Origin::Client {
        check_client_header(&header)?;
        incoming.check_framing().map_err(|error| invalid(error.to_string()))?;
        check_records(&header, incoming, config, now)
    } else {
        let max_timestamp = header.max_timestamp;
        Ok(ValidatedBatch { header, max_timestamp })
    }
}

fn check_client_header(header: &BatchHeader) -> Result<(), AppendError> {
    if header.base_offset != Offset::ZERO {
        return Err(invalid(format!("the base offset is {}, not 0", header.base_offset)));
    }
    if header.record_count == 0 {
        return Err(invalid("the batch has no records"));
    }
    // The sum is taken in `i64`, because the largest delta plus one overflows an `i32`.
    if i64::from(header.last_offset_delta) + 1 != i64::from(header.record_count) {
        return Err(invalid(format!(
            "the last offset delta is {}, but there are {} records",
            header.last_offset_delta, header.record_count
        )));
    }
    if header.is_control() {
        return Err(invalid("clients may not write control records"));
    }
    if header.has_producer() && header.base_sequence.0 < 0 {
        return Err(invalid(format!(
            "producer {} sent sequence {}",
            header.producer_id, header.base_sequence
        )));
    }
    if header.timestamp_kind() == TimestampKind::LogAppendTime {
        return Err(AppendError::InvalidTimestamp {
            message: "only the broker may set the timestamp type LogAppendTime".to_owned(),
            records: Vec::new(),
        });
    }
    Ok(())
}

/// Validates each record of a batch.
fn check_records(
    header: &BatchHeader,
    incoming: &IncomingBatch,
    config: &LogConfig,
    now: TimestampMs,
) -> Result<ValidatedBatch, AppendError> {
    let new_checks = || RecordChecks {
        requires_keys: config.compact,
        checks_delays: incoming.checks_delays,
        retention: RetentionTime::of(config.retention_ms, config.delete),
        now,
        earliest: match config.timestamp_kind {
            TimestampKind::CreateTime => now.0.saturating_sub(config.timestamp_before_ms_max),
            TimestampKind::LogAppendTime => i64::MIN,
        },
        latest: match config.timestamp_kind {
            TimestampKind::CreateTime => now.0.saturating_add(config.timestamp_after_ms_max),
            TimestampKind::LogAppendTime => i64::MAX,
        },
        max_timestamp: TimestampMs::NONE,
        offset_gap: None,
        has_invalid_timestamp: false,
        errors: Vec::new(),
        error_count: 0,
    };
    let scan = |bytes_max| {
        let mut checks = new_checks();
        scan_records(incoming.bytes(), bytes_max, |record| checks.check_record(header, record))
            .map(|()| checks)
    };
    let checks = scan_without_blocking_worker(header, scan).map_err(|error| match error {
        BatchError::Codec(_) => AppendError::UnsupportedCodec(error.to_string()),
        error => invalid(error.to_string()),
    })?;
    if let Some((index, delta)) = checks.offset_gap {
        return Err(invalid(format!("record {index} has offset delta {delta}")));
    }
    if checks.error_count == 0 {
        return Ok(ValidatedBatch { header: header.clone(), max_timestamp: checks.max_timestamp });
    }
    let count = checks.error_count;
    let records = checks.errors;
    Err(match checks.has_invalid_timestamp {
        true => AppendError::InvalidTimestamp {
            message: format!(
                "{count} records of the batch have errors, invalid timestamps among them"
            ),
            records,
        },
        false => AppendError::InvalidRecord {
            message: format!("{count} records of the batch have errors"),
            records,
        },
    })
}

/// Runs `scan`, which takes a limit for the decompressed bytes, so that an async worker's other
/// tasks do not wait for long. Moving those tasks to another thread costs more than scanning most
/// small batches, so a small batch is first scanned directly, with a low limit.
fn scan_without_blocking_worker<T>(
    header: &BatchHeader,
    scan: impl Fn(usize) -> Result<T, BatchError>,
) -> Result<T, BatchError> {
    let is_slow = IncomingBatch::is_slow_to_decompress(header);
    let bytes = header.total_bytes();
    if is_slow && bytes <= QUICK_VALIDATION_BYTES_MAX {
        match scan(QUICK_OUTPUT_BYTES_MAX.min(QUICK_RATIO_MAX * bytes)) {
            Err(BatchError::TooLarge(_)) => {}
            scanned => return scanned,
        }
    }
    spawn::in_place_if(is_slow, || scan(purlin_base::limits::DECOMPRESSED_BYTES_MAX))
}

/// The rules for the records of one batch, and the violations that were found so far.
struct RecordChecks {
    /// Whether each record needs a key.
    requires_keys: bool,
    /// Whether each record's due time, from its `purlin-deliver-at` header, is checked.
    checks_delays: bool,
    /// The topic's retention time, if it deletes records by age. A due time must lie within it.
    retention: Option<RetentionTime>,
    now: TimestampMs,
    /// The earliest timestamp that a record may have. `latest` is the upper bound.
    earliest: i64,
    latest: i64,
    max_timestamp: TimestampMs,
    /// The index and offset delta of the first record whose delta is not its index.
    offset_gap: Option<(usize, i32)>,
    has_invalid_timestamp: bool,
    /// The first `RECORD_ERRORS_MAX` refused records. `error_count` counts all of them.
    errors: Vec<RecordError>,
    error_count: usize,
}

impl RecordChecks {
    fn check_record(&mut self, header: &BatchHeader, record: RecordMeta) {
        if self.offset_gap.is_none() && usize::try_from(record.offset_delta) != Ok(record.index) {
            self.offset_gap = Some((record.index, record.offset_delta));
        }
        let timestamp = header.record_timestamp(record.timestamp_delta);
        self.max_timestamp = self.max_timestamp.max(timestamp);
        let in_range = (self.earliest..=self.latest).contains(&timestamp.0);
        if record.has_overlong_number {
            self.refuse(record.index, "a varint of the record has more than five bytes".to_owned());
        } else if self.requires_keys && !record.has_key() {
            self.refuse(record.index, "a record of a compacted topic needs a key".to_owned());
        } else if timestamp != TimestampMs::NONE && !in_range {
            self.has_invalid_timestamp = true;
            self.refuse(record.index, self.describe_bad_time(timestamp));
        } else if let Some(cause) = self.delay_error(record.due) {
            self.refuse(record.index, cause);
        }
    }

    /// Explains why a record with this due time would be delivered too early or never. Returns
    /// `None` if the due time is acceptable.
    fn delay_error(&self, due: Due) -> Option<String> {
        match due {
            Due::At(time) if self.checks_delays => {
                let delay_ms = time.0.saturating_sub(self.now.0);
                let RetentionTime { ms } =
                    self.retention.filter(|retention| retention.ends_within(delay_ms))?;
                Some(format!(
                    "{DELIVER_AT} is {delay_ms} ms ahead, so the record would be deleted before it \
                     is due; raise the topic's retention.ms, which is {ms}"
                ))
            }
            Due::Malformed if self.checks_delays => Some(format!(
                "{DELIVER_AT} is no time; write epoch milliseconds, or RFC 3339 with a zone"
            )),
            _ => None,
        }
    }

    /// Describes a timestamp that is out of range. It names only the limit that is exceeded,
    /// because the other is usually infinite.
    #[cold]
    fn describe_bad_time(&self, timestamp: TimestampMs) -> String {
        let (side, limit) = match timestamp.0 > self.latest {
            true => ("after", self.latest),
            false => ("before", self.earliest),
        };
        format!(
            "timestamp {timestamp} is {} ms {side} the broker's time, and message.timestamp.{side}.max.ms is {}",
            timestamp.0.abs_diff(self.now.0),
            limit.abs_diff(self.now.0)
        )
    }

    fn refuse(&mut self, index: usize, message: String) {
        self.error_count += 1;
        if self.errors.len() < RECORD_ERRORS_MAX {
            let index = i32::try_from(index).unwrap_or(i32::MAX);
            self.errors.push(RecordError { index, message });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_base::env::disk::Disk as _;
    use purlin_base::env::disk_memory::MemoryDisk;
    use purlin_base::protocol::records::codec::compress;
    use purlin_base::protocol::records::{BatchBuilder, Header};
    use std::cell::Cell;
    use std::panic::{AssertUnwindSafe, catch_unwind};

    #[test]
    fn a_producers_delay_is_refused_if_it_is_no_time_or_outlasts_the_retention() {
        let now = TimestampMs(1_800_000_000_000);
        let week = LogConfig::default();
        let for_ever = LogConfig { retention_ms: -1, ..week.clone() };
        let ahead = |ms: i64| Some((now.0 + ms).to_string());
        let word = |text: &str| Some(text.to_owned());
        for (name, values, config, refusal) in [
            (DELIVER_AT, vec![ahead(week.retention_ms - 1)], &week, None),
            (DELIVER_AT, vec![ahead(week.retention_ms)], &week, Some("retention.ms")),
            (DELIVER_AT, vec![ahead(week.retention_ms)], &for_ever, None),
            (DELIVER_AT, vec![word("0")], &week, None),
            (DELIVER_AT, vec![word("2027-01-15")], &for_ever, Some("is no time")),
            (DELIVER_AT, vec![Some("9".repeat(500))], &for_ever, Some("is no time")),
            (DELIVER_AT, vec![word("soon"), None], &week, None),
            ("purlin-deliver-to", vec![word("soon")], &week, None),
        ] {
            let header = |value: &Option<String>| Header {
                key: name.into(),
                value: value.clone().map(Bytes::from),
            };
            for codec in [Compression::None, Compression::Lz4] {
                let mut builder = BatchBuilder::new(codec);
                builder.append(now, None, None, &Vec::from_iter(values.iter().map(header)));
                builder.append(now, None, Some(b"next"), &[]);
                let letter = IncomingBatch::from(builder.build());
                assert!(check(&letter, config, Origin::Client, now).is_ok());
                match (check(&letter.with_checked_delays(), config, Origin::Client, now), refusal) {
                    (Ok(_), None) => {}
                    (Err(AppendError::InvalidRecord { records, .. }), Some(words)) => {
                        assert!(records.len() == 1 && records[0].message.contains(words));
                    }
                    (outcome, _) => panic!("{name} {values:?}: {outcome:?}"),
                }
            }
        }
    }

    #[test]
    fn a_producers_varint_may_be_padded_only_as_far_as_java_reads() {
        let now = TimestampMs(1_800_000_000_000);
        for codec in [Compression::None, Compression::Lz4] {
            for (length_bytes, is_valid) in [(2, true), (5, true), (6, false)] {
                // The length 6, and then a record without a key, a value or headers.
                let mut record = vec![0x8c];
                record.resize(length_bytes - 1, 0x80);
                record.extend([0, 0, 0, 0, 1, 1, 0]);
                let mut builder = BatchBuilder::new(codec);
                builder.append(now, None, None, &[]);
                let mut batch = builder.build()[..BatchHeader::SIZE].to_vec();
                batch.extend(compress(codec, &record));
                let length = (batch.len() - BatchHeader::LENGTH_PREFIX) as u32;
                batch[8..12].copy_from_slice(&length.to_be_bytes());
                let checksum = crc32c::crc32c(&batch[21..]);
                batch[17..21].copy_from_slice(&checksum.to_be_bytes());
                assert_eq!(scan_records(&batch, 100, drop), Ok(()), "a stored one is read");
                let incoming = IncomingBatch::from(Bytes::from(batch));
                let checked = check(&incoming, &LogConfig::default(), Origin::Client, now);
                assert_eq!(checked.is_ok(), is_valid, "{codec:?}, {length_bytes}: {checked:?}");
            }
        }
    }

    #[test]
    fn only_a_batch_that_expands_greatly_hands_its_worker_over() {
        // The disk in memory panics if a worker uses it without a handover.
        let is_worker =
            || catch_unwind(AssertUnwindSafe(|| MemoryDisk::new().exists("/".as_ref())));
        for codec in [Compression::Gzip, Compression::Zstd] {
            for (value_bytes, is_quick) in [(1_000, true), (4 << 20, false)] {
                let mut builder = BatchBuilder::new(codec);
                builder.append(TimestampMs(1), None, Some(&vec![0; value_bytes]), &[]);
                let batch = builder.build();
                let records = Cell::new(0);
                let scan = |bytes_max| {
                    scan_records(&batch, bytes_max, |_| records.set(records.get() + 1))?;
                    Ok(is_worker().is_err())
                };
                let header = BatchHeader::parse(&batch).expect("a header");
                let found = spawn::as_worker(true, || scan_without_blocking_worker(&header, scan));
                assert_eq!((found, records.get()), (Ok(is_quick), 1), "{codec:?}");
            }
        }
    }
}

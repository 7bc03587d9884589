//! Reading the input of `produce`, on a thread of its own.
//!
//! The input is split into frames, each with the raw bytes of one record, such as a line. The
//! records built from them are handed over in chunks. Regular files are read in two passes: the
//! first checks the records, and the second sends them.

mod lines;
mod rows;

use super::check::RecordLimits;
use super::expiry::Expiry;
use crate::framing::{Frame, Frames, Framing};
use bytes::Bytes;
use lines::Lines;
use purlin_base::protocol::records::Header;
use purlin_client_core::ProducerRecord;
use purlin_records::json_record;
use purlin_records::typed::Encoders;
use purlin_records::typed::csv::Reader;
use purlin_schema::WorkBudget;
use purlin_terminal::failure::{Failure, warn};
use std::fmt;
use std::fs::File;
use std::io::{self, Read, Seek as _, SeekFrom};
use std::os::fd::AsFd as _;
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::{mpsc, oneshot};

/// The most records in one chunk that the reader passes to the producer.
const CHUNK_RECORDS_MAX: usize = 1024;
/// The size in bytes at which a chunk of records is handed over, even if it has fewer records.
const CHUNK_BYTES_MAX: usize = 256 * 1024;

/// The settings by which input frames become records.
#[derive(Debug)]
pub(super) struct RecordSettings {
    pub(super) topic: Arc<str>,
    /// Whether each line is a JSON object that describes a whole record (`-i jsonl`).
    pub(super) json: bool,
    /// How to read the input as CSV, if it is CSV.
    pub(super) csv: Option<purlin_records::typed::csv::Options>,
    /// How the input is split into frames.
    pub(super) framing: Framing,
    pub(super) key_delimiter: Option<Vec<u8>>,
    /// The key of the records that have none in the input.
    pub(super) key: Option<Bytes>,
    pub(super) headers: Vec<Header>,
    /// Whether empty keys and values become null.
    pub(super) null_empty: bool,
    pub(super) partition: Option<i32>,
    /// Whether a partition that a JSON line names is ignored.
    pub(super) ignore_partition: bool,
    pub(super) timestamp_ms: Option<i64>,
    /// The check that refuses records whose timestamps are too old for the topic, if it is on.
    pub(super) expiry: Option<Expiry>,
    /// The flags that schedule the records' delivery, which become headers.
    pub(super) schedule: super::schedule::Schedule,
    /// The encoders for keys and values, each of which uses a schema or a number format.
    pub(super) encoders: Encoders,
    /// How many records to skip at the start, because an earlier run has sent them.
    pub(super) skipped: u64,
}

/// Where a record came from, for errors.
#[derive(Debug, Clone)]
pub(super) struct InputPosition {
    input: Arc<str>,
    /// What `number` counts: "line" or "record".
    unit: &'static str,
    number: u64,
}

impl InputPosition {
    /// Puts this position before the cause of a failure.
    pub(super) fn locate(&self, mut failure: Failure) -> Failure {
        if let Failure::Failed { cause, .. } = &mut failure {
            *cause = format!("{self}: {cause}");
        }
        failure
    }
}

impl fmt::Display for InputPosition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}, {} {}", self.input, self.unit, self.number)
    }
}

/// Records that are handed over together, and their size in the input.
#[derive(Debug, Default)]
pub(super) struct Chunk {
    pub(super) records: Vec<(InputPosition, ProducerRecord)>,
    pub(super) bytes: u64,
}

impl Chunk {
    fn is_full(&self) -> bool {
        self.records.len() >= CHUNK_RECORDS_MAX || self.bytes >= CHUNK_BYTES_MAX as u64
    }
}

/// An open input.
pub(super) struct Input {
    name: Arc<str>,
    file: File,
    /// The position at which reading a regular file starts. It is `None` for other inputs, which
    /// can be read only once.
    start: Option<u64>,
}

impl Input {
    fn new(name: &str, mut file: File) -> Self {
        let is_regular = file.metadata().is_ok_and(|metadata| metadata.is_file());
        let start = file.stream_position().ok().filter(|_| is_regular);
        Self { name: Arc::from(name), file, start }
    }

    pub(super) fn is_regular(&self) -> bool {
        self.start.is_some()
    }

    fn reader(&mut self) -> &mut dyn Read {
        &mut self.file
    }
}

/// Opens the files, or stdin when there are none. `-` is stdin too.
pub(super) fn open(files: &[PathBuf]) -> Result<Vec<Input>, Failure> {
    let stdin = || Ok(Input::new("stdin", io::stdin().as_fd().try_clone_to_owned()?.into()));
    if files.is_empty() {
        return Ok(vec![stdin()?]);
    }
    let open = |path: &PathBuf| {
        if path.as_os_str() == "-" {
            return stdin();
        }
        let display_path = path.display().to_string();
        let unreadable = |error| Failure::new(format!("{display_path}: {error}"), "check the path");
        let file = File::open(path).map_err(unreadable)?;
        if file.metadata().is_ok_and(|metadata| metadata.is_dir()) {
            return Err(unreadable(io::ErrorKind::IsADirectory.into()));
        }
        Ok(Input::new(&display_path, file))
    };
    files.iter().map(open).collect()
}

/// Why reading ended early. `None` means that the receiver takes no more records.
pub(super) type StopReason = Option<Failure>;

/// Reads all inputs to their end, or until the channel closes. Signals `plain_json` if the first
/// value starts like a JSON object and no encoder is set for values.
pub(super) fn read_all(
    mut inputs: Vec<Input>,
    settings: &RecordSettings,
    sender: &mpsc::Sender<Result<Chunk, Failure>>,
    plain_json: oneshot::Sender<()>,
) {
    if let Some(warning) = settings.timestamp_ms.and_then(lines::timestamp_warning) {
        warn(&warning);
    }
    let mut plain_json = (!settings.encoders.has_value()).then_some(plain_json);
    let mut deliver = |chunk: Chunk| {
        let is_json =
            |(_, record): &(_, ProducerRecord)| purlin_records::typed::plain_json::is_in(record);
        if let Some(signal) =
            plain_json.take().filter(|_| chunk.records.first().is_some_and(is_json))
        {
            let _ = signal.send(());
        }
        sender.blocking_send(Ok(chunk)).is_ok()
    };
    let mut pass = Pass::new(settings, None, &mut deliver);
    let read = inputs.iter_mut().try_for_each(|input| pass.read(input));
    if let Err(Some(failure)) = read.and_then(|()| pass.finish()) {
        // If the channel is closed, the command has already stopped reading it.
        let _ = sender.blocking_send(Err(failure));
    }
}

/// Runs the checking pass: reads the regular files, gives their records to `deliver` without
/// encoding them, and rewinds the files. Returns the number of records.
pub(super) fn check_all(
    inputs: &mut [Input],
    settings: &RecordSettings,
    record_limits: &RecordLimits,
    deliver: &mut dyn FnMut(Chunk) -> bool,
) -> Result<u64, StopReason> {
    let mut pass = Pass::new(settings, Some(record_limits), deliver);
    for input in inputs {
        let Some(start) = input.start else { continue };
        pass.read(input)?;
        input.file.seek(SeekFrom::Start(start)).map_err(|error| Some(error.into()))?;
    }
    Ok(pass.records)
}

/// One reading of the inputs: to check them, or to send them.
struct Pass<'a> {
    settings: &'a RecordSettings,
    /// The limits to check. It is `None` in the pass that sends.
    record_limits: Option<&'a RecordLimits>,
    /// How many records have been read so far, including the skipped ones.
    records: u64,
    chunk: Chunk,
    /// Takes a chunk, and returns whether reading should continue.
    deliver: &'a mut dyn FnMut(Chunk) -> bool,
}

impl<'a> Pass<'a> {
    fn new(
        settings: &'a RecordSettings,
        record_limits: Option<&'a RecordLimits>,
        deliver: &'a mut dyn FnMut(Chunk) -> bool,
    ) -> Self {
        Self { settings, record_limits, records: 0, chunk: Chunk::default(), deliver }
    }

    fn read(&mut self, input: &mut Input) -> Result<(), StopReason> {
        let settings = self.settings;
        // The sending pass gives no warnings for a regular file, because the checking pass has
        // already printed them.
        let lines = Lines::new(
            settings,
            input.name.clone(),
            self.record_limits.is_none() && input.is_regular(),
        );
        let Some(options) = settings.csv.clone() else { return self.read_frames(input, lines) };
        let reader = match self.record_limits {
            Some(record_limits) if !settings.encoders.has_any() && settings.headers.is_empty() => {
                Reader::for_checking_only(options, record_limits.safe_record_bytes())
            }
            _ => Reader::new(options),
        };
        rows::read(input, reader, lines, self)
    }

    fn read_frames(&mut self, input: &mut Input, mut lines: Lines<'_>) -> Result<(), StopReason> {
        let settings = self.settings;
        let name = input.name.clone();
        let mut frames = Frames::new(input.reader(), settings.framing.clone());
        // With a schema, blank lines are skipped, so positions count lines and not records.
        let counts_lines = settings.encoders.has_value() && lines::is_lines(&settings.framing);
        let unit = if counts_lines { "line" } else { "record" };
        for number in 1.. {
            let mut next = frames.next_buffered();
            if matches!(next, Ok(None)) {
                // The next read may block, so the records read so far are sent first.
                self.deliver_chunk()?;
                next = frames.next_frame();
            }
            match next {
                Ok(Some(frame)) => self.add(
                    &mut lines,
                    InputPosition { input: name.clone(), unit, number },
                    frame,
                )?,
                Ok(None) => break,
                Err(error) => return self.deliver_and_fail(format!("{name}: {error}")),
            }
        }
        lines.finish();
        Ok(())
    }

    /// In the checking pass, counts a CSV row that is known to be within the size limits, without
    /// building its record. Returns false if the row lacks a key that the topic needs, so that it
    /// must be checked in full.
    fn count_unbuilt_row(&mut self, has_key: bool) -> bool {
        let is_accepted = has_key || !self.record_limits.is_some_and(RecordLimits::needs_key);
        self.records += u64::from(is_accepted);
        is_accepted
    }

    /// Builds the record of `frame` and adds it to the chunk, which is delivered once it is full.
    fn add(
        &mut self,
        lines: &mut Lines<'_>,
        origin: InputPosition,
        frame: Frame,
    ) -> Result<(), StopReason> {
        let bytes =
            frame.key.as_ref().map_or(0, Bytes::len) + frame.value.as_ref().map_or(0, Bytes::len);
        let record = match self.record(lines, origin.number, frame) {
            Ok(Some(record)) => record,
            Ok(None) => return Ok(()),
            Err(cause) => return self.deliver_and_fail(format!("{origin}: {cause}")),
        };
        if let Err(failure) = self.settings.check_expiry(record.timestamp_ms) {
            return self.deliver_chunk().and(Err(Some(origin.locate(failure))));
        }
        // A CSV row counts with the size of its record's value, not of its frame.
        let row_bytes =
            record.value.as_ref().filter(|_| self.settings.csv.is_some()).map(Bytes::len);
        self.chunk.bytes += row_bytes.unwrap_or(bytes) as u64;
        self.chunk.records.push((origin, record));
        if self.chunk.is_full() { self.deliver_chunk() } else { Ok(()) }
    }

    /// Builds the record of frame `number`. Returns `None` for a blank line of JSON input, and for
    /// a record that `--skip` leaves out.
    fn record(
        &mut self,
        lines: &mut Lines<'_>,
        number: u64,
        mut frame: Frame,
    ) -> Result<Option<ProducerRecord>, String> {
        let settings = self.settings;
        if settings.csv.is_none() && lines::is_lines(&settings.framing) {
            frame.value = Some(lines.clean(number, frame.value.unwrap_or_default())?);
        }
        let length = frame.value.as_ref().map_or(0, Bytes::len);
        let Some(mut record) = settings.record(frame)? else { return Ok(None) };
        self.records += 1;
        if self.records <= settings.skipped {
            return Ok(None);
        }
        let unsplit = record.key.is_none() && record.value.as_ref().map_or(0, Bytes::len) == length;
        if unsplit && settings.key_delimiter.is_some() {
            lines.lacks_key(number, length == 0);
        }
        lines.check_timestamp(number, &record);
        lines.check_quotes(number, &record);
        if self.record_limits.is_none()
            && let Some(warning) = settings.encoders.apply(
                &mut record,
                settings.csv.as_ref(),
                &WorkBudget::unlimited(),
            )?
        {
            lines.warn_of_field(number, &warning);
        }
        Ok(Some(record))
    }

    /// Delivers the records read so far, and then fails with `cause`.
    fn deliver_and_fail(&mut self, cause: String) -> Result<(), StopReason> {
        self.deliver_chunk().and(Err(Some(Failure::plain(cause))))
    }

    /// Delivers the current chunk, if it has records. Fails if the receiver takes no more.
    fn deliver_chunk(&mut self) -> Result<(), StopReason> {
        let continues =
            self.chunk.records.is_empty() || (self.deliver)(std::mem::take(&mut self.chunk));
        if continues { Ok(()) } else { Err(None) }
    }

    /// Fails if the input had fewer records than `--skip` leaves out.
    fn finish(&self) -> Result<(), StopReason> {
        let skipped = self.settings.skipped;
        let total = self.records;
        if total >= skipped {
            return Ok(());
        }
        Err(Some(Failure::plain(format!(
            "--skip {skipped} is more than the {total} records of the input"
        ))))
    }
}

impl RecordSettings {
    pub(super) fn check_expiry(&self, timestamp_ms: Option<i64>) -> Result<(), Failure> {
        let known = self.expiry.zip(timestamp_ms);
        known.map_or(Ok(()), |(expiry, timestamp_ms)| expiry.check(&self.topic, timestamp_ms))
    }

    /// Builds the record of a frame. Returns `None` for a blank line of JSON input.
    fn record(&self, frame: Frame) -> Result<Option<ProducerRecord>, String> {
        if self.json {
            return self.record_from_json_line(frame);
        }
        let mut key = frame.key;
        let mut value = frame.value;
        let is_blank = |value: &Bytes| value.trim_ascii().is_empty();
        if self.encoders.has_value() && key.is_none() && value.as_ref().is_some_and(is_blank) {
            if !self.null_empty {
                return Ok(None);
            }
            value = None;
        }
        if let (Some(delimiter), Some(bytes)) = (&self.key_delimiter, &value)
            && let Some(at) = position(bytes, delimiter, self.encoders.key_length(bytes))
        {
            key = Some(bytes.slice(..at));
            value = Some(bytes.slice(at + delimiter.len()..));
        }
        if self.null_empty {
            key = key.filter(|key| !key.is_empty());
            value = value.filter(|value| !value.is_empty());
        }
        Ok(Some(ProducerRecord {
            topic: self.topic.clone(),
            partition: self.partition,
            timestamp_ms: self.timestamp_ms,
            key: key.or_else(|| self.key.clone()),
            value,
            headers: self.schedule.apply(self.headers.clone()),
        }))
    }

    fn record_from_json_line(&self, frame: Frame) -> Result<Option<ProducerRecord>, String> {
        let line = frame.value.unwrap_or_default();
        if line.trim_ascii().is_empty() {
            return Ok(None);
        }
        let read = json_record::read(&line, self.encoders.typed())?;
        let json_partition = read.partition.filter(|_| !self.ignore_partition);
        let empty = |bytes: &Bytes| self.null_empty && bytes.is_empty();
        let mut headers = read.headers;
        headers.extend_from_slice(&self.headers);
        Ok(Some(ProducerRecord {
            topic: self.topic.clone(),
            partition: self.partition.or(json_partition),
            timestamp_ms: self.timestamp_ms.or(read.timestamp_ms),
            key: read.key.filter(|key| !empty(key)).or_else(|| self.key.clone()),
            value: read.value.filter(|value| !empty(value)),
            headers: self.schedule.apply(headers),
        }))
    }
}

/// The index of the first `delimiter` in `bytes`, at or after `from`.
fn position(bytes: &[u8], delimiter: &[u8], from: usize) -> Option<usize> {
    let relative =
        bytes.get(from..)?.windows(delimiter.len()).position(|window| window == delimiter);
    relative.map(|at| from + at)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn settings() -> RecordSettings {
        RecordSettings {
            schedule: Default::default(),
            topic: Arc::from("t"),
            json: false,
            csv: None,
            framing: Framing::Delimiter(vec![b'\n']),
            key_delimiter: Some(b"::".to_vec()),
            key: None,
            headers: Vec::new(),
            null_empty: true,
            partition: None,
            ignore_partition: false,
            timestamp_ms: None,
            expiry: None,
            encoders: Encoders::default(),
            skipped: 0,
        }
    }

    fn record(settings: &RecordSettings, value: &'static str) -> ProducerRecord {
        let frame = Frame { key: None, value: Some(Bytes::from(value)) };
        settings.record(frame).expect("valid").expect("a record")
    }

    #[test]
    fn keys_end_at_the_first_delimiter_and_empty_values_are_tombstones() {
        let settings = settings();
        let keyed = record(&settings, "k::v::w");
        assert_eq!(keyed.key.as_deref(), Some(&b"k"[..]));
        assert_eq!(keyed.value.as_deref(), Some(&b"v::w"[..]));
        let tombstone = record(&settings, "k::");
        assert_eq!((tombstone.key.as_deref(), tombstone.value), (Some(&b"k"[..]), None));
        let plain = record(&settings, "no delimiter");
        assert_eq!((plain.key, plain.value.as_deref()), (None, Some(&b"no delimiter"[..])));
    }

    #[test]
    fn json_lines_keep_their_partition_unless_told_otherwise() {
        let mut settings = RecordSettings { json: true, key_delimiter: None, ..settings() };
        let line = r#"{"partition":4,"timestamp":5,"key":"k","value":"v"}"#;
        assert_eq!(record(&settings, line).partition, Some(4));
        settings.ignore_partition = true;
        let free = record(&settings, line);
        assert_eq!((free.partition, free.timestamp_ms), (None, Some(5)));
        let blank = Frame { key: None, value: Some(Bytes::from("  ")) };
        assert_eq!(settings.record(blank), Ok(None));
    }
}

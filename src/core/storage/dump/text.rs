//! Dumps the text files of a data directory for inspection: Kafka's checkpoint files and property
//! files. Each line becomes an `Entry`, and a malformed line becomes a problem entry.

use super::{Entry, problem};
use crate::error::Error;
use crate::file::access::read_start;
use crate::limits;
use purlin_base::env::disk::DiskFile;
use purlin_base::types::{LeaderEpoch, Offset};
use std::path::Path;

/// The file's lines with their numbers, or what is wrong with it.
fn lines(file: &dyn DiskFile, path: &Path) -> Result<Result<Vec<(u64, String)>, Entry>, Error> {
    let length = file.len().map_err(Error::io(path))?;
    if length > limits::DUMP_SMALL_FILE_BYTES_MAX {
        return Ok(Err(problem(0, format!("{length} bytes are too many for such a file"))));
    }
    let bytes = read_start(file, length).map_err(Error::io(path))?;
    let text = String::from_utf8_lossy(&bytes).into_owned();
    Ok(Ok((1..).zip(text.lines().map(str::to_owned)).collect()))
}

/// Parses a checkpoint file. Its first line is the version, its second is the number of rows, and
/// each further line is a row, which `row` parses.
fn rows(
    file: &dyn DiskFile,
    path: &Path,
    row: impl Fn(&str) -> Option<Entry>,
) -> Result<Vec<Entry>, Error> {
    let lines = match lines(file, path)? {
        Ok(lines) => lines,
        Err(entry) => return Ok(vec![entry]),
    };
    // An empty file was created but not yet written.
    if lines.is_empty() {
        return Ok(Vec::new());
    }
    let mut entries = Vec::new();
    let mut count = None;
    for (number, line) in lines {
        match number {
            1 if line != "0" => entries.push(problem(1, format!("version '{line}' is not 0"))),
            1 => {}
            2 => count = line.parse::<usize>().ok(),
            _ => {
                let unreadable = || problem(number, format!("'{line}' cannot be read"));
                entries.push(row(&line).unwrap_or_else(unreadable));
            }
        }
    }
    let rows = entries.iter().filter(|entry| !matches!(entry, Entry::Problem { .. })).count();
    match count {
        None => entries.insert(0, problem(2, "the number of rows is missing")),
        Some(count) if count != rows => {
            entries.push(problem(2, format!("{count} rows are announced, {rows} are there")));
        }
        Some(_) => {}
    }
    Ok(entries)
}

/// Dumps `leader-epoch-checkpoint`, whose rows hold a leader epoch and its start offset.
pub(super) fn epochs(file: &dyn DiskFile, path: &Path) -> Result<Vec<Entry>, Error> {
    rows(file, path, |line| {
        let (epoch, start) = line.split_once(' ')?;
        let leader_epoch = LeaderEpoch(epoch.parse().ok()?);
        Some(Entry::Epoch { leader_epoch, start_offset: Offset(start.parse().ok()?) })
    })
}

/// Dumps an offset checkpoint, whose rows hold a topic, a partition and an offset.
pub(super) fn offsets(file: &dyn DiskFile, path: &Path) -> Result<Vec<Entry>, Error> {
    rows(file, path, |line| {
        let mut fields = line.rsplitn(3, ' ');
        let offset = Offset(fields.next()?.parse().ok()?);
        let partition = fields.next()?.parse().ok()?;
        let topic = fields.next()?.to_owned();
        Some(Entry::PartitionOffset { topic, partition, offset })
    })
}

/// Dumps a property file, with one entry for each key.
pub(super) fn properties(file: &dyn DiskFile, path: &Path) -> Result<Vec<Entry>, Error> {
    let lines = match lines(file, path)? {
        Ok(lines) => lines,
        Err(entry) => return Ok(vec![entry]),
    };
    let mut entries = Vec::new();
    for (number, line) in lines {
        let line = line.trim();
        if line.is_empty() || line.starts_with(['#', '!']) {
            continue;
        }
        // Keys and values are separated by '=' in `meta.properties`, and by ':' in
        // `partition.metadata`.
        entries.push(match line.split_once(['=', ':']) {
            Some((key, value)) => {
                let key = key.trim().to_owned();
                let value = value.trim().to_owned();
                Entry::Property { key, value }
            }
            None => problem(number, format!("'{line}' cannot be read")),
        });
    }
    Ok(entries)
}

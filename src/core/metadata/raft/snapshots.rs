//! Snapshots of the applied state, in files.
//!
//! The payload of a snapshot, which is also what travels to other nodes:
//!
//! ```text
//! version u8 | cluster id 16 | count u64 | count times: key length u32, key, value length u32, value
//! | checksum u32: CRC-32C of all before
//! ```
//!
//! A file holds a version byte, the length of the snapshot's metadata, that metadata, and the
//! payload, all inside a [`checked_file`]. Numbers are little-endian.
//!
//! A snapshot is durable before openraft learns of it. The newest few are kept, and the log is
//! purged only up to the oldest of them, so an older snapshot and the log can replace a corrupt
//! one.

use super::super::state::State;
use super::super::state::codec::{self, CodecError};
use super::super::state::record::{self, Loader};
use super::checked_file::{self, FileError, Magic};
use crate::limits::METADATA_SNAPSHOTS_KEPT;
use crate::messages::types::{LogId, SnapshotMeta};
use purlin_base::env::disk::Disk;
use purlin_base::env::sync::Mutex;
use purlin_base::ordered::SortDyn as _;
use purlin_base::types::ClusterId;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

/// Directory of the snapshots, inside the directory of the metadata's Raft group.
pub(super) const SNAPSHOT_DIR: &str = "snapshots";

pub(super) const MAGIC: Magic = *b"PURLSNAP";
pub(super) const SUFFIX: &str = ".snapshot";
const VERSION: u8 = 1;

/// A snapshot in memory: what it covers, and its payload.
pub(super) type LoadedSnapshot = (SnapshotMeta, Vec<u8>);

/// The snapshots of one member of the Raft group.
#[derive(Debug)]
pub(super) struct Snapshots {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// The snapshots that are known to be intact on disk, oldest first.
    kept: Mutex<Vec<SnapshotMeta>>,
    /// A copy of the newest snapshot, in case its file becomes unreadable while the member runs.
    newest_in_memory: Mutex<Option<LoadedSnapshot>>,
}

impl Snapshots {
    /// Loads the directory, and also returns the newest intact snapshot. Corrupt files are logged
    /// and renamed, so that older ones are used.
    pub(super) fn open(
        disk: Arc<dyn Disk>,
        dir: PathBuf,
    ) -> io::Result<(Self, Option<LoadedSnapshot>)> {
        checked_file::remove_leftovers(&*disk, &dir)?;
        let this = Self { disk, dir, kept: Mutex::default(), newest_in_memory: Mutex::default() };
        let mut newest = None;
        for entry in this.disk.list(&this.dir)? {
            if entry.is_dir || !entry.name.ends_with(SUFFIX) {
                continue;
            }
            match this.read_file(&entry.name) {
                Ok(Some((meta, payload))) => {
                    this.kept.lock().push(meta.clone());
                    newest = Some((meta, payload));
                }
                Ok(None) => {}
                Err(FileError::Io(error)) => return Err(error),
                Err(FileError::Version(what)) => {
                    // The file is intact and from a newer release, so falling back to an older
                    // snapshot would lose state.
                    return Err(io::Error::other(format!("{}: {what}", entry.name)));
                }
                Err(FileError::Corrupt(what)) => {
                    purlin_base::error!(file = entry.name, what, "a metadata snapshot is corrupt");
                    let corrupted = format!("{}.damaged", entry.name);
                    this.disk.rename(&this.dir.join(&entry.name), &this.dir.join(corrupted))?;
                    this.disk.sync_dir(&this.dir)?;
                }
            }
        }
        this.newest_in_memory.lock().clone_from(&newest);
        Ok((this, newest))
    }

    /// Writes a snapshot, durably, and drops those that are older than the newest few.
    pub(super) fn save(&self, meta: &SnapshotMeta, payload: &[u8]) -> io::Result<()> {
        let meta_bytes = codec::encode(VERSION, meta);
        let length = u32::try_from(meta_bytes.len()).map_err(io::Error::other)?;
        let bytes = [&[VERSION][..], &length.to_le_bytes(), &meta_bytes, payload].concat();
        checked_file::replace(&*self.disk, &self.dir, &file_name(meta), MAGIC, &bytes)?;
        let mut kept = self.kept.lock();
        kept.retain(|other| file_name(other) != file_name(meta));
        kept.push(meta.clone());
        kept.sort_dyn_by_key(file_name);
        if kept.last() == Some(meta) {
            *self.newest_in_memory.lock() = Some((meta.clone(), payload.to_vec()));
        }
        let surplus = kept.len().saturating_sub(METADATA_SNAPSHOTS_KEPT);
        let oldest: Vec<SnapshotMeta> = kept.drain(..surplus).collect();
        drop(kept);
        for old in oldest {
            match self.disk.remove_file(&self.dir.join(file_name(&old))) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        Ok(())
    }

    /// The newest snapshot. A file that went bad is written again.
    pub(super) fn newest(&self) -> Result<Option<LoadedSnapshot>, FileError> {
        let Some((meta, payload)) = self.newest_in_memory.lock().clone() else { return Ok(None) };
        match self.read_file(&file_name(&meta)) {
            Ok(Some(_)) => {}
            Err(error @ FileError::Version(_)) => return Err(error),
            _ => {
                let rewritten = self.save(&meta, &payload);
                purlin_base::error!(?rewritten, "the newest metadata snapshot was unreadable");
            }
        }
        Ok(Some((meta, payload)))
    }

    /// The last entry that a durable snapshot covers.
    pub(super) fn newest_log_id(&self) -> Option<LogId> {
        self.kept.lock().last()?.last_log_id
    }

    /// The metadata of the newest snapshot.
    pub(super) fn newest_meta(&self) -> Option<SnapshotMeta> {
        self.kept.lock().last().cloned()
    }

    /// The last entry of the oldest snapshot, up to which the log may be purged.
    pub(super) fn oldest_log_id(&self) -> Option<LogId> {
        self.kept.lock().first()?.last_log_id
    }

    fn read_file(&self, name: &str) -> Result<Option<LoadedSnapshot>, FileError> {
        read_checking_name(&*self.disk, &self.dir, name)
    }
}

/// Reads a snapshot's file, and checks that its name matches its content, because snapshots are
/// ordered by name.
pub(super) fn read_checking_name(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
) -> Result<Option<LoadedSnapshot>, FileError> {
    match read_at(disk, dir, name)? {
        Some((meta, _)) if file_name(&meta) != name => {
            Err(FileError::Corrupt(format!("it holds snapshot {}", meta.snapshot_id)))
        }
        loaded => Ok(loaded),
    }
}

/// Reads the metadata and payload from a snapshot's file, without checking the file's name.
pub(super) fn read_at(
    disk: &dyn Disk,
    dir: &Path,
    name: &str,
) -> Result<Option<LoadedSnapshot>, FileError> {
    let Some(mut bytes) = checked_file::read(disk, dir, name, MAGIC)? else {
        return Ok(None);
    };
    let corrupted = |what: &str| FileError::Corrupt(what.to_owned());
    match bytes.first() {
        Some(&VERSION) => {}
        Some(found) => {
            return Err(CodecError::Version { found: *found, known: VERSION }.into());
        }
        None => return Err(corrupted("it is empty")),
    }
    let length = bytes.get(1..5).and_then(|field| field.try_into().ok());
    let length = u32::from_le_bytes(length.ok_or_else(|| corrupted("it is truncated"))?);
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    if bytes.len() - 5 < length {
        return Err(corrupted("it is truncated"));
    }
    let payload = bytes.split_off(5 + length);
    Ok(Some((codec::decode(VERSION, &bytes[5..])?, payload)))
}

/// The file name of a snapshot. Names sort by index, then by term.
fn file_name(meta: &SnapshotMeta) -> String {
    let (index, term) = meta
        .last_log_id
        .map_or((0, 0), |log_id| (log_id.index.saturating_add(1), log_id.leader_id.term));
    format!("{index:020}-{term:010}{SUFFIX}")
}

/// Encodes a state as a snapshot's payload.
pub(super) fn encode(cluster_id: ClusterId, state: &State) -> Vec<u8> {
    let mut bytes = vec![VERSION];
    bytes.extend_from_slice(&cluster_id.0);
    let count_at = bytes.len();
    bytes.extend_from_slice(&[0; 8]);
    let mut count = 0u64;
    record::visit(state, |key, value| {
        count += 1;
        for part in [key, value] {
            let length = u32::try_from(part.len()).expect("invariant: records are small");
            bytes.extend_from_slice(&length.to_le_bytes());
            bytes.extend_from_slice(&part);
        }
    });
    bytes[count_at..count_at + 8].copy_from_slice(&count.to_le_bytes());
    let crc = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&crc.to_le_bytes());
    bytes
}

/// Decodes a snapshot's payload, which must belong to the cluster `cluster_id`.
pub(super) fn decode(cluster_id: ClusterId, bytes: &[u8]) -> Result<State, String> {
    let truncated = || "it is truncated".to_owned();
    let (body, crc) = bytes.split_last_chunk::<4>().ok_or_else(truncated)?;
    if crc32c::crc32c(body) != u32::from_le_bytes(*crc) {
        return Err("its checksum is wrong".to_owned());
    }
    let (version, rest) = body.split_first().ok_or_else(truncated)?;
    if *version != VERSION {
        return Err(format!("version {version} is not known; this program reads {VERSION}"));
    }
    let (cluster, rest) = rest.split_first_chunk::<16>().ok_or_else(truncated)?;
    if ClusterId(*cluster) != cluster_id {
        return Err(format!("it is of cluster {}, not {cluster_id}", ClusterId(*cluster)));
    }
    let (count, mut rest) = rest.split_first_chunk::<8>().ok_or_else(truncated)?;
    let mut loader = Loader::default();
    for _ in 0..u64::from_le_bytes(*count) {
        let key = take_length_prefixed(&mut rest).ok_or_else(truncated)?;
        let value = take_length_prefixed(&mut rest).ok_or_else(truncated)?;
        loader.add(key, value).map_err(|error| error.to_string())?;
    }
    if !rest.is_empty() {
        return Err(format!("{} bytes are left over", rest.len()));
    }
    loader.finish().map_err(|error| error.to_string())
}

/// Splits off the next length-prefixed part.
fn take_length_prefixed<'a>(rest: &mut &'a [u8]) -> Option<&'a [u8]> {
    let (length, remainder) = rest.split_first_chunk::<4>()?;
    let length = usize::try_from(u32::from_le_bytes(*length)).ok()?;
    let (part, remainder) = remainder.split_at_checked(length)?;
    *rest = remainder;
    Some(part)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::types::{Membership, log_id};
    use purlin_base::env::disk::RealDisk;

    const CLUSTER: ClusterId = ClusterId([7; 16]);

    fn meta(index: u64) -> SnapshotMeta {
        let last_log_id = Some(log_id(1, 1, index));
        let last_membership = Membership::default();
        SnapshotMeta { last_log_id, last_membership, snapshot_id: format!("s{index}") }
    }

    fn open(dir: &tempfile::TempDir) -> (Snapshots, Option<LoadedSnapshot>) {
        std::fs::create_dir_all(dir.path().join("snapshots")).expect("made");
        Snapshots::open(Arc::new(RealDisk), dir.path().join("snapshots")).expect("opens")
    }

    #[test]
    fn the_newest_few_are_kept_and_a_damaged_one_gives_way_to_the_one_before() {
        let dir = tempfile::tempdir().expect("a directory");
        let (snapshots, newest) = open(&dir);
        assert_eq!(newest, None);
        for index in [5, 9, 10, 100, 1000] {
            snapshots.save(&meta(index), format!("payload {index}").as_bytes()).expect("saved");
        }
        assert_eq!(snapshots.oldest_log_id(), meta(10).last_log_id);
        let newest = snapshots.newest().expect("whole");
        assert_eq!(newest, Some((meta(1000), b"payload 1000".to_vec())));

        let file = dir.path().join("snapshots").join(file_name(&meta(1000)));
        let mut bytes = std::fs::read(&file).expect("there");
        let last = bytes.len() - 1;
        bytes[last] ^= 0x40;
        std::fs::write(&file, bytes).expect("written");
        let (reopened, newest) = open(&dir);
        assert_eq!(newest, Some((meta(100), b"payload 100".to_vec())));
        assert_eq!(reopened.newest_meta(), Some(meta(100)));
        let (_, again) = open(&dir);
        assert_eq!(again.map(|(meta, _)| meta), Some(meta(100)));
    }

    #[test]
    fn payloads_of_other_clusters_or_with_flipped_bits_are_refused() {
        let state = State::default();
        let bytes = encode(CLUSTER, &state);
        assert_eq!(decode(CLUSTER, &bytes), Ok(state));
        assert!(decode(ClusterId([8; 16]), &bytes).expect_err("other").contains("of cluster"));
        for at in 0..bytes.len() {
            let mut flipped = bytes.clone();
            flipped[at] ^= 1;
            assert!(decode(CLUSTER, &flipped).is_err(), "byte {at}");
            assert!(decode(CLUSTER, &bytes[..at]).is_err(), "cut at {at}");
        }
    }

    #[test]
    fn a_snapshot_of_a_newer_version_is_neither_read_nor_set_aside() {
        let dir = tempfile::tempdir().expect("a directory");
        let path = dir.path().join("snapshots");
        let (snapshots, _) = open(&dir);
        snapshots.save(&meta(5), b"older").expect("saved");
        let newer = file_name(&meta(6));
        checked_file::replace(&RealDisk, &path, &newer, MAGIC, &[VERSION + 1, 0]).expect("saved");
        let error = Snapshots::open(Arc::new(RealDisk), path.clone()).expect_err("refused");
        assert!(error.to_string().contains("format version 2 is not known"), "{error}");
        assert!(path.join(newer).exists());
    }

    /// The format of version 1. If this fails, old data directories can no longer be read.
    #[test]
    fn golden_bytes_of_a_snapshot_file() {
        let dir = tempfile::tempdir().expect("a directory");
        let (snapshots, _) = open(&dir);
        snapshots.save(&meta(5), b"payload").expect("saved");
        let name = "00000000000000000006-0000000001.snapshot";
        let bytes = std::fs::read(dir.path().join("snapshots").join(name)).expect("there");
        assert!(bytes.starts_with(b"PURLSNAP\x17\0\0\0\0\0\0\0"), "{}", bytes.escape_ascii());
        assert_eq!(
            bytes[20..].escape_ascii().to_string(),
            r"\x01\x0b\x00\x00\x00\x01\x01\x01\x01\x05\x00\x00\x00\x02s5payload"
        );
    }

    /// The format of version 1. If this fails, old data directories can no longer be read.
    #[test]
    fn golden_bytes_of_a_payload() {
        let bytes = encode(CLUSTER, &State::default());
        let body = &bytes[..bytes.len() - 4];
        let id = r"\x07".repeat(16);
        assert_eq!(
            body.escape_ascii().to_string(),
            format!(
                r"\x01{id}\x01\x00\x00\x00\x00\x00\x00\x00\x01\x00\x00\x00i\x02\x00\x00\x00\x02\x00"
            )
        );
    }
}

//! Corrupts files in a node's data directory, as a fault of the torture test. The node may be
//! running, so files can vanish meanwhile.

use crate::random_choice::remove_random;
use purlin_base::env::rng::Seeded;
use purlin_base::limits::SEGMENT_PREALLOCATION_BYTES_MAX;
use purlin_base::ordered::SortDyn as _;
use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

/// How many files one fault corrupts.
const FILES_PER_FAULT: u64 = 3;

/// The size of the tail in which a bit is flipped: about three small batches.
const TAIL_BYTES: u64 = 250;

/// Size and alignment of a zeroed block.
const BLOCK_BYTES: u64 = 4096;

/// A node that loses its identity or settings needs an operator, so these stay intact.
const NEVER_CORRUPTED: [&str; 4] = ["lock", "meta.properties", "node.toml", "trust/ca.json"];

#[derive(Debug, Clone, Copy)]
enum Corruption {
    BitFlip,
    /// A flipped bit in the last few batches.
    TailFlip,
    ZeroedBlock,
    Truncation,
    Deletion,
}

/// Corrupts a few of the segments of the run's topics.
pub(super) fn inject(data: &Path, rng: &mut Seeded) -> io::Result<()> {
    let mut segments = segments(data)?;
    for _ in 0..FILES_PER_FAULT.min(segments.len() as u64) {
        let corruption = if rng.chance(30) { Corruption::Truncation } else { Corruption::BitFlip };
        apply(corruption, &data.join(remove_random(&mut segments, rng)), rng)?;
    }
    Ok(())
}

/// Corrupts every segment of the run's topics, or a few files of any kind. Describes the
/// corruption.
pub(super) fn inject_any(data: &Path, rng: &mut Seeded) -> io::Result<String> {
    let all_corruptions = || {
        vec![
            Corruption::BitFlip,
            Corruption::ZeroedBlock,
            Corruption::Truncation,
            Corruption::Deletion,
        ]
    };
    if rng.chance(40) {
        let corruption = if rng.chance(50) {
            Corruption::BitFlip
        } else {
            remove_random(&mut all_corruptions(), rng)
        };
        let segments = segments(data)?;
        for segment in &segments {
            apply(corruption, &data.join(segment), rng)?;
        }
        return Ok(format!("{corruption:?} in each of {} topic segments", segments.len()));
    }
    // A kind of file is drawn first, and then a file of that kind. Otherwise the single file with
    // Raft's vote would rarely be picked among the many indexes.
    let mut kinds: BTreeMap<_, Vec<PathBuf>> = BTreeMap::new();
    for file in files(data, Path::new(""))? {
        let suffix = file.extension().or(file.file_name()).map(ToOwned::to_owned);
        kinds.entry((file.starts_with("metadata"), suffix)).or_default().push(file);
    }
    let mut kinds: Vec<_> = kinds.into_values().collect();
    let mut done = Vec::new();
    for _ in 0..FILES_PER_FAULT.min(kinds.len() as u64) {
        let file = remove_random(&mut remove_random(&mut kinds, rng), rng);
        let corruption = remove_random(&mut all_corruptions(), rng);
        apply(corruption, &data.join(&file), rng)?;
        done.push(format!("{corruption:?} {}", file.display()));
    }
    Ok(done.join(", "))
}

/// Flips a bit in each file of the run's topics that has this extension.
pub(super) fn flip_each(data: &Path, extension: &str, rng: &mut Seeded) -> io::Result<String> {
    let files = topic_files(data, extension)?;
    files.iter().try_for_each(|file| apply(Corruption::BitFlip, &data.join(file), rng))?;
    Ok(format!("BitFlip in each of {} .{extension} files", files.len()))
}

/// Flips a bit in the first segment of each of the run's partitions.
pub(super) fn flip_oldest(data: &Path, rng: &mut Seeded) -> io::Result<String> {
    let mut oldest = segments(data)?;
    oldest.dedup_by(|later, earlier| later.parent() == earlier.parent());
    oldest.iter().try_for_each(|file| apply(Corruption::BitFlip, &data.join(file), rng))?;
    Ok(format!("BitFlip in the first segment of {} partitions", oldest.len()))
}

/// Flips a bit in the last batches of each of the run's partitions.
pub(super) fn flip_tails(data: &Path, rng: &mut Seeded) -> io::Result<String> {
    let mut newest = segments(data)?;
    newest.reverse();
    newest.dedup_by(|earlier, later| earlier.parent() == later.parent());
    newest.iter().try_for_each(|file| apply(Corruption::TailFlip, &data.join(file), rng))?;
    Ok(format!("BitFlip in the last batches of {} partitions", newest.len()))
}

/// Flips a bit in the first batch of the newest leader epoch of each of the run's partitions.
pub(super) fn flip_epoch_starts(data: &Path) -> io::Result<String> {
    // These are byte positions in a record batch's header. The length field counts the bytes from
    // the epoch field on.
    const LENGTH: usize = 8;
    const EPOCH: usize = 12;
    const CHECKSUM: usize = 17;
    let mut starts: BTreeMap<PathBuf, (u32, PathBuf, usize)> = BTreeMap::new();
    for segment in segments(data)? {
        let path = data.join(segment);
        let bytes = fs::read(&path)?;
        let partition = path.with_file_name("");
        let field = |at: usize| Some(u32::from_be_bytes(*bytes.get(at..)?.first_chunk::<4>()?));
        let mut at = 0;
        while let (Some(length @ 1..), Some(epoch), Some(_)) =
            (field(at + LENGTH), field(at + EPOCH), field(at + CHECKSUM))
        {
            if starts.get(&partition).is_none_or(|start| start.0 < epoch) {
                starts.insert(partition.clone(), (epoch, path.clone(), at));
            }
            at += EPOCH + length as usize;
        }
    }
    starts.values().try_for_each(|(_, path, at)| flip_at(path, *at + CHECKSUM))?;
    Ok(format!("BitFlip at the start of the newest epoch of {} partitions", starts.len()))
}

/// Flips a bit in the last written byte of each write-ahead log file.
pub(super) fn flip_wal_tails(data: &Path) -> io::Result<String> {
    let files = files(data, Path::new("wal"))?;
    for path in files.iter().map(|file| data.join(file)) {
        if let Some(last) = fs::read(&path)?.iter().rposition(|byte| *byte != 0) {
            flip_at(&path, last)?;
        }
    }
    Ok(format!("BitFlip at the end of {} write-ahead log files", files.len()))
}

fn flip_at(path: &Path, at: usize) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let mut byte = [0_u8];
    file.read_exact_at(&mut byte, at as u64)?;
    file.write_all_at(&[byte[0] ^ 1], at as u64)?;
    file.sync_all()
}

/// Picks a few files of partitions, and drops their cached pages, so that reads reach the disk.
pub(super) fn pick_and_uncache_files(data: &Path, rng: &mut Seeded) -> io::Result<Vec<PathBuf>> {
    let mut picked = Vec::new();
    for extension in ["log", "log", "log", "index", "txnindex"] {
        let mut files = topic_files(data, extension)?;
        picked.extend((!files.is_empty()).then(|| remove_random(&mut files, rng)));
    }
    for file in &picked {
        // Opening the file drops its cached pages, because the FUSE disk keeps none across an open.
        unless_vanished(File::open(data.join(file)))?;
    }
    Ok(picked)
}

fn segments(data: &Path) -> io::Result<Vec<PathBuf>> {
    topic_files(data, "log")
}

fn topic_files(data: &Path, extension: &str) -> io::Result<Vec<PathBuf>> {
    let mut paths = files(data, Path::new("logs"))?;
    paths.retain(|path| {
        path.to_string_lossy().starts_with("logs/torture-")
            && path.extension().is_some_and(|suffix| suffix == extension)
    });
    Ok(paths)
}

/// Returns `None` if a running node has removed or shortened the file.
fn unless_vanished<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if matches!(error.kind(), ErrorKind::NotFound | ErrorKind::UnexpectedEof) => {
            Ok(None)
        }
        result => result.map(Some),
    }
}

/// The non-empty files below `folder`, relative to `data`, sorted.
fn files(data: &Path, folder: &Path) -> io::Result<Vec<PathBuf>> {
    let mut paths = Vec::new();
    for entry in unless_vanished(fs::read_dir(data.join(folder)))?.into_iter().flatten() {
        let Some(entry) = unless_vanished(entry)? else { break };
        let Some(metadata) = unless_vanished(entry.metadata())? else { continue };
        let path = folder.join(entry.file_name());
        if metadata.is_dir() {
            paths.extend(files(data, &path)?);
        } else if metadata.len() > 0 && !NEVER_CORRUPTED.iter().any(|name| path == Path::new(name))
        {
            paths.push(path);
        }
    }
    paths.sort_dyn();
    Ok(paths)
}

/// The length of the file without its preallocated zeros. It is at least one.
fn used_length(file: &File) -> io::Result<u64> {
    let length = file.metadata()?.len();
    let from = length.saturating_sub(SEGMENT_PREALLOCATION_BYTES_MAX);
    let mut tail = vec![0; usize::try_from(length - from).unwrap_or(0)];
    file.read_exact_at(&mut tail, from)?;
    let last = tail.iter().rposition(|byte| *byte != 0).unwrap_or(0);
    Ok(from + last as u64 + 1)
}

fn apply(corruption: Corruption, path: &Path, rng: &mut Seeded) -> io::Result<()> {
    unless_vanished(try_apply(corruption, path, rng)).map(drop)
}

fn try_apply(corruption: Corruption, path: &Path, rng: &mut Seeded) -> io::Result<()> {
    let file = OpenOptions::new().read(true).write(true).open(path)?;
    let used_length = used_length(&file)?;
    let at = match corruption {
        Corruption::TailFlip => used_length - 1 - rng.below(used_length.min(TAIL_BYTES)),
        _ => rng.below(used_length),
    };
    match corruption {
        Corruption::BitFlip | Corruption::TailFlip => {
            let mut byte = [0];
            file.read_exact_at(&mut byte, at)?;
            byte[0] ^= 1 << rng.below(8);
            file.write_all_at(&byte, at)?;
        }
        Corruption::ZeroedBlock => {
            let start = at - at % BLOCK_BYTES;
            let length = BLOCK_BYTES.min(file.metadata()?.len().saturating_sub(start));
            file.write_all_at(&vec![0; usize::try_from(length).unwrap_or_default()], start)?;
        }
        Corruption::Truncation => file.set_len(at)?,
        Corruption::Deletion => fs::remove_file(path)?,
    }
    // The corruption is synced, so that a later power cut does not undo it.
    file.sync_all()?;
    path.parent().map_or(Ok(()), |parent| File::open(parent)?.sync_all())
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_of_file_is_hit_except_the_identity() {
        let targets = [
            "logs/torture-1-0/0.log",
            "logs/torture-1-0/0.index",
            "logs/log-start-offset-checkpoint",
            "metadata/raft/log/0.log",
            "metadata/raft/vote",
        ];
        let intact = vec![7; 5000];
        let mut hit = BTreeSet::new();
        for seed in purlin_base::testing::seed::range(0..40) {
            let data = tempfile::tempdir().unwrap();
            for name in targets.iter().chain(&NEVER_CORRUPTED) {
                let path = data.path().join(name);
                fs::create_dir_all(path.parent().unwrap()).unwrap();
                fs::write(path, &intact).unwrap();
            }
            inject_any(data.path(), &mut Seeded::new(seed)).unwrap();
            let differs =
                |name: &&str| fs::read(data.path().join(name)).unwrap_or_default() != intact;
            hit.extend(targets.into_iter().chain(NEVER_CORRUPTED).filter(differs));
        }
        assert_eq!(hit, BTreeSet::from(targets));
    }
}

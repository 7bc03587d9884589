//! The format of the Raft vote file that is updated in place, so that a vote takes one sync and
//! needs no free space.
//!
//! The file has two slots for a vote, and stores a copy of both slots in each of its two blocks.
//! Each copy has its own sector, and is framed with a magic number and a checksum. A vote
//! overwrites both copies of the older slot, and the highest valid vote counts. A torn write
//! therefore keeps the previous vote, and one corrupt block keeps the current vote.

use super::super::state::codec;
use super::checked_file::{self, FileError};
use super::vote::{VERSION, VOTE, VOTE_MAGIC};
use crate::messages::types::Vote;
use purlin_base::env::disk::{Disk, DiskFile, OpenMode};
use std::io;
use std::path::Path;
use std::sync::Arc;

const SLOT_BYTES: usize = 512;
const BLOCK_BYTES: usize = 4096;
const FILE_BYTES: usize = 2 * BLOCK_BYTES;

/// An open vote file of this format.
pub(super) struct Slots {
    file: Arc<dyn DiskFile>,
    /// The highest valid vote, and its slot.
    newest: Option<(Vote, usize)>,
}

/// The file offsets of the two copies of a slot.
fn copies(slot: usize) -> [usize; 2] {
    [slot * SLOT_BYTES, BLOCK_BYTES + slot * SLOT_BYTES]
}

fn encode(vote: &Vote) -> Vec<u8> {
    let mut bytes = checked_file::frame(VOTE_MAGIC, &codec::encode(VERSION, vote));
    bytes.resize(SLOT_BYTES, 0);
    bytes
}

impl Slots {
    /// Opens the vote file. Returns `None` if it is missing or has another format.
    pub(super) fn open(disk: &dyn Disk, path: &Path, mode: OpenMode) -> io::Result<Option<Self>> {
        let file = match disk.open(path, mode) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            opened => opened?,
        };
        let mut bytes = vec![0; FILE_BYTES];
        if file.read_at(&mut bytes, 0)? != FILE_BYTES {
            return Ok(None);
        }
        let mut newest = None;
        for slot in 0..2 {
            for at in copies(slot) {
                let payload = checked_file::unframe(VOTE_MAGIC, &bytes[at..at + SLOT_BYTES]);
                let vote = payload.and_then(|bytes| codec::decode::<Vote>(VERSION, bytes).ok());
                let found = vote.map(|vote| (vote, slot));
                if found > newest {
                    newest = found;
                }
            }
        }
        Ok(Some(Self { file, newest }))
    }

    pub(super) fn vote(&self) -> Result<Vote, FileError> {
        let corrupt = || FileError::Corrupt("no slot is valid".to_owned());
        self.newest.map(|(vote, _)| vote).ok_or_else(corrupt)
    }

    /// Rewrites and syncs the newest slot, because a killed process or a failed sync may have left
    /// it only in the page cache.
    pub(super) fn confirm(&self) -> io::Result<()> {
        self.newest.map_or(Ok(()), |(vote, slot)| self.write(&vote, slot))
    }

    fn write(&self, vote: &Vote, slot: usize) -> io::Result<()> {
        for at in copies(slot) {
            self.file.write_all_at(&encode(vote), at as u64)?;
        }
        self.file.sync_data()
    }
}

/// Writes the vote durably, converting the file to this format if necessary.
pub(super) fn save(disk: &dyn Disk, dir: &Path, vote: &Vote) -> io::Result<()> {
    if let Some(slots) = Slots::open(disk, &dir.join(VOTE), OpenMode::Write)? {
        return slots.write(vote, slots.newest.map_or(0, |(_, slot)| 1 - slot));
    }
    let mut block = encode(vote).repeat(2);
    block.resize(BLOCK_BYTES, 0);
    checked_file::replace_without_header(disk, dir, VOTE, [&block, &block])
}

#[cfg(test)]
mod tests {
    use super::super::vote::read_vote;
    use super::*;
    use purlin_base::env::disk_memory::{MemoryDisk, OpKind};

    fn voted(terms: u64) -> (MemoryDisk, &'static Path) {
        let disk = MemoryDisk::new();
        let dir = Path::new("/raft");
        super::super::make_dir(&disk, dir).expect("made");
        (1..=terms).for_each(|term| save(&disk, dir, &Vote::new(term, 1)).expect("saved"));
        (disk, dir)
    }

    fn term(disk: &MemoryDisk, dir: &Path) -> u64 {
        read_vote(disk, dir).expect("valid").expect("present").leader_id.term
    }

    #[test]
    fn a_vote_takes_one_sync_and_no_space() {
        let (disk, dir) = voted(1);
        disk.set_capacity(1);
        disk.fail(OpKind::SyncData, "", 1, io::ErrorKind::Other);
        disk.fail(OpKind::SyncDir, "", 0, io::ErrorKind::Other);
        save(&disk, dir, &Vote::new(2, 1)).expect("saved");
        disk.crash(1);
        assert_eq!(term(&disk, dir), 2);
    }

    #[test]
    fn a_torn_write_or_a_corrupt_block_loses_no_durable_vote() {
        for seed in purlin_base::testing::seed::range(0..300) {
            let terms = 1 + seed % 4;
            let (disk, dir) = voted(terms);
            let corrupt = disk.fork();
            let file = corrupt.open(&dir.join(VOTE), OpenMode::Write).expect("present");
            file.write_all_at(&[0; BLOCK_BYTES], seed / 4 % 2 * 4096).expect("written");
            assert_eq!(term(&corrupt, dir), terms);

            disk.cut_power_at(disk.changes() + seed % 3);
            save(&disk, dir, &Vote::new(terms + 1, 1)).expect_err("interrupted");
            disk.crash(seed);
            assert!(term(&disk, dir) >= terms, "seed {seed}");
        }
    }
}

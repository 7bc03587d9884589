//! The content of one simulated file: its current bytes, in a backing file, and an undo log back to
//! the last sync.
//!
//! Each unsynced change keeps the bytes that it replaced. A simulated power cut undoes all changes,
//! newest first, and reads each one's new bytes just before undoing it. It then redoes the changes
//! that survive.

use super::volume::SECTOR_BYTES;
use purlin_base::env::rng::Seeded;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt as _;

/// Whether a change was synced, which decides what a power cut does with it.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum SyncStatus {
    /// The change is not synced, so it survives or not at random.
    Unsynced,
    /// The change is synced. It stays in the undo log because the sync of an earlier change failed.
    /// To drop that earlier change, a power cut has to undo this one first, and redo it afterwards.
    Synced,
    /// The change is lost, because the sync that covered it failed.
    SyncFailed,
}

/// An entry of the undo log.
#[derive(Debug)]
enum Change {
    /// A write of `count` bytes, which overwrote the bytes `old`.
    Write { position: u64, count: usize, old: Vec<u8>, length_before: u64 },
    /// A change of the file's length, with the bytes that it cut off.
    Length { length_before: u64, truncated_bytes: Vec<u8> },
}

/// A change with its new bytes, ready to be redone.
enum Redo {
    Write { position: u64, bytes: Vec<u8> },
    Length(u64),
}

/// The bytes of a file.
#[derive(Debug)]
pub(super) struct Content {
    file: File,
    length: u64,
    /// The undo log, oldest change first.
    undo_log: Vec<(Change, SyncStatus)>,
}

impl Content {
    /// Creates empty content, backed by the empty `file`.
    pub(super) fn new(file: File) -> Self {
        Self { file, length: 0, undo_log: Vec::new() }
    }

    /// The length in bytes.
    pub(super) fn len(&self) -> u64 {
        self.length
    }

    /// The number of changes that a power cut may lose.
    pub(super) fn unsynced(&self) -> usize {
        self.undo_log.iter().filter(|(_, status)| *status != SyncStatus::Synced).count()
    }

    /// Reads `count` bytes from `position`, or fewer at the end of the file.
    ///
    /// # Errors
    /// When I/O on the backing file fails.
    pub(super) fn read(&self, position: u64, count: usize) -> io::Result<Vec<u8>> {
        let left = usize::try_from(self.length.saturating_sub(position)).unwrap_or(usize::MAX);
        let mut bytes = vec![0; count.min(left)];
        self.file.read_exact_at(&mut bytes, position)?;
        Ok(bytes)
    }

    /// Writes all of `bytes`.
    ///
    /// # Errors
    /// When I/O on the backing file fails.
    pub(super) fn write(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        let old = self.read(position, bytes.len())?;
        let count = bytes.len();
        let length_before = self.length;
        self.file.write_all_at(bytes, position)?;
        self.length = self.length.max(position + bytes.len() as u64);
        self.undo_log
            .push((Change::Write { position, count, old, length_before }, SyncStatus::Unsynced));
        Ok(())
    }

    /// Truncates the file, or lets it grow with zeros.
    ///
    /// # Errors
    /// When I/O on the backing file fails.
    pub(super) fn set_len(&mut self, length: u64) -> io::Result<()> {
        let length_before = self.length;
        let cut = usize::try_from(length_before.saturating_sub(length))
            .expect("invariant: what a test writes fits in memory");
        let truncated_bytes = self.read(length, cut)?;
        self.resize(length)?;
        self.undo_log
            .push((Change::Length { length_before, truncated_bytes }, SyncStatus::Unsynced));
        Ok(())
    }

    fn resize(&mut self, length: u64) -> io::Result<()> {
        self.file.set_len(length)?;
        self.length = length;
        Ok(())
    }

    /// Makes all changes durable, except those whose sync has failed.
    pub(super) fn sync(&mut self) {
        if self.undo_log.iter().all(|(_, status)| *status != SyncStatus::SyncFailed) {
            self.undo_log.clear();
        }
        for (_, status) in
            self.undo_log.iter_mut().filter(|(_, status)| *status == SyncStatus::Unsynced)
        {
            *status = SyncStatus::Synced;
        }
    }

    /// Records a failed sync. Its changes are lost at the next power cut, even after a later sync.
    pub(super) fn fail_sync(&mut self) {
        for (_, status) in
            self.undo_log.iter_mut().filter(|(_, status)| *status == SyncStatus::Unsynced)
        {
            *status = SyncStatus::SyncFailed;
        }
    }

    /// Simulates a power cut on a disk with sectors of `sector` bytes. What survives is durable.
    /// Without `rng`, every unsynced change is lost. Returns how many changes were lost, whole
    /// or in part.
    ///
    /// # Errors
    /// When I/O on the backing file fails.
    pub(super) fn crash(&mut self, rng: Option<&mut Seeded>, sector: u64) -> io::Result<u64> {
        let statuses: Vec<SyncStatus> = self.undo_log.iter().map(|(_, status)| *status).collect();
        let redos = self.undo()?;
        let unsynced_count =
            statuses.iter().filter(|status| **status == SyncStatus::Unsynced).count();
        let mut survival = SurvivalPicker::new(rng, unsynced_count);
        let mut lost = 0;
        for (change, status) in redos.into_iter().zip(statuses) {
            let is_intact = match status {
                SyncStatus::Synced => self.redo(change, None, sector)?,
                SyncStatus::SyncFailed => false,
                SyncStatus::Unsynced if survival.next() => {
                    self.redo(change, survival.tearing_rng(), sector)?
                }
                SyncStatus::Unsynced => false,
            };
            lost += u64::from(!is_intact);
        }
        self.undo_log.clear();
        Ok(lost)
    }

    /// Reverts to the synced state. Returns the undone changes with their new bytes, oldest first.
    fn undo(&mut self) -> io::Result<Vec<Redo>> {
        let mut redos = Vec::new();
        for (change, _) in std::mem::take(&mut self.undo_log).into_iter().rev() {
            match change {
                Change::Write { position, count, old, length_before } => {
                    redos.push(Redo::Write { position, bytes: self.read(position, count)? });
                    self.resize(length_before)?;
                    self.file.write_all_at(&old, position)?;
                }
                Change::Length { length_before, truncated_bytes } => {
                    let length = self.length;
                    redos.push(Redo::Length(length));
                    self.resize(length_before)?;
                    if !truncated_bytes.is_empty() {
                        self.file.write_all_at(&truncated_bytes, length)?;
                    }
                }
            }
        }
        redos.reverse();
        Ok(redos)
    }

    /// Redoes a change. With `rng`, a write may be torn. Returns whether the change is intact.
    fn redo(&mut self, change: Redo, rng: Option<&mut Seeded>, sector: u64) -> io::Result<bool> {
        let (position, bytes) = match change {
            Redo::Length(length) => {
                self.resize(length)?;
                return Ok(true);
            }
            Redo::Write { position, bytes } => (position, bytes),
        };
        let Some(rng) = rng.filter(|_| bytes.len() as u64 > 1) else {
            self.write_raw(position, &bytes)?;
            return Ok(true);
        };
        match rng.below(3) {
            0 => {
                self.write_raw(position, &bytes)?;
                Ok(true)
            }
            1 => {
                let kept = rng.below(bytes.len() as u64);
                // A disk with large blocks tears a write only after a whole number of blocks.
                let kept = if sector > SECTOR_BYTES { kept - kept % sector } else { kept };
                self.write_raw(
                    position,
                    &bytes[..usize::try_from(kept).expect("invariant: below a length")],
                )?;
                Ok(false)
            }
            _ => self.write_random_sectors(position, &bytes, rng, sector),
        }
    }

    /// Writes each sector's part of `bytes` with a chance of one half. Returns whether all were
    /// written.
    fn write_random_sectors(
        &mut self,
        at: u64,
        bytes: &[u8],
        rng: &mut Seeded,
        sector: u64,
    ) -> io::Result<bool> {
        let mut is_intact = true;
        let mut done = 0;
        while done < bytes.len() {
            let position = at + done as u64;
            let sector_left =
                usize::try_from(sector - position % sector).expect("invariant: at most a sector");
            let until = bytes.len().min(done + sector_left);
            if rng.chance(50) {
                self.write_raw(position, &bytes[done..until])?;
            } else {
                is_intact = false;
            }
            done = until;
        }
        Ok(is_intact)
    }

    /// Writes to the backing file without recording the change in the undo log.
    fn write_raw(&mut self, position: u64, bytes: &[u8]) -> io::Result<()> {
        if !bytes.is_empty() {
            self.file.write_all_at(bytes, position)?;
            self.length = self.length.max(position + bytes.len() as u64);
        }
        Ok(())
    }
}

/// Decides which unsynced changes survive: none, all, a prefix, or a random subset.
pub(super) struct SurvivalPicker<'a> {
    rng: Option<&'a mut Seeded>,
    /// How many of the first changes survive, unless a random subset does.
    prefix_len: usize,
    is_random_subset: bool,
    /// The number of calls of `next` so far.
    decided_count: usize,
}

impl<'a> SurvivalPicker<'a> {
    /// Draws the pattern for `count` changes. Without `rng`, none survives.
    pub(super) fn new(mut rng: Option<&'a mut Seeded>, count: usize) -> Self {
        let (prefix_len, is_random_subset) = match rng.as_mut().map(|rng| (rng.below(4), rng)) {
            None | Some((0, _)) => (0, false),
            Some((1, _)) => (count, false),
            Some((2, rng)) => (
                usize::try_from(rng.below(count as u64 + 1)).expect("invariant: at most a count"),
                false,
            ),
            Some(_) => (0, true),
        };
        Self { rng, prefix_len, is_random_subset, decided_count: 0 }
    }

    /// Whether the next change survives.
    pub(super) fn next(&mut self) -> bool {
        self.decided_count += 1;
        if self.is_random_subset {
            return self.rng.as_mut().is_some_and(|rng| rng.chance(50));
        }
        self.decided_count <= self.prefix_len
    }

    /// The random source for tearing the current change, or `None` if it must stay whole.
    pub(super) fn tearing_rng(&mut self) -> Option<&mut Seeded> {
        // Any change of a random subset may be torn, but only the last change of a prefix.
        if self.is_random_subset || self.decided_count == self.prefix_len {
            self.rng.as_deref_mut()
        } else {
            None
        }
    }
}

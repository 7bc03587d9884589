//! The bytes of one simulated file: what reads see, what is durable, and the unsynced changes.

use crate::env::rng::Seeded;

/// A power cut keeps or loses each sector of a write independently.
const SECTOR_BYTES: usize = 512;

/// A change to the file that is not synced yet.
#[derive(Debug, Clone)]
enum Change {
    Write { at: usize, bytes: Vec<u8> },
    SetLen(usize),
}

/// One file's content.
#[derive(Debug, Clone, Default)]
pub(super) struct Content {
    /// The bytes that reads see.
    current: Vec<u8>,
    /// The bytes that are sure to survive a power cut.
    durable: Vec<u8>,
    /// What was done since the last sync, oldest first.
    unsynced: Vec<Change>,
}

impl Content {
    pub(super) fn bytes(&self) -> &[u8] {
        &self.current
    }

    pub(super) fn write(&mut self, at: usize, bytes: &[u8]) {
        overwrite(&mut self.current, at, bytes);
        self.unsynced.push(Change::Write { at, bytes: bytes.to_vec() });
    }

    pub(super) fn set_len(&mut self, length: usize) {
        self.current.resize(length, 0);
        self.unsynced.push(Change::SetLen(length));
    }

    pub(super) fn sync(&mut self) {
        for change in self.unsynced.drain(..) {
            match change {
                Change::Write { at, bytes } => overwrite(&mut self.durable, at, &bytes),
                Change::SetLen(length) => self.durable.resize(length, 0),
            }
        }
    }

    /// Simulates a failed sync: the pages count as clean from now on, but are not durable.
    pub(super) fn simulate_failed_sync(&mut self) {
        self.unsynced.clear();
    }

    /// Simulates corruption of one bit, in the visible bytes, the durable ones and unsynced writes.
    pub(super) fn flip_bit(&mut self, byte: usize, bit: u8) {
        self.current[byte] ^= 1 << bit;
        if let Some(stored) = self.durable.get_mut(byte) {
            *stored ^= 1 << bit;
        }
        for change in &mut self.unsynced {
            if let Change::Write { at, bytes } = change
                && let Some(written) = byte.checked_sub(*at).and_then(|index| bytes.get_mut(index))
            {
                *written ^= 1 << bit;
            }
        }
    }

    /// Simulates a power cut, which keeps what was synced and a random part of the rest.
    pub(super) fn crash(&mut self, rng: &mut Seeded) {
        let unsynced = std::mem::take(&mut self.unsynced);
        let count = unsynced.len();
        match rng.below(5) {
            0 => {}
            1 => unsynced.into_iter().for_each(|change| self.persist(change)),
            2 => {
                // The first changes survive, and the one after them is torn.
                let intact_count = rng.below(count as u64 + 1) as usize;
                for (index, change) in unsynced.into_iter().enumerate().take(intact_count + 1) {
                    if index < intact_count {
                        self.persist(change);
                    } else {
                        self.persist_torn(change, rng);
                    }
                }
            }
            3 => {
                for change in unsynced {
                    if rng.chance(50) {
                        self.persist(change);
                    }
                }
            }
            _ => {
                for change in unsynced {
                    match rng.below(3) {
                        0 => {}
                        1 => self.persist(change),
                        _ => self.persist_torn(change, rng),
                    }
                }
            }
        }
        self.current.clone_from(&self.durable);
    }

    /// Makes the whole change durable.
    fn persist(&mut self, change: Change) {
        match change {
            Change::Write { at, bytes } => overwrite(&mut self.durable, at, &bytes),
            Change::SetLen(length) => self.durable.resize(length, 0),
        }
    }

    /// Makes a random part of a write durable: either a prefix, or some of its sectors. A change of
    /// length is lost.
    fn persist_torn(&mut self, change: Change, rng: &mut Seeded) {
        let Change::Write { at, bytes } = change else {
            return;
        };
        if rng.chance(50) {
            let kept = rng.below(bytes.len() as u64 + 1) as usize;
            overwrite(&mut self.durable, at, &bytes[..kept]);
            return;
        }
        let mut from = 0;
        while from < bytes.len() {
            let to = bytes.len().min((at + from) / SECTOR_BYTES * SECTOR_BYTES + SECTOR_BYTES - at);
            if rng.chance(50) {
                overwrite(&mut self.durable, at + from, &bytes[from..to]);
            } else if rng.chance(50) && self.durable.len() < at + to {
                // The length became durable, but the bytes did not.
                self.durable.resize(at + to, 0);
            }
            from = to;
        }
    }
}

/// Writes `bytes` at `at`, and first extends `target` with zeros if it is too short.
fn overwrite(target: &mut Vec<u8>, at: usize, bytes: &[u8]) {
    if bytes.is_empty() {
        return;
    }
    if at == target.len() {
        target.extend_from_slice(bytes);
        return;
    }
    if target.len() < at + bytes.len() {
        target.resize(at + bytes.len(), 0);
    }
    target[at..at + bytes.len()].copy_from_slice(bytes);
}

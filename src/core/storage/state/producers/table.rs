//! The producers of one log, by id. Most belong to clients that have stopped. To save memory, all
//! are *packed* from time to time as new ones arrive, which means that they are encoded compactly
//! into one buffer. A write unpacks its producer again.
//!
//! Invariant: a producer is either packed or unpacked, and callers cannot tell which.

use super::{Producer, packed};
use purlin_base::types::ProducerId;
use std::borrow::Cow;
use std::collections::BTreeMap;

/// The estimated memory of an unpacked producer.
const UNPACKED_PRODUCER_BYTES: usize = 400;

/// The smallest number of new, unpacked or removed producers for which packing is worthwhile.
const CHANGES_BEFORE_PACKING_MIN: usize = 16;

#[derive(Debug, Clone, Default)]
pub(super) struct Table {
    unpacked: BTreeMap<ProducerId, Producer>,
    /// The location of each packed producer in `packed`, ordered by id.
    slots: Vec<Slot>,
    /// The encodings of the packed producers, one after another.
    packed: Vec<u8>,
    /// The number of slots whose producer was unpacked or removed.
    vacant_slots: usize,
    /// The number of new producers since the last packing.
    added_since_packing: usize,
}

/// Where a packed producer is.
#[derive(Debug, Clone, Copy)]
struct Slot {
    id: ProducerId,
    start: u32,
    /// Zero if the slot is vacant.
    bytes: u32,
}

impl Slot {
    fn encoding_in(self, packed: &[u8]) -> &[u8] {
        &packed[self.start as usize..][..self.bytes as usize]
    }
}

enum Entry<'a> {
    Unpacked(&'a Producer),
    Packed(&'a [u8]),
}

impl Table {
    pub(super) fn len(&self) -> usize {
        self.unpacked.len() + self.slots.len() - self.vacant_slots
    }

    /// The table's estimated memory.
    pub(super) fn bytes(&self) -> usize {
        self.unpacked.len() * UNPACKED_PRODUCER_BYTES
            + size_of_val(&*self.slots)
            + self.packed.len()
    }

    fn slot_of(&self, id: &ProducerId) -> Option<usize> {
        self.slots
            .binary_search_by_key(id, |slot| slot.id)
            .ok()
            .filter(|at| self.slots[*at].bytes > 0)
    }

    fn unpack(&self, slot: usize) -> Producer {
        packed::unpack(self.slots[slot].encoding_in(&self.packed))
    }

    /// Unpacks a producer, and leaves its slot vacant.
    fn take_packed(&mut self, id: &ProducerId) -> Option<Producer> {
        let slot = self.slot_of(id)?;
        let producer = self.unpack(slot);
        self.slots[slot].bytes = 0;
        self.vacant_slots += 1;
        Some(producer)
    }

    pub(super) fn contains_key(&self, id: &ProducerId) -> bool {
        self.unpacked.contains_key(id) || self.slot_of(id).is_some()
    }

    pub(super) fn get(&self, id: &ProducerId) -> Option<Cow<'_, Producer>> {
        let unpacked = self.unpacked.get(id).map(Cow::Borrowed);
        unpacked.or_else(|| Some(Cow::Owned(self.unpack(self.slot_of(id)?))))
    }

    pub(super) fn get_mut(&mut self, id: &ProducerId) -> Option<&mut Producer> {
        if let Some(producer) = self.take_packed(id) {
            self.unpacked.insert(*id, producer);
        }
        self.unpacked.get_mut(id)
    }

    pub(super) fn get_or_insert(&mut self, id: ProducerId, mut new: Producer) -> &mut Producer {
        if !self.unpacked.contains_key(&id) {
            match self.take_packed(&id) {
                Some(known) => new = known,
                // Packing copies every producer, so it gets rarer as their number grows.
                None if self.added_since_packing
                    >= CHANGES_BEFORE_PACKING_MIN.max(self.len() / 32) =>
                {
                    self.pack_all()
                }
                None => self.added_since_packing += 1,
            }
        }
        self.unpacked.entry(id).or_insert(new)
    }

    pub(super) fn remove(&mut self, id: &ProducerId) -> Option<Producer> {
        self.unpacked.remove(id).or_else(|| self.take_packed(id))
    }

    /// Keeps the producers that `keeps` accepts, and packs them.
    pub(super) fn retain(&mut self, keeps: impl Fn(&Producer) -> bool) {
        self.unpacked.retain(|_, producer| keeps(producer));
        for slot in self.slots.iter_mut().filter(|slot| slot.bytes > 0) {
            if !keeps(&packed::unpack(slot.encoding_in(&self.packed))) {
                slot.bytes = 0;
                self.vacant_slots += 1;
            }
        }
        self.pack();
    }

    /// All producers, in the order of their ids.
    pub(super) fn iter(&self) -> impl Iterator<Item = (ProducerId, Cow<'_, Producer>)> {
        self.entries().map(|(id, entry)| match entry {
            Entry::Unpacked(producer) => (id, Cow::Borrowed(producer)),
            Entry::Packed(bytes) => (id, Cow::Owned(packed::unpack(bytes))),
        })
    }

    fn entries(&self) -> impl Iterator<Item = (ProducerId, Entry<'_>)> {
        let mut unpacked = self.unpacked.iter().peekable();
        let mut slots = self.slots.iter().filter(|slot| slot.bytes > 0).peekable();
        std::iter::from_fn(move || {
            match slots.next_if(|slot| unpacked.peek().is_none_or(|(id, _)| slot.id < **id)) {
                Some(slot) => Some((slot.id, Entry::Packed(slot.encoding_in(&self.packed)))),
                None => unpacked.next().map(|(id, producer)| (*id, Entry::Unpacked(producer))),
            }
        })
    }

    /// Packs all producers, unless that would free little memory.
    pub(super) fn pack(&mut self) {
        if self.unpacked.len() + self.vacant_slots >= CHANGES_BEFORE_PACKING_MIN || self.len() == 0
        {
            self.pack_all();
        }
    }

    /// Packs all producers into a new buffer, and drops the vacant slots.
    fn pack_all(&mut self) {
        let mut slots = Vec::with_capacity(self.len());
        let mut packed = Vec::new();
        let end = |bytes: &[u8]| {
            u32::try_from(bytes.len()).expect("invariant: a log's producers are bounded")
        };
        for (id, entry) in self.entries() {
            let start = end(&packed);
            match entry {
                Entry::Unpacked(producer) => packed::pack(producer, &mut packed),
                Entry::Packed(bytes) => packed.extend_from_slice(bytes),
            }
            slots.push(Slot { id, start, bytes: end(&packed) - start });
        }
        packed.shrink_to_fit();
        *self = Self { slots, packed, ..Self::default() };
    }
}

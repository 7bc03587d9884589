//! Remembers the address at which a data directory's node last registered, and decides whether that
//! node may start at a given address.
//!
//! A directory that starts at a new address may be a copy of a running node's directory. That node
//! is then its *original*. A `Mutant` is a deliberate bug that tests switch on.

use purlin_base::types::mutant::Mutant;

/// The durable record of one directory. `A` is the type of an rpc address.
#[derive(Debug, Clone, PartialEq, Eq, Hash)]
pub struct AddressRecord<A> {
    /// Where the node last registered, if that is known.
    stored: Option<A>,
    /// Whether the node once started at a new address and found two live processes with one node
    /// id. The directory is then probably a copy, and its node may start only at the stored
    /// address.
    is_barred: bool,
}

/// What a node does when it starts at a given address.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Start {
    /// Start without a check.
    Proceed,
    /// Save the record, and run a [`CopyCheck`](super::CopyCheck) until the node has registered.
    Check,
    /// Do not start, because the directory is barred from new addresses.
    Refuse,
}

impl<A: Clone + PartialEq> AddressRecord<A> {
    pub fn new(stored: Option<A>, is_barred: bool) -> Self {
        Self { stored, is_barred }
    }

    pub fn stored(&self) -> Option<&A> {
        self.stored.as_ref()
    }

    pub fn is_barred(&self) -> bool {
        self.is_barred
    }

    /// Decides about a start at `address`.
    pub fn start_at(&mut self, address: &A) -> Start {
        let is_at_stored_address =
            self.stored.as_ref() == Some(address) && !Mutant::StoredAddressBarred.is_active();
        if is_at_stored_address || Mutant::CopyUnchecked.is_active() {
            return Start::Proceed;
        }
        if self.is_barred {
            return Start::Refuse;
        }
        if Mutant::AddressStoredEarly.is_active() {
            self.stored = Some(address.clone());
        }
        // Without a stored address the node has never registered, so it cannot be a copy of a
        // running node.
        if self.stored.is_some() { Start::Check } else { Start::Proceed }
    }

    /// Notes that a start at a new address has met two live processes with one id.
    pub fn bar(&mut self) {
        self.is_barred = !Mutant::CopyNotRecorded.is_active();
    }

    /// Notes that the cluster has accepted the node at `address`.
    pub fn registered_at(&mut self, address: A) {
        *self = Self::new(Some(address), false);
    }
}

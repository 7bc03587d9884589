//! A partition's reader of the remote tier, and the last read from it that failed. The remote tier
//! is the part of the log that has been uploaded to object storage.

use super::Error;
use purlin_base::env::sync::Mutex;
use purlin_base::remote_tier::{self, RemoteReader};
use purlin_base::types::Offset;
use std::ops::Range;
use std::sync::{Arc, OnceLock};

/// Holds the reader of the remote tier that all partitions of a node share. It is empty at first,
/// because partitions open before tiering starts.
pub(super) type ReaderSlot = OnceLock<Box<dyn RemoteReader>>;

/// A partition's access to the remote tier.
///
/// Invariant: the slot is set at most once, so the partition never changes its reader.
#[derive(Debug, Default)]
pub struct RemoteTierAccess {
    /// The node's slot for the reader, once the partition has been given it.
    slot: OnceLock<Arc<ReaderSlot>>,
    fault: Mutex<Option<Box<Fault>>>,
}

/// The last failed read.
#[derive(Debug)]
struct Fault {
    offset: Offset,
    error: remote_tier::Error,
}

impl RemoteTierAccess {
    /// Gives the partition its node's slot for the reader. Only the first call counts.
    pub(super) fn attach(&self, slot: &Arc<ReaderSlot>) {
        self.slot.get_or_init(|| Arc::clone(slot));
    }

    pub(super) fn reader(&self) -> Result<&dyn RemoteReader, remote_tier::Error> {
        let reader = self.slot.get().and_then(|slot| slot.get());
        Ok(reader.ok_or_else(remote_tier::Error::no_access)?.as_ref())
    }

    /// Fails with the error of the last failed read, if that read was at `offset`. It does so even
    /// while the download is being retried, because an empty response would suggest to the client
    /// that the remote tier works again.
    pub fn check_download(&self, offset: Offset) -> Result<(), Error> {
        let fault = self.fault.lock();
        let matching = fault.as_ref().filter(|fault| fault.offset == offset);
        matching.map_or(Ok(()), |fault| Err(fault.error.clone().into()))
    }

    /// Why remote records could not be read, unless they were read or deleted since.
    pub fn unreadable(&self) -> Option<String> {
        self.fault.lock().as_ref().map(|fault| format!("offset {}: {}", fault.offset, fault.error))
    }

    /// Records a failed read. Returns true if no failure was on record before.
    pub(super) fn set_fault(&self, offset: Offset, error: remote_tier::Error) -> bool {
        let fault = Fault { offset, error };
        self.fault.lock().replace(Box::new(fault)).is_none()
    }

    /// The offset of the last failed read.
    pub(super) fn fault_offset(&self) -> Option<Offset> {
        self.fault.lock().as_ref().map(|fault| fault.offset)
    }

    /// Forgets the recorded failure if its offset lies in `read`.
    pub(super) fn clear_fault(&self, read: Range<Offset>) {
        self.fault.lock().take_if(|fault| read.contains(&fault.offset));
    }
}

impl From<remote_tier::Error> for Error {
    fn from(error: remote_tier::Error) -> Self {
        match error {
            remote_tier::Error::Unavailable(cause) => Self::Storage(cause),
            lost => Self::Corrupt(lost.to_string()),
        }
    }
}

//! Share-group requests without a share session, which a node makes on behalf of workers that use
//! HTTP. Such requests carry the tagged field `RECEIPT_TAG`.
//!
//! A *job* is a record that a share group delivers. With each job, the worker gets a *receipt*: a
//! token with which it later acknowledges the job. The record's lock belongs to that receipt.

/// The most jobs that one request acquires, and the most receipts that it acknowledges in one
/// partition.
pub const RECEIPTS_MAX: usize = 1_000;

/// A node joins a share group as one member on behalf of its HTTP workers. This is how long that
/// member stays in the group without a heartbeat.
pub const MEMBER_SESSION_MS: u16 = 10_000;

/// Identifies the delivery that holds a record's lock. The caller chooses it at random, so that it
/// can revoke an acquisition whose response is lost.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Holder(pub u64);

impl Holder {
    pub fn encode(self) -> Vec<u8> {
        self.0.to_be_bytes().to_vec()
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Some(Self(u64::from_be_bytes(bytes.try_into().ok()?)))
    }
}

/// What a ShareFetch does.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum FetchMode {
    /// Acquires nothing. The response lists the partitions that may have jobs.
    Watch,
    /// Acquires jobs, and locks them for `holder`.
    Take {
        holder: Holder,
        /// False if the worker already has jobs from another fetch. The response then includes no
        /// job that is on its last delivery attempt. Such a job is delivered alone, so that another
        /// job's failure cannot use up that attempt.
        is_first: bool,
    },
}

impl FetchMode {
    pub fn encode(self) -> Vec<u8> {
        match self {
            Self::Watch => Vec::new(),
            Self::Take { holder, is_first } => {
                holder.encode().into_iter().chain([u8::from(is_first)]).collect()
            }
        }
    }

    pub fn decode(bytes: &[u8]) -> Option<Self> {
        let Some((is_first, holder)) = bytes.split_last() else { return Some(Self::Watch) };
        Some(Self::Take { holder: Holder::decode(holder)?, is_first: *is_first != 0 })
    }
}

/// The acknowledgement types. Up to `Renew`, the numbers are Kafka's.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// The offset has no record, as after compaction.
    Gap = 0,
    Accept = 1,
    Release = 2,
    Reject = 3,
    Renew = 4,
    /// Undoes an acquisition. No worker has seen the job, so its delivery does not count.
    Revoke = 5,
}

impl Verb {
    pub fn of_number(number: i8) -> Option<Self> {
        [Self::Gap, Self::Accept, Self::Release, Self::Reject, Self::Renew, Self::Revoke]
            .into_iter()
            .find(|verb| *verb as i8 == number)
    }
}

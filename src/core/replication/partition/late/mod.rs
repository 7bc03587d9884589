//! Recognises requests that the network has delayed behind later ones of their producer.
//!
//! In transaction version 1, one producer epoch spans many transactions, so only a request's
//! connection tells whether it is late. A client that gives up on a request leaves its connection
//! for good, and never reads the response. Three rules follow:
//!
//! - Once the producer has used a newer connection, an older one is [`LateRequest::Superseded`].
//! - If the producer may have used a newer connection without this node seeing it, the node refuses
//!   the request as [`LateRequest::Unproven`], and accepts it when the client repeats it. A late
//!   request is never repeated, because nobody reads the refusal. The first offset commit after an
//!   abort must be repeated in the same way.
//! - A late write of an aborted transaction may still be accepted as the first write of the next
//!   one. That shows when the producer's real first write arrives with different contents. The real
//!   write is refused as [`LateRequest::Contradicted`], so the transaction cannot commit.
//!
//! In transaction version 2, each transaction has a new epoch, which fences the requests of earlier
//! transactions. Sequence numbers order the batches within a transaction. Offset commits have no
//! sequence, so the first two rules keep a late copy from undoing a later commit.
//!
//! Each coordinator shard and each partition validates its own requests, so a client may use
//! several connections to one node. The rules are pure functions. Only [`Connection`] and
//! [`Moment::now`] have side effects.

mod connection;
mod contents;
#[cfg(test)]
mod tests;
mod writers;

pub use connection::{Connection, Moment};
pub(super) use contents::COMPARED_BYTES_MAX;
pub use contents::have_same_records;
pub(super) use writers::{LastTransaction, TxnWriters, Write};

use purlin_base::types::mutant::Mutant;

/// Why a request must have no effect.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LateRequest {
    /// The producer has used a newer connection. The caller closes the request's connection. A live
    /// client reconnects, and its connection is then the newest.
    Superseded,
    /// The client has not shown that it is alive by repeating the request. The caller responds with
    /// an error that clients retry.
    Unproven,
    /// The write differs from the one that was accepted as the first after an abort. The caller
    /// responds with an error after which clients abort.
    Contradicted,
}

/// What is known of a request's connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Sender {
    /// When the connection was accepted. This identifies it, because no two connections get the
    /// same moment.
    pub opened: Moment,
    /// When a coordinator last acted on a request of the connection, or else `opened`.
    pub confirmed: Moment,
}

/// *Challenges* a client that has shown no sign of life since the moment `before`: its request is
/// refused until the client repeats it. A late request is never repeated, because its connection is
/// abandoned.
#[derive(Debug, Clone, Copy, Default)]
pub struct RetryChallenge {
    /// A client that was last known to be alive before this moment is challenged.
    before: Moment,
    /// The connection that was last challenged, and the highest position (such as a batch's
    /// sequence) that it had sent.
    requested: Option<(Moment, i32)>,
}

impl RetryChallenge {
    /// Challenges the clients that were last known to be alive before `moment`.
    pub fn before(moment: Moment) -> Self {
        Self { before: moment, requested: None }
    }

    /// Passes the request if its client is known to be alive: `alive` is recent enough, or the
    /// client has repeated an earlier request. `opened` identifies the connection. `position`, such
    /// as a batch's sequence, identifies the request, and must rise across pipelined requests.
    pub fn check(
        &mut self,
        opened: Moment,
        alive: Moment,
        position: i32,
    ) -> Result<(), LateRequest> {
        let is_repeat = self
            .requested
            .is_some_and(|(challenged, upto)| challenged == opened && position <= upto);
        if alive >= self.before || is_repeat || Mutant::LateRequestsTrusted.is_active() {
            *self = Self::default();
            return Ok(());
        }
        self.requested = Some((opened, position));
        Err(LateRequest::Unproven)
    }
}

/// The newest connection that one producer has used at one partition or coordinator shard.
#[derive(Debug, Clone, Copy, Default)]
pub struct NewestConnection(Moment);

impl NewestConnection {
    /// Notes a request on the connection `opened`, and fails if a newer one has been used.
    pub fn check(&mut self, opened: Moment) -> Result<(), LateRequest> {
        self.0 = self.0.max(opened);
        if self.supersedes(opened) { Err(LateRequest::Superseded) } else { Ok(()) }
    }

    fn supersedes(self, opened: Moment) -> bool {
        opened < self.0 && !Mutant::OldConnectionsServed.is_active()
    }
}

//! Keeps the late requests of one transactional id from acting on a later transaction. A late
//! request is one that arrives on a connection which the producer has abandoned. A `RetryChallenge`
//! detects it by refusing a request once: only a live client repeats it.
//!
//! Only a request that would change the state is refused. A fenced producer and a repeated EndTxn
//! get their usual responses, on any connection.

use super::Operation;
use super::record::{State, Transaction};
use purlin_replication::partition::late::{
    LateRequest, Moment, NewestConnection, RetryChallenge, Sender,
};

/// What a coordinator has seen of an id's connections. None of it is stored.
#[derive(Debug, Clone, Copy, Default)]
pub(super) struct Connections {
    /// The newest connection that has added to or ended a transaction in this epoch.
    newest: NewestConnection,
    /// Guards against requests on a connection that the producer abandoned before a failover.
    failover: RetryChallenge,
    /// Guards against an InitProducerId whose connection is older than the connection of the
    /// previous InitProducerId.
    init: RetryChallenge,
}

impl Connections {
    /// The state on a coordinator that took over at `moment`. It challenges requests on connections
    /// that were opened before then.
    pub(super) fn after_failover(moment: Moment) -> Self {
        Self { failover: RetryChallenge::before(moment), ..Self::default() }
    }

    /// Resets the state for a new epoch, which fences all earlier requests. `init` is kept, because
    /// a late InitProducerId may carry no epoch, and is then not fenced.
    pub(super) fn begin_epoch(&mut self) {
        *self = Self { init: self.init, ..Self::default() };
    }

    /// Notes the connection of an InitProducerId, so that one on an older connection is challenged.
    pub(super) fn record_init(&mut self, sender: Sender) {
        self.init = RetryChallenge::before(sender.opened);
    }

    /// Fails if `operation` may be a delayed request that would act on a later transaction.
    /// `opened` is when the request's connection was opened. `confirmed` is when a coordinator last
    /// acted on a request of that connection, or else equals `opened`.
    pub(super) fn screen(
        &mut self,
        stored: &Transaction,
        operation: &Operation,
        Sender { opened, confirmed }: Sender,
    ) -> Result<(), LateRequest> {
        // `position` is the request's place in a transaction, by which the challenge recognises a
        // repeat. A client may send EndTxn right behind AddPartitionsToTxn, without waiting. EndTxn
        // has a higher position so that it is not mistaken for a repeat of that request.
        let (producer, changes_state, position) = match operation {
            // InitProducerId is challenged only if no coordinator has acted on its connection yet
            // (`confirmed == opened`), and it names no previous producer id (`held`). A connection
            // that was used before is exempt, because clients such as Flink pool their producers
            // and so initialise an id on an old connection that is still live.
            Operation::Init { held: None, .. } if confirmed == opened => {
                return self.init.check(opened, opened, 0);
            }
            Operation::Add { producer, .. } => (producer, true, 0),
            Operation::End { producer, bumps_epoch: false, .. } => {
                (producer, stored.state == State::Ongoing, 1)
            }
            _ => return Ok(()),
        };
        if *producer != stored.producer() {
            return Ok(());
        }
        let order = self.newest.check(opened);
        if !changes_state {
            return Ok(());
        }
        order.and_then(|()| self.failover.check(opened, confirmed, position))
    }
}

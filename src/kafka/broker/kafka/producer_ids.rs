//! Ids for idempotent producers, which a node allocates in blocks through the metadata quorum
//! (KIP-730).
//!
//! Invariant: an id is handed out once, by one node. A block that was taken and not used up when
//! the process ends is lost, which costs nothing but numbers.

use purlin_base::env::sync::Mutex;
use std::collections::VecDeque;
use std::ops::Range;

use tokio::sync::Semaphore;

use super::context::Context;
use super::errors;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::ProducerId;
use purlin_metadata::Response;
use purlin_metadata::state::{AllocateProducerIds, Command};

/// The ids that this node may still hand out.
#[derive(Debug)]
pub(super) struct ProducerIds {
    blocks: Mutex<VecDeque<Range<i64>>>,
    /// A single permit, so that only one block is requested at a time.
    refill: Semaphore,
}

impl Default for ProducerIds {
    fn default() -> Self {
        Self { blocks: Mutex::default(), refill: Semaphore::new(1) }
    }
}

impl ProducerIds {
    /// A fresh id.
    pub(super) async fn next(&self, context: &Context) -> Result<ProducerId, ErrorCode> {
        if let Some(id) = self.take() {
            return Ok(id);
        }
        let _turn = self.refill.acquire().await.expect("invariant: never closed");
        // The previous holder of the permit may have allocated a block.
        if let Some(id) = self.take() {
            return Ok(id);
        }
        let block = allocate(context).await?;
        self.blocks.lock().push_back(block);
        // If no id is left even now, the client gets a retriable error. This function never
        // requests blocks in a loop.
        self.take().ok_or(ErrorCode::CoordinatorLoadInProgress)
    }

    /// Takes the next id from the blocks that this node has already.
    fn take(&self) -> Option<ProducerId> {
        let mut blocks = self.blocks.lock();
        loop {
            match blocks.front_mut()?.next() {
                Some(id) => return Some(ProducerId(id)),
                None => blocks.pop_front(),
            };
        }
    }
}

/// Asks the controller for a new block of ids.
async fn allocate(context: &Context) -> Result<Range<i64>, ErrorCode> {
    let image = context.metadata.image();
    let broker = image.broker(context.node_id).ok_or(ErrorCode::CoordinatorNotAvailable)?;
    let command = Command::AllocateProducerIds(AllocateProducerIds {
        node_id: context.node_id,
        broker_epoch: broker.epoch,
    });
    match context.metadata.propose(command).await {
        Ok(Response::AllocateProducerIds(Ok(block))) => {
            Ok(block.first.0..block.first.0.saturating_add(i64::from(block.count)))
        }
        Ok(Response::AllocateProducerIds(Err(refusal))) => {
            purlin_base::warn!(%refusal, "no producer ids were handed out");
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
        Ok(other) => unreachable!("AllocateProducerIds returned an unexpected result: {other:?}"),
        Err(error) => {
            purlin_base::warn!(%error, code = %errors::metadata_code(&error), "no producer ids");
            // Producers retry on this code. Other codes are fatal for an idempotent producer.
            Err(ErrorCode::CoordinatorLoadInProgress)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_come_from_the_blocks_in_turn_and_never_twice() {
        let ids = ProducerIds::default();
        assert_eq!(ids.take(), None);
        ids.blocks.lock().extend([5..7, 7..7, 100..101]);
        let taken: Vec<_> = std::iter::from_fn(|| ids.take()).map(|id| id.0).collect();
        assert_eq!(taken, [5, 6, 100]);
        assert_eq!(ids.take(), None);
    }
}

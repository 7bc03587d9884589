//! Producer ids, which brokers take in blocks so that InitProducerId rarely needs a Raft entry.
//!
//! Invariant: no id is handed out twice. Blocks need not be consecutive.

use super::brokers::require_registration;
use super::command::AllocateProducerIds;
use super::delta::Delta;
use super::migration::OldRule;
use super::model::State;
use super::record_format::fingerprint;
use super::response::{ProducerIdBlock, Refusal, RefusalKind};
use purlin_base::types::{IncarnationId, ProducerId};

/// How many producer ids a broker takes at a time, as in Kafka.
const PRODUCER_ID_BLOCK: i32 = 1_000;

/// Allocates the next block. Ids that a broker does not use are lost, which is harmless because
/// there are enough.
pub(super) fn allocate(
    state: &mut State,
    command: &AllocateProducerIds,
    delta: &mut Delta,
) -> Result<ProducerIdBlock, Refusal> {
    let process = require_registration(state, command.node_id, command.broker_epoch)?.incarnation;
    let first = ProducerId(state.producer_id_next.0.saturating_add(gap(state, process)));
    let Some(next) = first.0.checked_add(i64::from(PRODUCER_ID_BLOCK)) else {
        return Err(Refusal::new(RefusalKind::PolicyViolation, "all producer ids are used up"));
    };
    state.producer_id_next = ProducerId(next);
    delta.producer_ids = true;
    Ok(ProducerIdBlock { first, count: PRODUCER_ID_BLOCK })
}

/// How many ids to skip before the next block, chosen pseudo-randomly. A producer can outlive a
/// cluster that is recreated or restored. It must not share its id with a new producer, or the
/// batches of one would be taken for duplicates of the other's. The gap depends on the broker's
/// incarnation id (`process`), which is new at each start. A gap that depended only on the metadata
/// would repeat after that metadata is restored from a backup.
fn gap(state: &State, process: IncarnationId) -> i64 {
    // Raft entries of old metadata versions must still allocate consecutive blocks.
    if state.old_rules().has(OldRule::ProducerIdsConsecutive) {
        return 0;
    }
    let next = state.producer_id_next.0;
    // The first gap is below 2^50 and later ones below 2^32, so that even billions of ids stay
    // below 2^53, which JavaScript holds exactly.
    let bits = if next == 0 { 50 } else { 32 };
    (fingerprint(&process.0, &next.to_be_bytes()) >> (64 - bits)).cast_signed()
}

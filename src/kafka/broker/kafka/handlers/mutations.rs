//! The controller mutation quota: partitions created or deleted per second (KIP-599).

use crate::kafka::call::Call;
use purlin_metadata::limits::PARTITIONS_PER_TOPIC_MAX;
use purlin_security::access::QuotaKind;

pub(super) const EXCEEDED: &str = "controller_mutation_rate is exceeded; retry after the delay";

/// Charges one topic's partitions, or rejects the topic while the quota is exceeded. Versions
/// before `strict_since` lack the error code, and are only delayed.
pub(super) fn admit(call: &Call, strict_since: i16, partitions: usize) -> bool {
    let is_rejected = call.version >= strict_since && call.quotas.is_exceeded(QuotaKind::Mutation);
    // An invalid count is refused later, and must not cost minutes of delay.
    let is_charged = !is_rejected && partitions <= PARTITIONS_PER_TOPIC_MAX;
    call.quotas.charge(QuotaKind::Mutation, if is_charged { partitions } else { 0 });
    !is_rejected
}

//! The controller mutation quota: partitions created or deleted per second (KIP-599).

use crate::kafka::call::Call;
use purlin_metadata::limits::PARTITIONS_PER_TOPIC_MAX;
use purlin_security::access::QuotaKind;

/// The error message for a topic that the quota rejects.
pub(super) const EXCEEDED: &str = "controller_mutation_rate is exceeded; retry after the delay";

/// Charges one topic's partitions to the quota, or returns false to reject the topic while the
/// quota is exceeded. Request versions before `strict_since` lack the error code for that, so they
/// are charged and delayed, but never rejected.
pub(super) fn admit(call: &Call, strict_since: i16, partitions: usize) -> bool {
    let is_rejected = call.version >= strict_since && call.quotas.is_exceeded(QuotaKind::Mutation);
    // A partition count above the limit is not charged. It is refused later, and must not cost the
    // client minutes of delay.
    let is_charged = !is_rejected && partitions <= PARTITIONS_PER_TOPIC_MAX;
    call.quotas.charge(QuotaKind::Mutation, if is_charged { partitions } else { 0 });
    !is_rejected
}

//! AlterClientQuotas: sets and removes quotas. KIP-546.

pub use super::describe_client_quotas::EntityData;
use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(
    AlterClientQuotasRequest => AlterClientQuotasResponse,
    AlterClientQuotas, 0..=1, flexible 1
);

schema! {
    /// The changes.
    struct AlterClientQuotasRequest {
        /// The changes, by entity.
        entries: Vec<EntryData>, 0..;
        /// Whether to check them only.
        validate_only: bool, 0..;
    }

    /// The changes for one entity.
    struct EntryData {
        /// The parts of the entity.
        entity: Vec<EntityData>, 0..;
        /// The changes.
        ops: Vec<OpData>, 0..;
    }

    /// The change of one quota.
    struct OpData {
        /// Its name, such as `producer_byte_rate`.
        key: Str, 0..;
        /// The new value.
        value: f64, 0..;
        /// Whether to remove the quota instead.
        remove: bool, 0..;
    }

    /// The outcomes.
    struct AlterClientQuotasResponse {
        /// Milliseconds that the client must wait, because of a quota.
        throttle_time_ms: i32, 0..;
        /// One per entity.
        entries: Vec<EntryResult>, 0..;
    }

    /// The outcome for one entity.
    struct EntryResult {
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Details of the error.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The parts of the entity.
        entity: Vec<EntityData>, 0..;
    }
}

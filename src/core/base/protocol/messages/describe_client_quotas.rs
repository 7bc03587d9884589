//! DescribeClientQuotas: lists the quotas of the entities that match a filter. KIP-546.

use crate::protocol::schema::{request, schema};
use crate::protocol::{ErrorCode, Str};

request!(
    DescribeClientQuotasRequest => DescribeClientQuotasResponse,
    DescribeClientQuotas, 0..=1, flexible 1
);

schema! {
    /// A filter.
    struct DescribeClientQuotasRequest {
        /// Parts that an entity must have.
        components: Vec<ComponentData>, 0..;
        /// Whether it must have no others.
        strict: bool, 0..;
    }

    /// A condition on one part of an entity.
    struct ComponentData {
        /// `user`, `client-id` or `ip`.
        entity_type: Str, 0..;
        /// 0: this name; 1: the default; 2: any.
        match_type: i8, 0..;
        /// The name, with match type 0.
        _match: Option<Str>, 0.., nullable 0..;
    }

    /// The matching entities.
    struct DescribeClientQuotasResponse {
        /// Milliseconds that the client must wait, because of a quota.
        throttle_time_ms: i32, 0..;
        /// The error, if any.
        error_code: ErrorCode, 0..;
        /// Details of the error.
        error_message: Option<Str>, 0.., nullable 0..;
        /// The entities; null after an error.
        entries: Option<Vec<EntryData>>, 0.., nullable 0..;
    }

    /// An entity and its quotas.
    struct EntryData {
        /// The parts of the entity.
        entity: Vec<EntityData>, 0..;
        /// Its quotas.
        values: Vec<ValueData>, 0..;
    }

    /// One part of an entity.
    struct EntityData {
        /// `user`, `client-id` or `ip`.
        entity_type: Str, 0..;
        /// The name; null for the default.
        entity_name: Option<Str>, 0.., nullable 0..;
    }

    /// One quota.
    struct ValueData {
        /// Its name, such as `producer_byte_rate`.
        key: Str, 0..;
        /// Its value.
        value: f64, 0..;
    }
}

//! The authorisation rule of each API, as in Kafka. docs/reference/RIGHTS.md has them as a table.
//!
//! A rule runs before the handler, for principals that ACLs apply to. It refuses the request, or
//! removes the denied items and reports them in the response. A handler thus sees only what its
//! caller may do, and a denied name gets the same error whether or not it exists.

pub(super) mod cluster;
pub(super) mod configs;
pub(super) mod groups;
pub(super) mod offsets;
pub(super) mod share;
pub(super) mod streams;
pub(super) mod topics;
pub(super) mod transactions;

use super::call::Call;
use purlin_base::protocol::{ErrorCode, Request, Str};

/// Authorises a request of type `R`, and may remove the denied items from it.
pub(super) type Rule<R> = fn(&Call, &mut R) -> AuthDecision<<R as Request>::Response>;

/// The outcome of a rule, for a response of type `T`.
pub(super) enum AuthDecision<T> {
    /// The handler runs, and its response is sent unchanged.
    Allow,
    /// The handler does not run, and this response is sent instead.
    Refuse(T),
    /// The handler runs, and its response is then completed or filtered.
    Amend(Box<dyn FnOnce(&mut T) + Send>),
}

impl<T> AuthDecision<T> {
    /// Lets the handler run, and then applies `amend` to its response.
    fn then(amend: impl FnOnce(&mut T) + Send + 'static) -> Self {
        Self::Amend(Box::new(amend))
    }

    /// The handler's response as the client may see it.
    pub(super) fn amend(self, mut response: T) -> T {
        match self {
            Self::Allow => {}
            Self::Refuse(refusal) => return refusal,
            Self::Amend(amend) => amend(&mut response),
        }
        response
    }
}

/// The rule that allows everyone, for an API that reveals nothing.
pub(super) fn anyone<R: Request>(_: &Call, _: &mut R) -> AuthDecision<R::Response> {
    AuthDecision::Allow
}

/// Allows every request of an API that lists topics. The handler checks Describe on each topic
/// itself, because a denial affects how it pages the response, or whether it creates a topic
/// automatically.
pub(super) fn per_topic_in_handler<R: Request>(_: &Call, _: &mut R) -> AuthDecision<R::Response> {
    AuthDecision::Allow
}

/// A rule that needs one operation on the cluster, for a response with a top-level error.
macro_rules! on_cluster {
    ($operation:ident) => {
        |call, _| {
            use purlin_security::access::{Operation, Resource};
            $crate::kafka::rules::require!(
                call.access.may(Operation::$operation, Resource::CLUSTER),
                ClusterAuthorizationFailed
            )
        }
    };
}

/// A rule that needs Read on the request's group, for a response with a top-level error.
macro_rules! member {
    () => {
        |call, request| {
            use purlin_security::access::{Operation, Resource};
            $crate::kafka::rules::require!(
                call.access.may(Operation::Read, Resource::group(&request.group_id)),
                GroupAuthorizationFailed
            )
        }
    };
}

/// Allows the request, or refuses it with a top-level error. `R` is the request type in scope.
macro_rules! require {
    ($is_allowed:expr, $code:ident) => {
        if $is_allowed {
            AuthDecision::Allow
        } else {
            type Response = <R as purlin_base::protocol::Request>::Response;
            let error_code = purlin_base::protocol::ErrorCode::$code;
            AuthDecision::Refuse(Response { error_code, ..Default::default() })
        }
    };
}

pub(super) use {member, on_cluster, require};

/// Removes the items for which `refuse` gives a response row, and returns those rows.
fn take_refused<I, R>(items: &mut Vec<I>, mut refuse: impl FnMut(&I) -> Option<R>) -> Vec<R> {
    let mut rows = Vec::new();
    items.retain(|item| refuse(item).map(|row| rows.push(row)).is_none());
    rows
}

/// The message that goes with an authorisation error.
fn message(code: ErrorCode) -> Option<Str> {
    Some(Str::from_static(code.message()))
}

//! Receives and acknowledges jobs, which are the records of share groups.
//!
//! A client gets each job with a receipt, an opaque text that identifies the job's lock. The
//! partition's leader stores the lock, so any node can acknowledge the receipt. This node keeps
//! only what saves work: connections, and the queue of waiting requests.
//!
//! Invariants:
//! - A request locks no job while it waits. It acquires jobs from one leader at a time, so it never
//!   gets more than its limit.
//! - If a response does not reach its client, its jobs are unlocked without raising their delivery
//!   count.
//! - An empty response means that the leader of every partition was asked.

mod ack;
mod acknowledger;
mod acquisition;
mod membership;
mod named_consumers;
mod receipt;
mod receive;
mod wait_queue;

pub(crate) use ack::post as ack;
pub(crate) use receive::post as receive;

use crate::{Call, Error, Host};
use purlin_base::protocol::ErrorCode;
use purlin_client_core::cluster::TopicInfo;
use purlin_client_core::{Cluster, Error as ClientError};
use std::sync::Arc;

/// The most bytes of a share group's name.
const GROUP_BYTES_MAX: usize = 1024;

/// The name of the share group in the request's path, once it is validated.
pub(crate) fn group_of(call: &Call) -> Result<&str, Error> {
    let group = call.name(0);
    if group.trim().is_empty() || group.len() > GROUP_BYTES_MAX {
        let message = format!("a group's name has 1 to {GROUP_BYTES_MAX} bytes, and is not blank");
        return Err(Error::bad_request(message));
    }
    Ok(group)
}

/// The topic's leaders, from the cache unless that is known to be outdated.
async fn describe(
    host: &dyn Host,
    cluster: &Cluster,
    name: &str,
) -> Result<Arc<TopicInfo>, ClientError> {
    let cached = cluster.topic(name).filter(|topic| {
        host.topic(name).map(|current| (current.id, current.partitions))
            == Some((topic.id, topic.partitions.len()))
            && topic.partitions.iter().all(|partition| partition.leader.is_some())
    });
    match cached {
        Some(topic) => Ok(topic),
        None => Box::pin(cluster.require_topic(name)).await,
    }
}

/// Converts a client error to an HTTP error, with special statuses for the Kafka error codes that
/// mean something else in a share group.
fn share_group_error(error: ClientError) -> Error {
    let message = error.to_string();
    match error.code() {
        Some(ErrorCode::GroupIdNotFound) => {
            Error::conflict(message).with_advice("Choose a name that no other kind of group has.")
        }
        Some(ErrorCode::InvalidRecordState) => Error::bad_request(message)
            .with_advice("Leave out renew, or change the group's config."),
        Some(ErrorCode::GroupMaxSizeReached | ErrorCode::PolicyViolation) => Error::busy(message),
        _ => error.into(),
    }
}

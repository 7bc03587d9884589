//! Serves the calls that nodes make to each other about a mirror.

use super::commands::sizes;
use super::control::director;
use super::error::Result;
use super::node::calls::{Call, MirrorCall};
use super::node::{Node, Task, logs};
use super::records::{rate_limit, verify};
use super::sync::groups;
use super::{readiness, status};
use purlin_base::env::spawn;
use purlin_rpc::{Declined, Message as _, Payload};
use std::sync::Arc;

/// Decodes a call from another node, which names its mirror, and returns the encoded reply.
pub(crate) async fn serve_peer(node: &Arc<Node>, request: &Payload) -> Result<Payload, Declined> {
    let named: MirrorCall = request.decode()?;
    node.host.peers.serve(named.limit(), respond(Task::new(node, &named.0), named.1)).await
}

/// Runs one call for the mirror of `task`. Each call's `reply` encodes its result.
fn respond(task: Task, call: Call) -> futures::future::BoxFuture<'static, Option<Payload>> {
    Box::pin(async move {
        Some(match call {
            Call::Status(reply) => reply.with(&Ok(status::local(&task))),
            Call::Sync(reply) => reply.with(&director::sync_now(&task).await),
            // The caller asks for the log ends of the partitions that this node leads (`led`).
            Call::Ends { led, aborts, reply } => {
                let read = move || {
                    Vec::from_iter(led.into_iter().filter_map(|(partition_id, epoch)| {
                        Some((partition_id, logs::end(&task.node, partition_id, epoch, aborts)?))
                    }))
                };
                reply.with(&Ok(spawn::blocking("mirror", read).await?))
            }
            Call::Sizes(starts, reply) => reply.with(
                &spawn::blocking("mirror", move || {
                    sizes::measure_led_partitions(&task.node, starts)
                })
                .await?,
            ),
            // The caller asks whether a rate limit or quota has recently delayed this node's reads.
            Call::Held(reply) => reply.with(&Ok(rate_limit::was_throttled(&task))),
            // The caller sends a copy of a source group's offsets, to be stored here.
            Call::Group(copy, reply) => reply.with(&groups::store(&task, copy, None).await),
            Call::TypedGroup(copy, group_type, reply) => {
                reply.with(&groups::store(&task, copy, Some(group_type)).await)
            }
            // The caller asks the controller which topics, groups, ACLs and other items still
            // differ from the source.
            Call::Items(scope, reply) => reply.with(&Ok(readiness::local(&task, &scope))),
            Call::Verify(id, partition_ids, reply) => {
                reply.with(&verify::poll(&task, id, partition_ids))
            }
        })
    })
}

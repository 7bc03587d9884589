//! Which followers serve consumers, and how a consumer gets back to the leader (KIP-392).
//!
//! A client stays with a follower for minutes, and cannot tell a stalled follower from an idle
//! partition. So a stalled follower has to send the client away.
//!
//! Invariants:
//! - One rule, [`is_eligible`], decides both whether a leader sends consumers to a follower and
//!   whether that follower keeps them.
//! - A follower sends a consumer back by naming the leader as the preferred replica. No error code
//!   does that for every client: franz-go leaves a follower only on OFFSET_OUT_OF_RANGE, but that
//!   error makes KafkaJS reset its offset.
//! - A consumer that has returned to the leader is not redirected again for a while, because the
//!   leader may not know yet why the follower sent the consumer back.

use crate::kafka::view::View;
use purlin_base::types::{LeaderEpoch, NodeId};
use purlin_metadata::state::Partition;

/// Whether the replica on `node` may be offered to consumers. It must be in sync and not being
/// removed. Its node must be alive, must not be stopping or drained (by `purlin node drain`), and
/// must have no slow or failed storage.
pub(super) fn is_eligible(view: View<'_>, partition: &Partition, node: NodeId) -> bool {
    let state = view.image.state();
    partition.isr.contains(&node)
        && !partition.removing.contains(&node)
        && view.is_alive(node)
        && state.is_active(node)
        && !state.is_avoided(node)
}

/// Whether this node, which does not lead, serves a consumer. `can_return` says that the consumer
/// can be redirected to the leader. One that cannot, for example because it names no rack, is
/// served for as long as this follower is in the ISR and in contact with its leader.
pub(super) fn serves(
    view: View<'_>,
    partition: &Partition,
    can_return: bool,
    has_lost_leader: bool,
) -> bool {
    let keeps_up = !has_lost_leader && partition.isr.contains(&view.local_node);
    keeps_up && (!can_return || is_eligible(view, partition, view.local_node))
}

/// The leader to send a consumer back to. It is `None` if the consumer knows another leader epoch
/// than this node, since either the consumer or this node then needs newer metadata.
pub(super) fn redirect_target(
    view: View<'_>,
    partition: &Partition,
    known_epoch: LeaderEpoch,
) -> Option<NodeId> {
    let leader = view.reachable_leader(partition).ok()?;
    let agrees = !known_epoch.is_known() || known_epoch == partition.leader_epoch;
    (agrees && leader != view.local_node).then_some(leader)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::testing::{Cluster, partition};
    use purlin_metadata::state::configs::ConfigResource;
    use purlin_metadata::state::{
        AlterConfigs, Command, ConfigAlteration, ConfigChange, ConfigOp, ConfigOpKind, Response,
    };

    const FOLLOWER: NodeId = NodeId(2);

    /// Node 1 leads the partition that is returned.
    fn three_nodes() -> (Cluster, Partition) {
        let mut cluster = Cluster::with_brokers(3);
        cluster.topic("t", &[&[1, 2, 3]]);
        let state = cluster.image().partition(&partition("t", 0)).expect("created").clone();
        (cluster, state)
    }

    /// Whether the leader offers node 2, and whether that serves consumers with and without a rack.
    fn decisions(cluster: &Cluster, state: &Partition, has_lost_leader: bool) -> [bool; 3] {
        let image = cluster.image();
        let follower = cluster.view(&image, 2);
        [
            is_eligible(cluster.view(&image, 1), state, FOLLOWER),
            serves(follower, state, true, has_lost_leader),
            serves(follower, state, false, has_lost_leader),
        ]
    }

    #[test]
    fn a_follower_serves_consumers_only_while_it_keeps_up() {
        let (cluster, state) = three_nodes();
        assert_eq!(decisions(&cluster, &state, false), [true; 3]);
        assert_eq!(decisions(&cluster, &state, true), [true, false, false]);
        let without = |node: i32| {
            let mut state = state.clone();
            state.isr.retain(|member| member.0 != node);
            state
        };
        assert_eq!(decisions(&cluster, &without(2), false), [false; 3]);
        assert_eq!(decisions(&cluster, &without(3), false), [true; 3]);
    }

    #[test]
    fn a_follower_that_is_about_to_go_keeps_only_consumers_without_a_rack() {
        let (mut cluster, state) = three_nodes();
        let moving = Partition { removing: vec![FOLLOWER], ..state.clone() };
        assert_eq!(decisions(&cluster, &moving, false), [false, false, true]);

        for (value, is_wanted) in [("true", false), ("false", true)] {
            let op = ConfigOp {
                name: purlin_metadata::state::configs::DRAIN.to_owned(),
                kind: ConfigOpKind::Set,
                value: Some(value.to_owned()),
            };
            let resources = vec![ConfigAlteration {
                resource: ConfigResource::Broker(FOLLOWER),
                change: ConfigChange::Incremental(vec![op]),
            }];
            let command = Command::AlterConfigs(AlterConfigs { resources, validate_only: false });
            assert_eq!(cluster.apply(command), Response::AlterConfigs(vec![Ok(())]));
            assert_eq!(decisions(&cluster, &state, false), [is_wanted, is_wanted, true]);
        }

        cluster.fence(2);
        assert_eq!(decisions(&cluster, &state, false)[..2], [false; 2]);
    }

    #[test]
    fn a_consumer_is_sent_back_only_to_a_live_leader_of_the_epoch_that_it_knows() {
        let (mut cluster, state) = three_nodes();
        let named = |cluster: &Cluster, local_node: i32, epoch: LeaderEpoch| {
            let image = cluster.image();
            redirect_target(cluster.view(&image, local_node), &state, epoch)
        };
        assert_eq!(named(&cluster, 2, state.leader_epoch), Some(NodeId(1)));
        assert_eq!(named(&cluster, 2, LeaderEpoch::NONE), Some(NodeId(1)));
        assert_eq!(named(&cluster, 2, LeaderEpoch(state.leader_epoch.0 + 1)), None);
        assert_eq!(named(&cluster, 1, state.leader_epoch), None, "it leads");
        cluster.fence(1);
        assert_eq!(named(&cluster, 2, state.leader_epoch), None);
    }
}

//! Tests of the diagnosis: each cause, and the ordinary day that resembles it.

use super::diagnosis::{self, Evidence};
use super::{Explanation, Kind};
use crate::admin::positions::{GroupPositions, PartitionPosition};
use crate::admin::{GroupInfo, GroupMember};
use crate::holds::{Hold, Holds, Obstacle, Owner};
use purlin_admin_api::lag::{Activity, Departure, DepartureReason, Detail, Origin, Wait};
use purlin_admin_api::load;
use purlin_base::types::{NodeId, Offset, ProducerId, TimestampMs};
use std::collections::BTreeMap;

/// A stable group whose one member stands at offset 100 of 150 in `orders-0`. The next record is
/// 3 s old.
struct Case {
    info: GroupInfo,
    partition: PartitionPosition,
    activity: Option<Activity>,
    holds: Vec<Hold>,
    clients: Vec<load::Client>,
}

impl Case {
    fn new() -> Self {
        let member = GroupMember {
            id: "m1".to_owned(),
            instance_id: None,
            client_id: "billing-1".to_owned(),
            host: "10.0.0.7".to_owned(),
            partitions: vec![("orders".to_owned(), 0)],
            target: None,
        };
        let info = GroupInfo {
            group: "billing".to_owned(),
            kind: "classic",
            state: "Stable".to_owned(),
            assignor: "range".to_owned(),
            coordinator: NodeId(1),
            members: vec![member],
        };
        let partition = PartitionPosition {
            committed: Some(Offset(100)),
            range: Some((Offset(0), Offset(150))),
            detail: Some(Detail { age_ms: Some(3_000), ..Detail::default() }),
        };
        let activity = Some(Activity::default());
        Self { info, partition, activity, holds: Vec::new(), clients: Vec::new() }
    }

    /// The same group a minute behind.
    fn late() -> Self {
        let mut case = Self::new();
        case.detail().age_ms = Some(60_000);
        case
    }

    /// The same group after its offset has stood still for a minute.
    fn stalled() -> Self {
        let mut case = Self::late();
        case.detail().wait = Some(Wait { ms: 60_000, is_stalled: true, is_held: false });
        case.detail().commit_age_ms = Some(65_000);
        case
    }

    fn detail(&mut self) -> &mut Detail {
        self.partition.detail.get_or_insert_default()
    }

    fn activity(&mut self) -> &mut Activity {
        self.activity.get_or_insert_default()
    }

    fn on_kafka(mut self) -> Self {
        self.partition.detail = None;
        self.activity = None;
        self
    }

    fn without_members(mut self) -> Self {
        self.info.members.clear();
        self.info.state = "Empty".to_owned();
        self
    }

    fn caught_up(mut self) -> Self {
        self.partition.committed = Some(Offset(150));
        self
    }

    fn with_hold(mut self, first_offset: i64, age_ms: Option<u64>, owner: Owner) -> Self {
        self.holds.push(Hold {
            topic: "orders".to_owned(),
            partition: 0,
            first_offset: Offset(first_offset),
            end_offset: Offset(150),
            producer_id: (owner != Owner::Unknown(Obstacle::NeedsRead)).then_some(ProducerId(7)),
            age_ms,
            idle_ms: None,
            owner,
        });
        self
    }

    fn with_client(mut self, client_id: &str, throttled_ms: f64, bytes_out: f64) -> Self {
        self.clients.push(load::Client {
            key: load::ClientKey {
                client_id: Some(client_id.to_owned()),
                user: "shop".to_owned(),
                host: "10.0.0.7".to_owned(),
            },
            address: "10.0.0.7:4000".to_owned(),
            software: None,
            nodes: vec![NodeId(1)],
            connections: 1,
            connected_at: TimestampMs(0),
            left_at: None,
            group: None,
            rates: load::Rates { throttled_ms, bytes_out, ..load::Rates::default() },
        });
        self
    }

    fn after(mut self, reason: DepartureReason, ago_ms: i64) -> Self {
        self.activity().departures.push(Departure {
            member: "m0".to_owned(),
            client_id: "billing-0".to_owned(),
            host: "10.0.0.6".to_owned(),
            reason,
            ago_ms,
            poll_interval_ms: 300_000,
        });
        self
    }

    fn positions(&self) -> GroupPositions {
        let partitions = BTreeMap::from([(("orders".to_owned(), 0), self.partition)]);
        GroupPositions { partitions, activity: self.activity.clone() }
    }

    fn explain(&self) -> Explanation {
        let evidence = Evidence {
            info: &self.info,
            positions: &self.positions(),
            holds: Holds { found: self.holds.clone(), unchecked: Vec::new() },
            clients: self.clients.clone(),
            transactional_ids: BTreeMap::from([(7, "loader".to_owned())]),
        };
        evidence.diagnose()
    }

    fn kinds(&self) -> Vec<Kind> {
        self.explain().causes.iter().map(|cause| cause.kind).collect()
    }

    /// Asserts that there is one cause, whose message and command have all of `parts`.
    #[track_caller]
    fn says(&self, kind: Kind, parts: &[&str]) {
        assert_eq!(self.kinds(), [kind]);
        let cause = self.explain().causes.remove(0);
        let text = format!("{} {}", cause.message, cause.command.unwrap_or_default());
        for part in parts {
            assert!(text.contains(part), "'{part}' is not in: {text}");
        }
    }
}

fn loader() -> Owner {
    let transactional_id = "loader".to_owned();
    Owner::Tracked { transactional_id, state: "Ongoing".to_owned(), timeout_ms: 600_000 }
}

#[test]
fn lag_alone_is_no_cause() {
    for case in [Case::new(), Case::late(), Case::new().caught_up(), Case::late().on_kafka()] {
        assert_eq!(case.explain(), Explanation::default());
    }
    let mut between_commits = Case::late();
    between_commits.detail().wait = Some(Wait { ms: 9_000, is_stalled: false, is_held: false });
    assert_eq!(between_commits.kinds(), []);
}

#[test]
fn a_group_without_lag_costs_no_search() {
    let positions = Case::new().caught_up().positions();
    assert!(diagnosis::partitions_to_search(&positions).is_empty());
    assert!(!diagnosis::may_be_throttled(&positions));
}

#[test]
fn a_long_transaction_at_the_groups_offset_blocks_it() {
    let parts = ["'loader'", "3 min", "orders-0", "purlin txn abort loader"];
    Case::late().with_hold(100, Some(180_000), loader()).says(Kind::Transaction, &parts);
    Case::new().on_kafka().with_hold(101, Some(180_000), loader()).says(Kind::Transaction, &parts);
    let mut after_aborted_records = Case::stalled().with_hold(140, Some(180_000), loader());
    after_aborted_records.detail().wait =
        Some(Wait { ms: 60_000, is_stalled: true, is_held: true });
    after_aborted_records.says(Kind::Transaction, &parts);
}

#[test]
fn other_transactions_block_nothing() {
    assert_eq!(Case::late().with_hold(100, Some(4_000), loader()).kinds(), [], "it is short");
    assert_eq!(Case::late().with_hold(90, Some(180_000), loader()).kinds(), [], "it was passed");
    let far_ahead = Case::stalled().with_hold(140, Some(180_000), loader());
    assert_eq!(far_ahead.kinds(), [Kind::MemberStalled]);
}

#[test]
fn a_hanging_transaction_is_aborted_by_its_offset() {
    let parts = ["producer 7", "at least 60 s", "--partition 0 --start-offset 100"];
    Case::late().with_hold(100, None, Owner::Hanging).says(Kind::Transaction, &parts);
}

#[test]
fn a_transaction_that_the_caller_may_not_describe_needs_more_than_old_timestamps() {
    let mut case = Case::late().with_hold(100, None, Owner::Unknown(Obstacle::NeedsRead));
    assert_eq!(case.kinds(), []);
    case.detail().wait = Some(Wait { ms: 1_000, is_stalled: false, is_held: true });
    case.says(Kind::Transaction, &["an open transaction holds back orders-0", "needs Read"]);
}

#[test]
fn pending_offsets_explain_only_a_stall() {
    let mut case = Case::stalled();
    case.detail().pending_producer = Some(7);
    case.says(Kind::Transaction, &["next offsets in orders-0", "purlin txn abort loader"]);
    case.detail().wait = Some(Wait { ms: 5_000, is_stalled: false, is_held: false });
    assert_eq!(case.kinds(), []);
}

#[test]
fn no_members_matter_only_with_records_to_read() {
    Case::new().without_members().says(Kind::NoMembers, &["no members"]);
    Case::new().without_members().on_kafka().says(Kind::NoMembers, &["no members"]);
    assert_eq!(Case::new().without_members().caught_up().kinds(), []);
    let mut only_a_marker = Case::new().without_members();
    only_a_marker.detail().age_ms = Some(0);
    assert_eq!(only_a_marker.kinds(), []);
}

#[test]
fn a_consumer_that_assigns_its_own_partitions_is_not_missing_until_it_stalls() {
    let mut running = Case::late().without_members();
    running.activity().has_standalone_consumer = true;
    assert_eq!(running.kinds(), []);
    let mut stopped = Case::stalled().without_members();
    stopped.activity().has_standalone_consumer = true;
    stopped.says(Kind::NoMembers, &["has not advanced in orders-0 for 60 s"]);
}

#[test]
fn a_member_that_left_for_not_polling_is_named() {
    let parts = ["m0 (client 'billing-0' at 10.0.0.6) stopped polling", "20 s ago", "of 5 min"];
    let left = |case: Case| case.after(DepartureReason::PollTimeout, 20_000);
    left(Case::late().without_members()).says(Kind::NoMembers, &parts);
    left(Case::late()).says(Kind::MemberLeft, &parts);
    assert_eq!(left(Case::new()).kinds(), [], "the others keep up");
    assert_eq!(Case::late().after(DepartureReason::Left, 20_000).kinds(), []);
    assert_eq!(Case::late().after(DepartureReason::SessionTimeout, 3_600_000).kinds(), []);
}

#[test]
fn a_stalled_member_is_described_by_its_commits() {
    let mut case = Case::stalled();
    case.says(Kind::MemberStalled, &["m1", "billing-1", "stopped polling or committing", "65 s"]);
    case.detail().commit_age_ms = Some(2_000);
    case.says(Kind::MemberStalled, &["the same offset in orders-0 for 60 s"]);
    case.partition.committed = None;
    case.detail().commit_age_ms = None;
    case.detail().origin = Some(Origin { start: Offset(0), from: Offset(0) });
    case.says(Kind::MemberStalled, &["never committed in orders-0"]);
}

#[test]
fn a_silent_member_matters_only_with_records_to_read() {
    let mut case = Case::stalled();
    case.activity().silent.push(("m1".to_owned(), 30_000));
    case.says(Kind::MemberSilent, &["m1", "no heartbeat for 30 s", "orders-0"]);
    assert_eq!(case.caught_up().kinds(), []);
}

#[test]
fn a_long_rebalance_names_the_member_that_it_waits_for() {
    let mut case = Case::stalled();
    case.info.state = "PreparingRebalance".to_owned();
    case.activity().awaited.push("m1".to_owned());
    case.activity().rebalancing_ms = Some(40_000);
    case.says(Kind::Rebalance, &["rebalancing for 40 s", "waits for member m1"]);
    case.detail().wait = None;
    case.activity().rebalancing_ms = Some(2_000);
    assert_eq!(case.kinds(), []);
    case.on_kafka().says(Kind::Rebalance, &["is rebalancing"]);
}

#[test]
fn frequent_rebalances_matter_only_to_a_late_group() {
    let kinds = |mut case: Case, count| {
        case.activity().rebalances = count;
        case.kinds()
    };
    assert_eq!(kinds(Case::late(), 6), [Kind::Rebalance]);
    assert_eq!(kinds(Case::late(), 2), []);
    assert_eq!(kinds(Case::new(), 6), []);
}

#[test]
fn a_quota_explains_a_late_member() {
    let parts = ["client 'billing-1' of user shop", "90 %", "purlin quota list"];
    Case::late().with_client("billing-1", 900.0, 1e3).says(Kind::Quota, &parts);
    Case::stalled().with_client("billing-1", 900.0, 1e3).says(Kind::Quota, &parts);
    assert_eq!(Case::new().with_client("billing-1", 900.0, 1e3).kinds(), [], "it keeps up");
    assert_eq!(Case::late().with_client("billing-1", 5.0, 1e3).kinds(), [], "it is hardly delayed");
    assert_eq!(Case::late().with_client("billing-1", 900.0, 0.0).kinds(), [], "it is a producer");
    assert_eq!(Case::late().with_client("other", 900.0, 1e3).kinds(), []);
}

#[test]
fn a_consumer_that_may_have_started_at_the_end_gets_a_note_and_no_cause() {
    let mut case = Case::new();
    case.partition.committed = None;
    case.detail().age_ms = Some(0);
    case.detail().origin = Some(Origin { start: Offset(0), from: Offset(150) });
    let Explanation { causes, notes } = case.explain();
    assert_eq!(causes, []);
    assert!(notes.len() == 1 && notes[0].contains("orders-0 is unknown"), "{notes:?}");
}

#[test]
fn names_stay_text() {
    let mut case = Case::stalled();
    case.info.members[0].client_id = "a\x1b[2J\nb".to_owned();
    assert!(!case.explain().causes[0].message.contains(['\x1b', '\n']));
    let transactional_id = "-x; rm".to_owned();
    let owner = Owner::Tracked { transactional_id, state: String::new(), timeout_ms: 1 };
    let case = Case::late().with_hold(100, Some(180_000), owner);
    case.says(Kind::Transaction, &["purlin txn abort -- '-x; rm'"]);
}

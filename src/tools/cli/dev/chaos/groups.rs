//! For `purlin dev --chaos`, rebalances the groups of the application under test, with the requests
//! of an ordinary member.
//!
//! Two kinds of rebalance alternate. In one, an extra member (the "visitor") joins and leaves, as
//! in a deploy, so partitions are revoked. In the other, one of the application's members is
//! removed, as after a session timeout, so partitions are lost.

use super::fault_tracker::FaultTracker;
use super::{CLIENT_ID, report_client_fault};
use futures::stream::{FuturesUnordered, StreamExt as _};
use purlin_base::env::rng::{self, Seeded};
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::messages::consumer_group_heartbeat::ConsumerGroupHeartbeatRequest;
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use purlin_base::protocol::messages::leave_group::{LeaveGroupRequest, LeavingMember};
use purlin_base::protocol::messages::share_group_heartbeat::ShareGroupHeartbeatRequest;
use purlin_base::protocol::messages::streams_group_heartbeat::StreamsGroupHeartbeatRequest;
use purlin_base::protocol::messages::sync_group::SyncGroupRequest;
use purlin_base::protocol::{ErrorCode, Request, Str, Writer};
use purlin_client_core::admin::{Admin, GroupInfo};
use purlin_client_core::coordinator::Coordinator;
use purlin_client_core::{Cluster, Error, requests};
use purlin_terminal::output::printable;
use std::collections::BTreeSet;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;
use tokio::time::{sleep, timeout};

/// The most groups that are disturbed at once. Further groups wait until one of these is empty.
const GROUPS_MAX: usize = 64;
/// How long a visitor waits for the other members to give up partitions.
const VISIT_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between a visitor's heartbeats.
const VISITOR_HEARTBEAT: Duration = Duration::from_millis(200);
/// The default of `group.min.session.timeout.ms`.
const VISITOR_SESSION_MS: i32 = 6_000;
/// The member epoch by which a heartbeat asks to leave the group.
const EPOCH_LEAVE: i32 = -1;

/// Assignors of classic groups that need no more than a member's topics. Others, such as those of
/// Streams and Connect, would fail on a visitor's subscription, which has no user data.
const SUPPORTED_ASSIGNORS: [&str; 5] =
    ["range", "roundrobin", "sticky", "cooperative-sticky", "RoundRobinAssigner"];

/// The outcome of one attempt to rebalance a group.
enum RebalanceOutcome {
    /// A visitor joined and left, or a member was removed.
    Triggered,
    /// The group is rebalancing already.
    AlreadyRebalancing,
    NoMembers,
}

/// Rebalances each group that `tracker` sees the application use, and never returns.
pub(super) async fn run(cluster: &Arc<Cluster>, tracker: &FaultTracker, seed: u64) -> Infallible {
    let mut random = Seeded::new(seed);
    let mut names = BTreeSet::new();
    let mut groups = FuturesUnordered::new();
    loop {
        tokio::select! {
            name = tracker.wait_for_new_group(&names), if names.len() < GROUPS_MAX => {
                names.insert(name.clone());
                groups.push(rebalance_repeatedly(cluster, tracker, name, random.next_u64()));
            }
            Some(name) = groups.next() => {
                names.remove(&name);
            }
        }
    }
}

/// Rebalances a group repeatedly, and returns its name once it has no members.
async fn rebalance_repeatedly(
    cluster: &Arc<Cluster>,
    tracker: &FaultTracker,
    name: String,
    seed: u64,
) -> String {
    let mut random = Seeded::new(seed);
    let mut is_deploy = true;
    loop {
        sleep(Duration::from_millis(200 + random.below(500))).await;
        let member_index = random.below(1 << 16) as usize;
        match rebalance(cluster, tracker, &name, is_deploy, member_index).await {
            Ok(RebalanceOutcome::NoMembers) => return name,
            Ok(RebalanceOutcome::AlreadyRebalancing) => continue,
            Ok(RebalanceOutcome::Triggered) => is_deploy = !is_deploy,
            Err(error) => {
                let name = printable(&name);
                let error = error.to_string();
                report_client_fault(&format!("cannot rebalance '{name}': {}", printable(&error)));
            }
        }
        // The pause is long enough for the group to settle and get work done.
        sleep(Duration::from_millis(5_000 + random.below(5_000))).await;
    }
}

/// Triggers one rebalance. With `is_deploy`, a visitor joins and leaves if the group allows that.
/// Otherwise the member at `member_index`, modulo the group's size, is removed.
async fn rebalance(
    cluster: &Arc<Cluster>,
    tracker: &FaultTracker,
    name: &str,
    is_deploy: bool,
    member_index: usize,
) -> Result<RebalanceOutcome, Error> {
    // The tracker's members are read before the group is described. If the group turns out to be
    // empty, the tracker forgets only those members, and not one that has joined meanwhile.
    let known = tracker.members_of(name);
    let described = Admin::new(Arc::clone(cluster)).describe_group(name).await;
    let mut info = requests::none_if(ErrorCode::GroupIdNotFound, described)?;
    if let Some(info) = &mut info {
        // Earlier visitors are ignored, because a new coordinator may not have heard that they
        // left.
        info.members.retain(|member| member.client_id != CLIENT_ID);
    }
    let Some(info) = info.filter(|group| !group.members.is_empty()) else {
        tracker.forget(&known);
        return Ok(RebalanceOutcome::NoMembers);
    };
    if is_deploy && info.state != "Stable" {
        return Ok(RebalanceOutcome::AlreadyRebalancing);
    }
    let group = Group::new(Arc::clone(cluster), &info);
    let printable_name = printable(name);
    if !is_deploy || !can_visitor_cause_rebalance(&info) {
        let member = &info.members[member_index % info.members.len()];
        let client = printable(&member.client_id);
        report_client_fault(&format!("removing client '{client}' from group '{printable_name}'"));
        return group.remove(member.id.as_str().into()).await.map(|()| RebalanceOutcome::Triggered);
    }
    // A classic join blocks its connection, so the visitor has its own.
    let visitor_cluster =
        Cluster::connect_with(cluster.options().clone(), cluster.security().clone()).await?;
    report_client_fault(&format!(
        "another member joins group '{printable_name}', and leaves again"
    ));
    let mut id = Str::EMPTY;
    let visited = timeout(VISIT_TIMEOUT, Group::new(visitor_cluster, &info).visit(&mut id)).await;
    if !id.is_empty() {
        group.remove(id).await?;
    }
    visited.unwrap_or(Ok(())).map(|()| RebalanceOutcome::Triggered)
}

/// Whether a visitor can join this group and would make the present members rebalance.
fn can_visitor_cause_rebalance(info: &GroupInfo) -> bool {
    let partitions: usize = info.members.iter().map(|member| member.partitions.len()).sum();
    match info.kind {
        "classic" => partitions > 0 && SUPPORTED_ASSIGNORS.contains(&info.assignor.as_str()),
        "consumer" => partitions > info.members.len(),
        _ => false,
    }
}

/// One of the application's groups, with a client for its coordinator.
struct Group<'a> {
    coordinator: Coordinator,
    info: &'a GroupInfo,
}

impl<'a> Group<'a> {
    fn new(cluster: Arc<Cluster>, info: &'a GroupInfo) -> Self {
        Self { coordinator: Coordinator::new(cluster, &info.group), info }
    }

    fn id(&self) -> Str {
        self.info.group.as_str().into()
    }

    fn topics(&self) -> Vec<Str> {
        let partitions = self.info.members.iter().flat_map(|member| &member.partitions);
        let topics: BTreeSet<&str> = partitions.map(|(topic, _)| topic.as_str()).collect_tree();
        topics.into_iter().map(Str::from).collect()
    }

    /// Sends a request to the coordinator. An error code in the response is not a failure, because
    /// the application may be changing its group at the same time. `code` extracts that code from
    /// the response.
    async fn call<R: Request>(
        &self,
        request: &R,
        code: fn(&R::Response) -> ErrorCode,
    ) -> Result<R::Response, Error> {
        self.coordinator.call(R::KEY.name(), request, 0..=i16::MAX, code).await
    }

    /// Removes a member by sending a request to leave in its name.
    async fn remove(&self, member_id: Str) -> Result<(), Error> {
        macro_rules! leave {
            ($request:ident) => {{
                let group_id = self.id();
                let member_epoch = EPOCH_LEAVE;
                let request = $request { group_id, member_id, member_epoch, ..Default::default() };
                self.call(&request, |response| response.error_code).await.map(drop)
            }};
        }
        match self.info.kind {
            "consumer" => leave!(ConsumerGroupHeartbeatRequest),
            "share" => leave!(ShareGroupHeartbeatRequest),
            "streams" => leave!(StreamsGroupHeartbeatRequest),
            _ => {
                let members = vec![LeavingMember { member_id, ..Default::default() }];
                let request =
                    LeaveGroupRequest { group_id: self.id(), members, ..Default::default() };
                self.call(&request, |response| response.error_code).await.map(drop)
            }
        }
    }

    /// Joins the group, and returns once the visitor has an assignment. `id` is set as soon as
    /// there is a member to remove.
    async fn visit(self, id: &mut Str) -> Result<(), Error> {
        if self.info.kind == "classic" {
            return self.visit_classic(id).await;
        }
        *id = format!("{CLIENT_ID}-{:08x}", rng::positive_i32()).into();
        let mut request = ConsumerGroupHeartbeatRequest {
            group_id: self.id(),
            member_id: id.clone(),
            rebalance_timeout_ms: VISITOR_SESSION_MS,
            subscribed_topic_names: Some(self.topics()),
            topic_partitions: Some(Vec::new()),
            ..Default::default()
        };
        loop {
            let response = self.call(&request, |response| response.error_code).await?;
            if response.error_code.is_err()
                || response
                    .assignment
                    .is_some_and(|assignment| !assignment.topic_partitions.is_empty())
            {
                return Ok(());
            }
            request.member_epoch = response.member_epoch;
            sleep(VISITOR_HEARTBEAT).await;
        }
    }

    async fn visit_classic(&self, id: &mut Str) -> Result<(), Error> {
        // Version 0 of a subscription: the topics, and no user data.
        let mut subscription = Writer::new();
        let topics = self.topics();
        subscription.put(&0_i16.to_be_bytes());
        subscription.put_count(Some(topics.len()), false);
        topics.iter().for_each(|topic| subscription.put_string(Some(topic.as_str()), false));
        subscription.put(&0_i32.to_be_bytes());
        let mut join = JoinGroupRequest {
            group_id: self.id(),
            session_timeout_ms: VISITOR_SESSION_MS,
            rebalance_timeout_ms: VISITOR_SESSION_MS,
            protocol_type: Str::from_static("consumer"),
            protocols: vec![JoinGroupProtocol {
                name: self.info.assignor.as_str().into(),
                metadata: subscription.into_bytes(),
                ..Default::default()
            }],
            ..Default::default()
        };
        // The first join only gets the id (KIP-394).
        *id = self.call(&join, |response| response.error_code).await?.member_id;
        join.member_id = id.clone();
        let joined = self.call(&join, |response| response.error_code).await?;
        // If the visitor is the leader, it stops here: it cannot compute an assignment, and the
        // other members would wait for one.
        if joined.error_code.is_err() || joined.leader == *id {
            return Ok(());
        }
        let sync = SyncGroupRequest {
            group_id: self.id(),
            generation_id: joined.generation_id,
            member_id: id.clone(),
            ..Default::default()
        };
        self.call(&sync, |response| response.error_code).await?;
        // The pause lets the other members receive this assignment too.
        sleep(VISITOR_HEARTBEAT).await;
        Ok(())
    }
}

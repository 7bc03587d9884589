//! Hundreds of group members on one cluster of three nodes: how long until each group is whole, what a
//! heartbeat costs, and what memory.
//!
//! `PURLIN_GROUPS` is the number of groups of 50 members, for each of the two protocols. What is printed is
//! for people; what is asserted are facts: every group becomes whole, nobody is put out.

use crate::common::cluster::Cluster;
use crate::common::setting;
use crate::common::wait::Wait;
use purlin_base::protocol::messages::consumer_group_heartbeat::{
    AssignedTopicPartitions, ConsumerGroupHeartbeatRequest,
};
use purlin_base::protocol::messages::find_coordinator::FindCoordinatorRequest;
use purlin_base::protocol::messages::heartbeat::HeartbeatRequest;
use purlin_base::protocol::messages::join_group::{JoinGroupProtocol, JoinGroupRequest};
use purlin_base::protocol::messages::sync_group::{SyncGroupAssignment, SyncGroupRequest};
use purlin_base::protocol::schema::Request;
use purlin_base::protocol::{ErrorCode, Str};
use purlin_client_core::address::Address;
use purlin_client_core::connection::{Connection, ConnectionOptions};
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

const MEMBERS: usize = 50;
const PARTITIONS: i32 = 100;
const TOPIC: &str = "wide";
const TIMEOUT: Duration = Duration::from_secs(300);
const SESSION_MS: i32 = 120_000;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Protocol {
    Classic,
    Consumer,
}

/// One member, once its group is whole.
struct Member {
    link: Link,
    id: Str,
    epoch: i32,
    /// From its first request until it knew its part of the whole group.
    joined: Duration,
}

/// A connection to the coordinator of a group, wherever that is.
struct Link {
    bootstrap: String,
    group: Str,
    connection: Connection,
}

fn options() -> ConnectionOptions {
    ConnectionOptions {
        client_id: "member".to_owned(),
        connect_timeout_ms: 60_000,
        request_timeout_ms: 300_000,
    }
}

async fn connect(bootstrap: &str, group: &Str) -> Connection {
    let address = |text: &str| Address::parse(text).expect("an address");
    let first = bootstrap.split(',').next().expect("a node");
    let any = Connection::open(&address(first), &options(), &Default::default())
        .await
        .expect("connected");
    let request =
        FindCoordinatorRequest { coordinator_keys: vec![group.clone()], ..Default::default() };
    let deadline = Wait::up_to(TIMEOUT).every_ms(100).start();
    loop {
        let response = any.call(&request).await.expect("an answer");
        let row = response.coordinators.first().expect("a row");
        if row.error_code == ErrorCode::None {
            let host_port = format!("{}:{}", row.host, row.port);
            return Connection::open(&address(&host_port), &options(), &Default::default())
                .await
                .expect("connected");
        }
        deadline.pause_async(|| format!("no coordinator: {row:?}")).await;
    }
}

impl Link {
    async fn open(bootstrap: String, group: Str) -> Self {
        let connection = connect(&bootstrap, &group).await;
        Self { bootstrap, group, connection }
    }

    /// Asks the coordinator. On a machine this busy a leadership may move at any time: then the next
    /// one is asked the same, as every client does.
    async fn send_request<R: Request>(
        &mut self,
        request: &R,
        code: fn(&R::Response) -> ErrorCode,
    ) -> R::Response {
        let deadline = Wait::up_to(TIMEOUT).every_ms(100).start();
        loop {
            let response = self.connection.call(request).await.expect("an answer");
            match code(&response) {
                ErrorCode::NotCoordinator
                | ErrorCode::CoordinatorNotAvailable
                | ErrorCode::CoordinatorLoadInProgress => {}
                _ => return response,
            }
            let report = || format!("the coordinator of {} never settles", self.group);
            deadline.pause_async(report).await;
            self.connection = connect(&self.bootstrap, &self.group).await;
        }
    }
}

/// Joins until the whole group is in one generation, and its leader has assigned.
async fn join_classic(mut link: Link) -> Member {
    let begin = Instant::now();
    let mut id = Str::EMPTY;
    loop {
        assert!(begin.elapsed() < TIMEOUT, "{} never gets whole", link.group);
        let request = JoinGroupRequest {
            group_id: link.group.clone(),
            session_timeout_ms: SESSION_MS,
            rebalance_timeout_ms: SESSION_MS,
            member_id: id.clone(),
            protocol_type: Str::from_static("test"),
            protocols: vec![JoinGroupProtocol {
                name: Str::from_static("all"),
                ..Default::default()
            }],
            ..Default::default()
        };
        let joined = link.send_request(&request, |response| response.error_code).await;
        match joined.error_code {
            ErrorCode::None => {}
            // A new coordinator does not know of ids that no generation has had yet.
            ErrorCode::UnknownMemberId => {
                id = Str::EMPTY;
                continue;
            }
            ErrorCode::MemberIdRequired => {
                id = joined.member_id;
                continue;
            }
            other => panic!("JoinGroup: {other:?}"),
        }
        id = joined.member_id.clone();
        let assignments = joined.members.iter().map(|member| SyncGroupAssignment {
            member_id: member.member_id.clone(),
            assignment: i32::try_from(joined.members.len())
                .expect("few")
                .to_be_bytes()
                .to_vec()
                .into(),
            ..Default::default()
        });
        let request = SyncGroupRequest {
            group_id: link.group.clone(),
            generation_id: joined.generation_id,
            member_id: id.clone(),
            protocol_type: Some(Str::from_static("test")),
            protocol_name: joined.protocol_name.clone(),
            assignments: assignments.collect(),
            ..Default::default()
        };
        let synced = link.send_request(&request, |response| response.error_code).await;
        match synced.error_code {
            ErrorCode::RebalanceInProgress
            | ErrorCode::IllegalGeneration
            | ErrorCode::UnknownMemberId => continue,
            ErrorCode::None => {}
            other => panic!("SyncGroup: {other:?}"),
        }
        let epoch = joined.generation_id;
        if synced.assignment[..] == i32::try_from(MEMBERS).expect("few").to_be_bytes() {
            return Member { link, id, epoch, joined: begin.elapsed() };
        }
        // Somebody is missing: they will come, and the group rebalances.
        loop {
            tokio::time::sleep(Duration::from_millis(200)).await;
            let beat = heartbeat(&mut link, &id, epoch).await;
            match beat {
                ErrorCode::None if begin.elapsed() < TIMEOUT => {}
                ErrorCode::None | ErrorCode::RebalanceInProgress => break,
                other => panic!("Heartbeat: {other:?}"),
            }
        }
    }
}

async fn heartbeat(link: &mut Link, id: &Str, epoch: i32) -> ErrorCode {
    let request = HeartbeatRequest {
        group_id: link.group.clone(),
        generation_id: epoch,
        member_id: id.clone(),
        ..Default::default()
    };
    link.send_request(&request, |response| response.error_code).await.error_code
}

/// Which members of a group have their share.
type Whole = Arc<[AtomicBool]>;

/// Joins, and stays until everybody has their share of the partitions: what one has at first may be wanted
/// back for another, and who falls silent meanwhile gives nothing back before its session ends.
async fn join_consumer(mut link: Link, number: usize, whole: Whole) -> Member {
    let deadline = Wait::up_to(TIMEOUT).every_ms(200).start();
    let id = Str::from(format!("member-{number:03}"));
    let mut epoch = 0;
    let mut owned: Vec<AssignedTopicPartitions> = Vec::new();
    let share = usize::try_from(PARTITIONS).expect("small") / MEMBERS;
    loop {
        let joins = epoch == 0;
        let request = ConsumerGroupHeartbeatRequest {
            group_id: link.group.clone(),
            member_id: id.clone(),
            member_epoch: epoch,
            rebalance_timeout_ms: if joins { SESSION_MS } else { -1 },
            subscribed_topic_names: joins.then(|| vec![Str::from_static(TOPIC)]),
            topic_partitions: Some(owned.clone()),
            ..Default::default()
        };
        let response = link.send_request(&request, |response| response.error_code).await;
        assert_eq!(response.error_code, ErrorCode::None, "{:?}", response.error_message);
        epoch = response.member_epoch;
        if let Some(assignment) = response.assignment {
            owned = assignment.topic_partitions;
            // Said at once, so that others get what was given up.
            continue;
        }
        let has_share = owned.iter().map(|topic| topic.partitions.len()).sum::<usize>() == share;
        whole[number % MEMBERS].store(has_share, Ordering::Relaxed);
        if whole.iter().all(|one| one.load(Ordering::Relaxed)) {
            return Member { link, id, epoch, joined: deadline.elapsed() };
        }
        deadline.pause_async(|| format!("{id} never gets its share")).await;
    }
}

/// One heartbeat of a member that lives in its group as it is, and how long the answer took.
async fn beat(member: &mut Member, protocol: Protocol) -> Duration {
    let begin = Instant::now();
    match protocol {
        Protocol::Classic => {
            let code = heartbeat(&mut member.link, &member.id, member.epoch).await;
            assert_eq!(code, ErrorCode::None, "{} was put out", member.id);
        }
        Protocol::Consumer => {
            let request = ConsumerGroupHeartbeatRequest {
                group_id: member.link.group.clone(),
                member_id: member.id.clone(),
                member_epoch: member.epoch,
                ..Default::default()
            };
            let response = member.link.send_request(&request, |response| response.error_code).await;
            assert_eq!(response.error_code, ErrorCode::None, "{} was put out", member.id);
            member.epoch = response.member_epoch;
        }
    }
    begin.elapsed()
}

/// The `share` of the sorted times that lies below, in milliseconds.
fn at(times: &[Duration], share: f64) -> f64 {
    let index = ((times.len() - 1) as f64 * share) as usize;
    times[index].as_secs_f64() * 1e3
}

fn report(what: &str, mut times: Vec<Duration>) {
    times.sort_unstable();
    println!(
        "{what}: {:.1} ms (p50), {:.1} ms (p99), {:.1} ms (max)",
        at(&times, 0.5),
        at(&times, 0.99),
        at(&times, 1.0)
    );
}

/// CPU time of all nodes so far, in seconds.
fn cpu_seconds(cluster: &Cluster) -> f64 {
    let ticks = |pid: u32| {
        let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("the node runs");
        let fields = stat.rsplit_once(')').expect("a name").1.split_whitespace();
        fields.skip(11).take(2).map(|field| field.parse::<f64>().expect("a number")).sum::<f64>()
    };
    cluster.nodes().iter().map(|node| ticks(node.pid())).sum::<f64>() / 100.0
}

fn memory(cluster: &Cluster) -> u64 {
    cluster.nodes().iter().map(crate::common::Node::rss_bytes).sum()
}

async fn live(cluster: &Cluster, groups: usize, protocol: Protocol) {
    let (bootstrap, before) = (cluster.bootstrap(), memory(cluster));
    let mut joining = tokio::task::JoinSet::new();
    let whole: Vec<Whole> =
        (0..groups).map(|_| (0..MEMBERS).map(|_| AtomicBool::new(false)).collect()).collect();
    for number in 0..groups * MEMBERS {
        let group = Str::from(format!("{protocol:?}-{:03}", number / MEMBERS));
        let (bootstrap, whole) = (bootstrap.clone(), whole[number / MEMBERS].clone());
        joining.spawn(async move {
            let link = Link::open(bootstrap, group).await;
            match protocol {
                Protocol::Classic => join_classic(link).await,
                Protocol::Consumer => join_consumer(link, number, whole).await,
            }
        });
    }
    let mut members = joining.join_all().await;
    println!("{protocol:?}: {} members in {groups} groups", members.len());
    report("  whole after", members.iter().map(|member| member.joined).collect());

    let (begin, cpu_before) = (Instant::now(), cpu_seconds(cluster));
    let mut times = Vec::new();
    while begin.elapsed() < Duration::from_secs(1) {
        for some in members.chunks_mut(100) {
            times.extend(
                futures::future::join_all(some.iter_mut().map(|member| beat(member, protocol)))
                    .await,
            );
        }
    }
    let cpu = cpu_seconds(cluster) - cpu_before;
    let count = times.len();
    println!("  {count} heartbeats: {:.3} s of the nodes' CPU for 1,000", cpu * 1e3 / count as f64);
    report("  answered after", times);
    let bytes = memory(cluster).saturating_sub(before) / members.len() as u64;
    println!("  {bytes} bytes of memory for each member, of all nodes together");
    let ids: BTreeSet<(Str, Str)> =
        members.iter().map(|member| (member.link.group.clone(), member.id.clone())).collect();
    assert_eq!(ids.len(), groups * MEMBERS, "each member has an id of its own");
}

// CI has this in `every_client_consumes_through_coordinator_kills`.
#[test]
fn soak_groups_of_fifty_members_become_whole_and_stay_so() {
    let groups = usize::try_from(setting("PURLIN_GROUPS", 4)).expect("a count");
    let mut cluster = Cluster::start(3);
    cluster.create_topic(TOPIC, PARTITIONS, 3, &[]);
    let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().expect("made");
    for protocol in [Protocol::Classic, Protocol::Consumer] {
        runtime.block_on(live(&cluster, groups, protocol));
    }
    cluster.assert_alive();
}

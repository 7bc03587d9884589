//! The words in which the commands and the console describe clients, slow requests and events. The
//! texts hold names that clients chose, so whoever shows them must escape them.

use purlin_admin_api::events::{Actor, Event, SubjectKind, kind};
use purlin_admin_api::load::ClientKey;
use purlin_admin_api::slow::{Request, Stage, WaitedFor};
use purlin_base::ordered::SortDyn as _;
use serde::Serialize;

/// The client's id, or what stands for it in a row.
pub fn client_name(client: &ClientKey) -> &str {
    match client.client_id.as_deref() {
        None => "(changing ids)",
        Some("") => "(none)",
        Some(id) => id,
    }
}

/// The stage in which a slow request spent most time.
pub fn longest_stage(request: &Request) -> Option<Stage> {
    request.stages.iter().max_by(|a, b| a.1.total_cmp(b.1)).map(|(stage, _)| *stage)
}

/// What a slow request spent most of its time waiting for.
pub fn cause_of(request: &Request) -> String {
    let node = request.node;
    match (longest_stage(request), &request.waited_for) {
        (Some(Stage::Followers), Some(WaitedFor::Follower { node })) => {
            format!("the follower on node {node}")
        }
        (Some(Stage::Followers), _) => "the followers".to_owned(),
        (Some(Stage::Sync), _) => format!("the disk of node {node}"),
        (Some(Stage::Append), _) => format!("appends on node {node}"),
        (Some(Stage::Handling), _) => format!("handling {} on node {node}", request.api),
        (Some(Stage::Memory), _) => format!("the memory budget of node {node}"),
        (Some(Stage::Throttle), _) => "a quota".to_owned(),
        (Some(Stage::Send), _) => format!("sending to {}", request.client.host),
        (None, _) => "unknown".to_owned(),
    }
}

/// The slow requests that have one cause.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub struct Cause {
    /// The result of [`cause_of`].
    pub cause: String,
    pub requests: usize,
    pub slowest_ms: f64,
    /// The sum of their times.
    pub total_ms: f64,
}

/// The causes of `requests`, the one that cost most time first. Their number says little, because a
/// busy node keeps as many requests of 20 ms as it does of 20 s.
pub fn causes(requests: &[Request]) -> Vec<Cause> {
    let mut causes: Vec<Cause> = Vec::new();
    for request in requests {
        let cause = cause_of(request);
        match causes.iter_mut().find(|known| known.cause == cause) {
            Some(known) => {
                known.requests += 1;
                known.total_ms += request.total_ms;
                known.slowest_ms = known.slowest_ms.max(request.total_ms);
            }
            None => {
                let total_ms = request.total_ms;
                causes.push(Cause { cause, requests: 1, slowest_ms: total_ms, total_ms });
            }
        }
    }
    causes.sort_dyn_by(|a, b| b.total_ms.total_cmp(&a.total_ms));
    causes
}

/// What an event is about, such as `topic orders`.
pub fn subject_of(event: &Event) -> String {
    let kind = match event.subject.kind {
        SubjectKind::Cluster => "cluster",
        SubjectKind::Node => "node",
        SubjectKind::Topic => "topic",
        SubjectKind::Group => "group",
        SubjectKind::Transaction => "transaction",
        SubjectKind::User => "user",
        SubjectKind::Acl => "ACL",
        SubjectKind::Quota => "quota",
        SubjectKind::Schema => "schema",
        SubjectKind::Mirror => "mirror",
    };
    match event.subject.name.as_str() {
        "" => kind.to_owned(),
        name => format!("{kind} {name}"),
    }
}

/// What an event changed, and why if the cluster acted by itself, such as `retention.ms: default ->
/// 1000`. It is empty if the event's kind says everything.
pub fn change_of(event: &Event) -> String {
    let is_setting = [kind::CONFIG_CHANGED, kind::QUOTA_CHANGED].contains(&event.kind.as_str());
    let unset = if is_setting { "default" } else { "none" };
    let values = match (event.from.as_deref(), event.to.as_deref()) {
        (None, None) => None,
        (None, Some(to)) if !is_setting => Some(to.to_owned()),
        (from, to) => Some(format!("{} -> {}", from.unwrap_or(unset), to.unwrap_or(unset))),
    };
    let change = Vec::from_iter(event.detail.clone().into_iter().chain(values)).join(": ");
    match &event.reason {
        Some(reason) if change.is_empty() => reason.clone(),
        Some(reason) => format!("{change} ({reason})"),
        None => change,
    }
}

/// Who made an event's change.
pub fn actor_of(event: &Event) -> String {
    match &event.actor {
        Actor::User { name, host, .. } => format!("{name} at {host}"),
        Actor::Cluster { node } => format!("the cluster, on node {node}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_admin_api::events::Subject;
    use purlin_base::types::{NodeId, TimestampMs};

    #[test]
    fn the_longest_stage_is_the_cause_and_the_costliest_comes_first() {
        let request = |node, stages: [(Stage, f64); 2]| Request {
            node: NodeId(node),
            time: TimestampMs(0),
            api: "Produce".to_owned(),
            client: ClientKey { client_id: None, user: String::new(), host: String::new() },
            topic: None,
            partition: None,
            total_ms: stages.iter().map(|(_, ms)| ms).sum(),
            stages: stages.into(),
            waited_for: Some(WaitedFor::Follower { node: NodeId(3) }),
            error: None,
        };
        let requests = [
            request(2, [(Stage::Followers, 1.0), (Stage::Sync, 20.0)]),
            request(2, [(Stage::Followers, 1.0), (Stage::Sync, 21.0)]),
            request(2, [(Stage::Followers, 1.0), (Stage::Sync, 22.0)]),
            request(1, [(Stage::Followers, 5.0), (Stage::Throttle, 900.0)]),
            request(1, [(Stage::Followers, 600.0), (Stage::Sync, 4.0)]),
            request(2, [(Stage::Followers, 700.0), (Stage::Sync, 4.0)]),
        ];
        let cause = |cause: &str, requests, slowest_ms, total_ms| {
            let cause = cause.to_owned();
            Cause { cause, requests, slowest_ms, total_ms }
        };
        let expected = [
            cause("the follower on node 3", 2, 704.0, 1308.0),
            cause("a quota", 1, 905.0, 905.0),
            cause("the disk of node 2", 3, 23.0, 66.0),
        ];
        assert_eq!(causes(&requests), expected);
    }

    #[test]
    fn a_change_shows_the_parts_that_its_event_has() {
        for (kind, parts, expected) in [
            (kind::CONFIG_CHANGED, [Some("k"), None, Some("1"), None], "k: default -> 1"),
            (kind::CONFIG_CHANGED, [Some("k"), Some("1"), None, None], "k: 1 -> default"),
            (kind::LEADER_CHANGED, [Some("0"), Some("1"), None, Some("r")], "0: 1 -> none (r)"),
            (kind::TOPIC_CREATED, [None, None, Some("3 partitions"), None], "3 partitions"),
            (kind::NODE_FENCED, [None, None, None, Some("r")], "r"),
        ] {
            let [detail, from, to, reason] = parts.map(|part| part.map(str::to_owned));
            let event = Event {
                sequence: 1,
                time: TimestampMs(0),
                kind: kind.to_owned(),
                subject: Subject { kind: SubjectKind::Cluster, name: String::new() },
                detail,
                from,
                to,
                actor: Actor::Cluster { node: NodeId(1) },
                reason,
            };
            assert_eq!(change_of(&event), expected);
        }
    }
}

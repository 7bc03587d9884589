//! The history of events: what each change gives, its bounds, its records and its queries.

use super::super::events::{Cause, Draft, Occurrence};
use super::super::proposal::{Extension, Proposal};
use super::versions::founded;
use super::*;
use crate::state::configs::ConfigResource;
use purlin_admin_api::events::{Actor, EVENTS_MAX, Event, Page, Query, Subject, SubjectKind, kind};
use purlin_base::types::TopicName;
use purlin_base::types::version::MetadataVersion;
use purlin_security::access::{
    Acl, Change, Entity, Principal, Quota, QuotaKind, ScramCredential, ScramMechanism, Session,
};
use std::collections::BTreeMap;

const NOW: TimestampMs = TimestampMs(1_000);

fn alice() -> Cause {
    let session = Session::new(Principal::user("alice"), [10, 0, 0, 1].into(), "SASL".into());
    Cause::user(&session, Some("tool"))
}

/// Three nodes and a topic `t`, with an empty history.
fn cluster() -> Script {
    let mut script = founded(MetadataVersion::LATEST);
    script.by_hand("t", &[&[1, 2, 3], &[1, 3, 2], &[2, 3, 1]], &[("retention.ms", "1000")]);
    script
}

fn topic(name: &str) -> ConfigResource {
    ConfigResource::Topic(TopicName::new(name).expect("valid"))
}

fn everything() -> Query {
    Query { limit: EVENTS_MAX, ..Query::default() }
}

fn about(name: &str) -> Query {
    let subject = Subject { kind: SubjectKind::Topic, name: name.to_owned() };
    Query { subject: Some(subject), ..everything() }
}

fn of_kind(kind: &str) -> Query {
    Query { kinds: vec![kind.to_owned()], ..everything() }
}

fn line(event: &Event) -> String {
    let parts = [&event.detail, &event.from, &event.to, &event.reason];
    let parts = parts.map(|part| part.as_deref().unwrap_or("-"));
    format!("{} {} | {}", event.kind, event.subject.name, parts.join(" | "))
}

impl Script {
    /// The events of what `change` does for `cause`, each as `kind subject | detail | from | to |
    /// reason`.
    fn events_of(&mut self, cause: Cause, change: impl FnOnce(&mut Self)) -> Vec<String> {
        let after = Some(self.state.history().latest());
        self.origin = Some(cause.into_origin(NodeId(1), NOW));
        change(self);
        self.origin = None;
        self.page(&Query { after, ..everything() }).events.iter().map(line).collect()
    }

    fn page(&self, query: &Query) -> Page {
        self.state.history().page(query, &|_| true)
    }

    fn extend(&mut self, mut extension: Extension) {
        if let Some(origin) = self.origin.clone() {
            extension = Extension::Caused(origin, Box::new(extension.into()));
        }
        self.index += 1;
        Proposal::from(extension).apply(&mut self.state, self.index, &mut Delta::default());
    }

    /// Records `count` events of one kind, as a node's queue does.
    fn flood(&mut self, kind: &str, count: usize, detail: &str) {
        for _ in 0..count {
            let draft = Draft::new(kind, SubjectKind::Topic, self.index);
            self.extend(Extension::RecordEvents(vec![occurrence(draft.detail(detail))]));
        }
    }
}

fn occurrence(draft: Draft) -> Occurrence {
    alice().into_origin(NodeId(1), NOW).attribute(draft)
}

#[test]
fn a_config_change_has_its_user_and_both_values() {
    let mut script = cluster();
    let events = script.events_of(alice(), |script| {
        script.set(topic("t"), "retention.ms", "5");
        script.set(topic("t"), "retention.ms", "5");
        script.set(topic("t"), "retention.ms", "");
        script.drain(3, true);
    });
    assert_eq!(
        events,
        [
            "config_changed t | retention.ms | 1000 | 5 | -",
            "config_changed t | retention.ms | 5 | - | -",
            "node_drained 3 | purlin.drain | - | true | -",
        ]
    );
    let event = script.page(&everything()).events.remove(0);
    let host = "10.0.0.1".to_owned();
    let actor = Actor::User { name: "alice".to_owned(), host, client_id: Some("tool".to_owned()) };
    assert_eq!((event.time, event.actor), (NOW, actor));
}

#[test]
fn topics_give_events_but_refusals_and_dry_runs_do_not() {
    let events = cluster().events_of(alice(), |script| {
        script.refused(|topic| topic.partitions = 0);
        let checked = script.new_topic("checked", 1, 1);
        script.create_or_validate(vec![checked], true).remove(0).expect("valid");
        script.topic("new", 1, 3, &[("retention.ms", "7")]);
        let more = MorePartitions { name: "new".to_owned(), count: 4, assignments: None };
        let topics = vec![more];
        script.apply(Command::CreatePartitions(CreatePartitions { topics, validate_only: false }));
        let topics = vec![TopicSelector::Name("new".to_owned())];
        script.apply(Command::DeleteTopics(DeleteTopics { topics }));
    });
    assert_eq!(
        events,
        [
            "topic_created new | 1 partition, replication factor 3 | - | - | -",
            "partitions_added new | - | 1 | 4 | -",
            "topic_deleted new | 4 partitions, replication factor 3 | - | - | -",
        ]
    );
}

#[test]
fn a_fencing_explains_its_elections() {
    let mut script = cluster();
    let cause = Cause::of_nodes(vec![(NodeId(1), "it died".to_owned())]);
    assert_eq!(
        script.events_of(cause, |script| script.fence(1)),
        [
            "node_fenced 1 | - | - | - | it died",
            "isr_shrunk t | partitions 0-2 | nodes 1, 2, 3 | nodes 2, 3 | node 1: it died",
            "leader_changed t | partition 0 | node 1 | node 2 | node 1: it died",
            "leader_changed t | partition 1 | node 1 | node 3 | node 1: it died",
        ]
    );
    let events = script.events_of(Cause::default(), |script| {
        script.change(1, false, false).expect("unfences");
        script.isr("t", 2, &[2, 3, 1]);
    });
    assert_eq!(
        events,
        [
            "node_unfenced 1 | - | - | - | -",
            "isr_expanded t | partition 2 | nodes 2, 3 | nodes 1, 2, 3 | a follower caught up with \
             the leader",
        ]
    );
}

#[test]
fn an_unclean_election_is_marked() {
    let mut script = cluster();
    script.by_hand("u", &[&[1, 2]], &[("min.insync.replicas", "1")]);
    script.isr("u", 0, &[1]);
    script.fence(1);
    let events = script.events_of(alice(), |script| {
        let partitions = Some(vec![("u".to_owned(), PartitionIndex(0))]);
        script
            .apply(Command::ElectLeaders(ElectLeaders { kind: ElectionKind::Unclean, partitions }));
    });
    assert_eq!(events, ["unclean_election u | partition 0 | none | node 2 | -"]);
}

#[test]
fn a_reassignment_starts_and_then_finishes_or_is_cancelled() {
    let mut script = cluster();
    script.by_hand("m", &[&[1, 2]], &[]);
    let events = script.events_of(alice(), |script| {
        script.reassign("m", 0, Some(&[1, 3])).expect("starts");
        script.reassign("m", 0, None).expect("cancels");
        script.reassign("m", 0, Some(&[1, 3])).expect("starts");
        script.isr("m", 0, &[1, 2, 3]);
    });
    assert_eq!(
        events,
        [
            "reassignment_started m | partition 0 | nodes 1, 2 | nodes 1, 3 | -",
            "reassignment_cancelled m | partition 0 | nodes 1, 3 | nodes 1, 2 | -",
            "reassignment_started m | partition 0 | nodes 1, 2 | nodes 1, 3 | -",
            "isr_expanded m | partition 0 | nodes 1, 2 | nodes 1, 3 | -",
            "reassignment_finished m | partition 0 | nodes 1, 2 | nodes 1, 3 | -",
        ]
    );
}

#[test]
fn changes_of_access_name_no_credential_and_count_once() {
    let acl = Acl::from_wire((2, 3, "t"), ("User:bob", "*", 3, 3)).expect("valid");
    let entity = Entity::from_parts([("user", Some("bob"))]).expect("valid");
    let rate = QuotaKind::Fetch.rate(100.0).expect("valid");
    let [salt, stored_key, server_key] = [(); 3].map(|()| b"secret".to_vec());
    let credential = ScramCredential { salt, stored_key, server_key, iterations: 4_096 };
    let user = "bob".to_owned();
    let changes = vec![
        Change::AddAcl(acl.clone()),
        Change::AddAcl(acl.clone()),
        Change::SetCredential { user, mechanism: ScramMechanism::Sha512, credential },
        Change::SetQuota(Quota { entity, kind: QuotaKind::Fetch, rate }),
    ];
    let removals = changes.iter().map(Change::removal).collect();
    let events = cluster().events_of(alice(), |script| {
        for changes in [changes.clone(), changes, removals] {
            script.extend(Extension::AlterAccess(changes));
        }
    });
    assert_eq!(
        events,
        [
            &format!("acl_added User:bob | {acl} | - | - | -"),
            "user_changed bob | SCRAM-SHA-512 password set | - | - | -",
            "quota_changed user \"bob\" | consumer_byte_rate | - | 100 | -",
            &format!("acl_removed User:bob | {acl} | - | - | -"),
            "user_deleted bob | - | - | - | -",
            "quota_changed user \"bob\" | consumer_byte_rate | 100 | - | -",
        ]
    );
}

#[test]
fn a_mirror_gives_events_without_its_login() {
    let settings = |password: &str| mirror::Settings {
        from: "east:9092".to_owned(),
        login: mirror::Login(vec![("sasl.password".to_owned(), password.to_owned())]),
        ..mirror::Settings::default()
    };
    let created = mirror::Mirror { settings: settings("first"), ..mirror::Mirror::default() };
    let entry = |step| Extension::Mirror(mirror::Change { mirror: "m".to_owned(), step });
    let events = cluster().events_of(alice(), |script| {
        script.extend(entry(mirror::Step::Create(Box::new(created), Vec::new())));
        script.extend(entry(mirror::Step::Configure(settings("second"))));
        script.extend(entry(mirror::Step::Pause));
    });
    assert_eq!(
        events,
        [
            "mirror_changed m | created | - | all topics of east:9092 | -",
            "mirror_changed m | login replaced | - | - | -",
            "mirror_changed m | paused | - | - | -",
        ]
    );
    let wrapped = |extension: Extension| {
        let origin = alice().into_origin(NodeId(1), NOW);
        Proposal::from(Extension::Caused(origin, Box::new(extension.into())))
    };
    assert!(wrapped(entry(mirror::Step::Configure(settings("x")))).clear_login());
    assert!(wrapped(Extension::AlterAccess(Vec::new())).changes_access());
}

#[test]
fn ten_thousand_elections_give_few_events_which_a_filter_by_topic_still_finds() {
    let mut script = founded(MetadataVersion::LATEST);
    let topics = (0..250).map(|number| {
        let mut topic = script.new_topic(&format!("t{number}"), -1, -1);
        let replicas = vec![NodeId(1), NodeId(2)];
        topic.assignments =
            (0..40).map(|index| (PartitionIndex(index), replicas.clone())).collect();
        topic
    });
    let topics = topics.collect();
    assert!(script.create(topics).iter().all(Result::is_ok));
    let events = script.events_of(Cause::rule("why"), |script| script.fence(1));
    assert_eq!(events.len(), 1 + 2 * 101);
    let elections = |name: &str| {
        let query = Query { kinds: vec![kind::LEADER_CHANGED.to_owned()], ..about(name) };
        script.page(&query).events.iter().map(line).collect::<Vec<_>>()
    };
    let summary = "leader_changed  | 6000 further partitions, which are not listed | - | - | why";
    assert_eq!(
        elections("t0"),
        ["leader_changed t0 | partitions 0-39 | node 1 | node 2 | why", summary]
    );
    assert_eq!(elections("t249"), [summary]);
}

#[test]
fn a_storm_discards_only_events_of_its_own_class() {
    let mut script = cluster();
    script.events_of(alice(), |script| script.set(topic("t"), "retention.ms", "5"));
    assert_eq!(script.page(&everything()).complete_since, None);
    script.flood(kind::TOPIC_CREATED, 1_100, "");
    script.flood(kind::LEADER_CHANGED, 4_100, "");
    script.events_of(Cause::rule("a mirror"), |script| {
        (0..1_100).for_each(|ms| script.set(topic("t"), "retention.ms", &ms.to_string()));
    });
    assert_eq!(script.state.history().after(0).len(), 1 + 1_000 + 4_000 + 1_000);
    let by_alice = Query { user: Some("User:alice".to_owned()), ..about("t") };
    let kept: Vec<_> = script.page(&by_alice).events.iter().map(line).collect();
    assert_eq!(kept, ["config_changed t | retention.ms | 1000 | 5 | -"]);
    assert_eq!(script.page(&of_kind(kind::TOPIC_CREATED)).complete_since, Some(TimestampMs(1_001)));
    assert_eq!(script.page(&of_kind(kind::ACL_ADDED)).complete_since, None);
}

#[test]
fn long_texts_are_cut_and_count_against_the_bytes_of_their_class() {
    let mut script = cluster();
    // The names of the subjects, and so the events, are all of one length.
    script.index = 1_000;
    script.flood(kind::OFFSETS_RESET, 1_000, &"é".repeat(5_000));
    let events = script.page(&everything()).events;
    let bytes = codec::encoded_bytes(script.state.history().after(0)[0].1);
    assert_eq!(events.len(), 512_000 / bytes);
    let detail = events[0].detail.as_deref().expect("set");
    assert!(detail.len() <= 512 && detail.ends_with("é…"), "{detail}");
}

#[test]
fn a_repeated_batch_is_recorded_once() {
    let mut script = cluster();
    let deleted = |name| occurrence(Draft::new(kind::GROUP_DELETED, SubjectKind::Group, name));
    script.extend(Extension::RecordEvents(vec![deleted("a")]));
    script.extend(Extension::RecordEvents(vec![deleted("a"), deleted("b")]));
    let events = script.page(&everything()).events;
    let found: Vec<_> = events.iter().map(|event| (event.sequence, &*event.subject.name)).collect();
    assert_eq!(found, [((script.index - 1) * 1_000, "a"), (script.index * 1_000, "b")]);
}

#[test]
fn pages_go_both_ways_and_hidden_events_do_not_use_up_the_limit() {
    let mut script = cluster();
    script.flood(kind::TOPIC_CREATED, 3, "");
    script.flood(kind::TOPIC_DELETED, 3, "");
    let numbers = |page: Page| {
        (page.events.iter().map(|event| event.sequence).collect::<Vec<_>>(), page.has_more)
    };
    let (all, _) = numbers(script.page(&everything()));
    let two = Query { limit: 2, ..Query::default() };
    assert_eq!(numbers(script.page(&two)), (all[4..].to_vec(), true));
    let older = Query { before: Some(all[2]), ..two.clone() };
    assert_eq!(numbers(script.page(&older)), (all[..2].to_vec(), false));
    let newer = Query { after: Some(all[0]), ..two.clone() };
    assert_eq!(numbers(script.page(&newer)), (all[1..3].to_vec(), true));
    let visible = script.state.history().page(&two, &|event| event.kind() == kind::TOPIC_CREATED);
    assert_eq!(visible.latest, all[5]);
    assert_eq!(numbers(visible), (all[1..3].to_vec(), true));
    let later = Query { since: Some(TimestampMs(NOW.0 + 1)), ..everything() };
    assert_eq!(script.page(&later).events, []);
}

#[test]
fn the_store_and_snapshots_keep_the_history_and_the_digest_ignores_it() {
    let records = |state: &State| {
        let mut all = BTreeMap::new();
        record::visit(state, |key, value| assert!(all.insert(key, value).is_none()));
        all
    };
    let mut script = cluster();
    let digest = record::digest(&script.state);
    // The steps fill a class, discard its first events, discard one more, and replace them all.
    for (count, changed) in [(1_000, 1_000), (2, 5), (1, 2), (1_500, 2_000)] {
        let before = script.state.clone();
        script.flood(kind::TOPIC_CREATED, count, "");
        let mut stored = records(&before);
        let changes = record::changes(&before, &script.state, &Delta::default());
        assert_eq!(changes.len(), changed);
        for change in changes {
            assert_eq!(stored.remove(&change.key), change.before);
            stored.extend(change.after.map(|value| (change.key, value)));
        }
        assert_eq!(stored, records(&script.state));
        let mut loader = record::Loader::default();
        stored.iter().try_for_each(|(key, value)| loader.add(key, value)).expect("records");
        assert_eq!(loader.finish().expect("a state"), script.state);
    }
    assert_eq!(record::digest(&script.state), digest);
    let recovered = super::super::forced::recover(&script.state, NodeId(1), &[NodeId(1)].into());
    assert_eq!(recovered.history(), script.state.history());
}

#[test]
fn the_stored_format_is_stable() {
    let draft = Draft::new("k", SubjectKind::Group, "g").in_topic("t").detail("d");
    let event = occurrence(draft.was(Some("f")).became(Some("o")).because("r"));
    let user = r"\xfb\xd0\x07\x00\x05alice\x0810.0.0.1\x01\x04tool";
    assert_eq!(
        codec::encode(2, &event).escape_ascii().to_string(),
        format!(r"\x02{user}\x01k\x03\x01g\x01\x01t\x01\x01d\x01\x01f\x01\x01o\x01\x01r\x00")
    );
    let origin = Cause::of_nodes(vec![(NodeId(3), "r".to_owned())]).into_origin(NodeId(1), NOW);
    let inner = Box::new(Extension::RecordEvents(Vec::new()).into());
    let entry = Proposal::from(Extension::Caused(origin, inner));
    let bytes = codec::encode(2, &entry);
    assert_eq!(
        bytes.escape_ascii().to_string(),
        r"\x02\x80\x12\xfb\xd0\x07\x01\x02\x01\tnode 3: r\x01\x06\x01r\x80\x13\x00"
    );
    assert_eq!(codec::decode(2, &bytes), Ok(entry));
}

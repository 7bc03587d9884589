//! `purlin cluster backup` and `restore`, between clusters of real processes.

mod age;
mod extensions;
mod selection;
mod tier;

use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::direct::{self, Direct, PRODUCE_VERSION};
use crate::common::load::{Load, Plan, Start, Watch, native};
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{Node, scratch, send_signal};
use bytes::Bytes;
use purlin_base::protocol::messages::delete_records::{
    DeleteRecordsPartition, DeleteRecordsRequest, DeleteRecordsTopic,
};
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use purlin_base::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_base::protocol::messages::produce::ProduceRequest;
use purlin_base::protocol::records::{BatchHeader, BatchIter};
use purlin_base::protocol::{ErrorCode, Str};
use purlin_base::types::{LeaderEpoch, Offset, PartitionIndex};
use purlin_client_core::admin::{Admin, ConfigChange, Resource};
use purlin_client_core::producer::TransactionVersion;
use purlin_client_core::{ProducerRecord, TransactionOptions, TransactionalProducer};
use serde_json::Value;
use std::collections::BTreeMap;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const WAIT: Wait = Wait::up_to(LIMIT);

/// Records by partition and offset, with timestamp, key, headers and value.
type Records = BTreeMap<(i64, i64), Value>;

fn command(bootstrap: &str, line: &str) -> Command {
    purlin_at(bootstrap, &line.split(' ').collect::<Vec<_>>())
}

fn text(cluster: &Cluster, line: &str) -> String {
    well_text(&mut command(&cluster.bootstrap(), line))
}

/// `purlin cluster VERB [FLAGS] DIR`.
fn transfer(cluster: &Cluster, line: &str, dir: &Path) -> Command {
    let mut command = command(&cluster.bootstrap(), &format!("cluster {line} -o json"));
    command.arg(dir);
    command
}

fn report(cluster: &Cluster, line: &str, dir: &Path) -> Value {
    serde_json::from_str(&well_text(&mut transfer(cluster, line, dir))).expect("JSON")
}

fn assert_refused(cluster: &Cluster, line: &str, dir: &Path, reason: &str) {
    let output = finish(&mut transfer(cluster, line, dir));
    assert!(output.code == 1 && output.all().contains(reason), "{line}: {}", output.all());
}

fn spawn(cluster: &Cluster, line: &str, dir: &Path) -> Guard {
    Guard(transfer(cluster, line, dir).stdout(Stdio::null()).spawn().expect("the binary runs"))
}

fn assert_succeeds(mut child: Guard) {
    WAIT.until("the command ends", || child.0.try_wait().expect("a child").is_some());
    assert!(child.0.wait().expect("a child").success());
}

fn admin<T>(cluster: &Cluster, work: impl AsyncFnOnce(Admin) -> T) -> T {
    block_on(async { work(Admin::new(native::connect(&cluster.bootstrap(), LIMIT).await)).await })
}

fn produce(cluster: &Cluster, line: &str, lines: impl Iterator<Item = String>) {
    let dir = scratch("backup-input-");
    let file = dir.path().join("input");
    std::fs::write(&file, lines.map(|line| line + "\n").collect::<String>()).expect("written");
    well_text(command(&cluster.bootstrap(), &format!("produce -q {line}")).arg(file));
}

fn numbered(numbers: Range<u32>) -> impl Iterator<Item = String> {
    numbers.map(|number| format!("key-{number}:{number:0100}"))
}

fn parse(jsonl: &str) -> Records {
    let record = |line| {
        let record: Value = serde_json::from_str(line).expect("JSON");
        let number = |key| record[key].as_i64().expect("a number");
        ((number("partition"), number("offset")), record.clone())
    };
    jsonl.lines().map(record).collect()
}

fn records(cluster: &Cluster, topic: &str) -> Records {
    parse(&text(cluster, &format!("consume {topic} --from-beginning -e -q -o jsonl")))
}

/// The log start and end of each partition.
fn bounds(cluster: &Cluster, topic: &str) -> BTreeMap<i32, (Offset, Offset)> {
    admin(cluster, async |admin| admin.offsets(topic).await).expect("offsets")
}

fn configs(cluster: &Cluster, resource: &Resource) -> Vec<(String, Option<String>)> {
    let all = admin(cluster, async |admin| admin.describe_configs(resource, false).await);
    let source = if *resource == Resource::Broker(None) { "cluster" } else { "topic" };
    let set = all.expect("configs").into_iter().filter(|entry| entry.source == source);
    set.map(|entry| (entry.name, entry.value)).collect()
}

fn set_cluster_config(cluster: &Cluster, key: &str, value: &str) {
    let change = [ConfigChange::Set(key.to_owned(), value.to_owned())];
    let resource = Resource::Broker(None);
    admin(cluster, async |admin| admin.alter_configs(&resource, &change, false).await)
        .expect("set");
}

fn topics(cluster: &Cluster) -> Vec<String> {
    let all = admin(cluster, async |admin| admin.all_topics().await).expect("metadata").topics;
    all.into_keys().filter(|name| !name.starts_with("__")).collect()
}

fn assert_same_topics(source: &Cluster, target: &Cluster) {
    assert_eq!(topics(source), topics(target));
    for topic in topics(source) {
        assert_eq!(bounds(source, &topic), bounds(target, &topic), "{topic}");
        assert!(records(source, &topic) == records(target, &topic), "{topic}: the records differ");
        let resource = Resource::Topic(topic);
        assert_eq!(configs(source, &resource), configs(target, &resource));
    }
}

fn direct(cluster: &Cluster) -> Direct {
    Direct::connect(cluster.nodes()[0].bootstrap(), LIMIT).expect("connected")
}

/// On a single node.
fn delete_records(cluster: &Cluster, topic: &str, partition: i32, offset: i64) {
    let (partition_index, offset) = (PartitionIndex(partition), Offset(offset));
    let partitions = vec![DeleteRecordsPartition { partition_index, offset, ..Default::default() }];
    let topics =
        vec![DeleteRecordsTopic { name: Str::from(topic), partitions, ..Default::default() }];
    let request = DeleteRecordsRequest { topics, timeout_ms: 60_000, ..Default::default() };
    let response = direct(cluster).call(&request, 2).expect("a response");
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::None);
}

fn chunk_files(dir: &Path) -> Vec<PathBuf> {
    let list = |dir: PathBuf| std::fs::read_dir(dir).into_iter().flatten().flatten();
    let files = list(dir.join("records")).flat_map(|topic| list(topic.path()));
    files.map(|file| file.path()).collect()
}

// CI has this in `group_offsets_stay_within_the_saved_records`,
// `a_backup_in_a_bucket_follows_a_failover_and_keeps_a_compacted_transactional_table` and
// `every_replica_shows_one_history_after_an_old_copy_returns`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_backup_under_load_restores_identically_and_its_group_skips_nothing() {
    let (mut source, dir) = (Cluster::start(3), scratch("backup-"));
    source.create_topic("t", 4, 3, &[("min.insync.replicas", "2")]);
    let bootstrap = source.bootstrap();
    let load = Load::start(&bootstrap, Plan { rate: 300, ..Plan::native("t", 4) }, Start::now());
    // Commits right behind the producer, so its offsets are as new as the saved records.
    let group = Watch::start(move |stop| {
        block_on(async {
            let admin = Admin::new(native::connect(&bootstrap, LIMIT).await);
            while !stop.load(Ordering::SeqCst) {
                if let Ok(bounds) = admin.offsets("t").await {
                    let ends = bounds.iter().map(|(index, it)| (("t".to_owned(), *index), it.1));
                    let _ = admin.commit("fast", &ends.collect()).await;
                }
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        });
    });
    load.wait_for_more(400, LIMIT);
    let consume = "consume t -g g --from-beginning -q -o jsonl";
    let mut seen = parse(&text(&source, &format!("{consume} -n 150")));
    let acknowledged = load.acknowledged();

    // A broker fails in the middle of the first run.
    let first = spawn(&source, "backup --max-rate 100000", dir.path());
    WAIT.until("a chunk file", || !chunk_files(dir.path()).is_empty());
    let leader = source.view().expect("metadata")[&("t".to_owned(), 0)].leader.expect("a leader");
    source.node(leader).kill_nine();
    assert_succeeds(first);
    load.wait_for_more(100, LIMIT);
    let second = report(&source, "backup", dir.path());
    load.wait_for_more(20, LIMIT);
    load.stop();
    group.stop();
    assert_eq!((&second["snapshot"], &second["groups"]), (&2.into(), &2.into()), "{second}");
    let count = |key: &str| second[key].as_u64().expect("a count");
    assert!(count("copied_records") + acknowledged <= count("records"), "incremental: {second}");

    let target = Cluster::start(1);
    report(&target, "restore", dir.path());
    let (restored, ends) = (records(&target, "t"), bounds(&target, "t"));
    let mut expected = records(&source, "t");
    assert!(expected.len() > restored.len(), "the load outlasted the backup");
    expected.retain(|(partition, offset), _| *offset < ends[&(*partition as i32)].1.0);
    assert!(restored == expected, "the records differ");
    assert_eq!(restored.len() as u64, count("records"));

    let committed = admin(&target, async |admin| admin.committed("g").await).expect("offsets");
    assert!(committed.values().all(|entry| entry.leader_epoch == LeaderEpoch::NONE));
    let rest = parse(&text(&target, &format!("{consume} -e")));
    assert_eq!(rest.len(), restored.len() - 150, "the group resumes where it was");
    seen.extend(rest);
    assert!(seen == restored, "the group skipped records");

    // The target allocates the source's producer id again. Its sequences must not be duplicates.
    produce(&target, "t -p 0", numbered(0..3));
    assert_eq!(bounds(&target, "t")[&0].1, ends[&0].1.plus(3));
    let fast = text(&target, "consume t -g fast -e -q -o jsonl");
    assert!(parse(&fast).contains_key(&(0, ends[&0].1.0)), "the group skipped a new record");
}

// CI has this in `only_chunks_that_still_fit_the_log_are_inherited`, `both_commands_resume_after_kill_nine` and
// `a_backup_in_a_bucket_survives_a_kill_and_an_outage_and_restores_records_groups_and_schemas`.
#[test]
#[ignore = "tests/tier long"]
fn soak_increments_follow_every_change_and_restore_durably_on_more_nodes() {
    let source = Cluster::start_with(1, &["--set", "log.cleaner.backoff.ms=20"]);
    let dir = scratch("backup-");
    set_cluster_config(&source, "message.max.bytes", "2000000");
    source.create_topic("plain", 3, 1, &[("retention.ms", "-1")]);
    source.create_topic("stamped", 1, 1, &[("message.timestamp.type", "LogAppendTime")]);
    source.create_topic("recreated", 2, 1, &[("write.caching", "true")]);
    source.create_topic("dropped", 1, 1, &[]);
    let compacted = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "50"),
        ("delete.retention.ms", "0"),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    source.create_topic("table", 1, 1, &compacted);
    for codec in ["none", "gzip", "snappy", "lz4", "zstd"] {
        let line = format!("plain -p 0 -K : -H codec={codec} -z {codec} --timestamp 2020-01-02");
        produce(&source, &line, numbered(0..20));
    }
    for topic in ["plain -p 1", "stamped", "recreated -p 1", "dropped", "table"] {
        produce(&source, &format!("{topic} -K :"), numbered(0..30));
    }
    report(&source, "backup", dir.path());
    let dropped = records(&source, "dropped");

    // The log starts within a batch, and at the end.
    delete_records(&source, "plain", 0, 27);
    produce(&source, "plain -p 1", numbered(30..40));
    delete_records(&source, "plain", 1, 40);
    admin(&source, async |admin| {
        admin.add_partitions("plain", 4).await.expect("added");
        admin.delete_topic("dropped").await.expect("deleted");
        admin.delete_topic("recreated").await.expect("deleted");
    });
    source.create_topic("recreated", 2, 1, &[("write.caching", "true")]);
    produce(&source, "recreated -p 1", numbered(100..150));
    produce(&source, "plain -p 3", numbered(0..5));
    // The backup never sees this tombstone, but has the record that it deletes.
    produce(&source, "table -K : -Z", ["key-3:".to_owned(), "key-5:new".to_owned()].into_iter());
    let mut round = 100;
    WAIT.until("compaction removes the tombstone", || {
        round += 1;
        produce(&source, "table -K :", numbered(round..round + 1));
        records(&source, "table").values().all(|record| record["key"] != "key-3")
    });
    report(&source, "backup", dir.path());
    assert_eq!(report(&source, "backup", dir.path())["copied_bytes"], 0);

    let mut target = Cluster::start(3);
    report(&target, "restore -r 3", dir.path());
    target.nodes_mut().iter_mut().for_each(Node::kill_soon);
    target.nodes_mut().iter_mut().for_each(Node::kill_nine);
    target.restart_all();
    target.wait_in_sync(LIMIT);
    assert!(target.view().expect("metadata").values().all(|it| it.replicas.len() == 3));
    assert_same_topics(&source, &target);
    let cluster_wide = Resource::Broker(None);
    assert_eq!(configs(&source, &cluster_wide), configs(&target, &cluster_wide));
    // A follower has the records and the log start too.
    let leader = target.view().expect("metadata")[&("plain".to_owned(), 0)].leader.expect("led");
    target.node(leader).kill_nine();
    let others = target.bootstrap_without(&[leader]);
    target.wait_until_at(&others, "a failover", LIMIT, |view| {
        view.values().all(|it| it.leader.is_some_and(|node| node != leader))
    });
    assert_eq!(bounds(&target, "plain"), bounds(&source, "plain"));
    assert!(records(&target, "plain") == records(&source, "plain"));
    drop(target);

    let earlier = Cluster::start(1);
    report(&earlier, "restore --snapshot 1", dir.path());
    assert!(records(&earlier, "dropped") == dropped);

    let files = chunk_files(dir.path()).len();
    report(&source, "backup --keep 1", dir.path());
    assert!(chunk_files(dir.path()).len() < files);
    let verified = report(&source, "backup --verify", dir.path());
    assert_eq!(verified["snapshots"].as_array().expect("a list").len(), 1);
}

#[test]
#[ignore = "tests/tier long"]
fn both_commands_resume_after_kill_nine() {
    let (source, dir) = (Cluster::start(1), scratch("backup-"));
    source.create_topic("a", 1, 1, &[]);
    source.create_topic("b", 1, 1, &[("cleanup.policy", "compact")]);
    produce(&source, "a -K : --batch-bytes 2000", numbered(0..300));
    produce(&source, "b -K : --batch-bytes 2000", numbered(0..20_000));
    text(&source, "consume a -g g --from-beginning -q -n 10");

    // At this rate `a` takes a second, and `b` a minute.
    let backup = spawn(&source, "backup --max-rate 40000", dir.path());
    let pending = || std::fs::read_to_string(dir.path().join("pending")).unwrap_or_default();
    WAIT.until("a checkpoint with a chunk", || pending().contains("crc32c"));
    assert_refused(&source, "backup", dir.path(), "is in use by process");
    assert_refused(&source, "restore", dir.path(), "is in use by process");
    drop(backup);
    let mut target = Cluster::start(3);
    assert_refused(&target, "restore", dir.path(), "is incomplete");
    let resumed = report(&source, "backup", dir.path());
    assert_eq!((&resumed["resumed"], &resumed["records"]), (&true.into(), &20_300.into()));
    assert!(resumed["copied_records"].as_u64() < Some(20_300), "{resumed}");

    let end = |target: &Cluster| {
        let bounds = admin(target, async |admin| admin.offsets("b").await);
        bounds.ok().and_then(|bounds| bounds.get(&0).map(|it| it.1.0)).unwrap_or(0)
    };
    let restore = spawn(&target, "restore -r 3 --max-rate 40000", dir.path());
    WAIT.until("restored records", || end(&target) > 0);
    // The restore outlives its partition's leader.
    let leader = target.view().expect("metadata")[&("b".to_owned(), 0)].leader.expect("a leader");
    target.node(leader).kill_nine();
    let others = target.bootstrap_without(&[leader]);
    target.wait_until_at(&others, "a failover", LIMIT, |view| {
        view[&("b".to_owned(), 0)].leader.is_some_and(|node| node != leader)
    });
    let before = end(&target);
    WAIT.until("more restored records", || end(&target) > before);
    drop(restore);
    target.restart(leader);

    let input = scratch("backup-input-");
    std::fs::write(input.path().join("input"), "value\n").expect("written");
    let mut producer = command(&target.bootstrap(), "produce b -k key");
    let rejected = finish(producer.arg(input.path().join("input")));
    assert!(rejected.all().contains("read-only until"), "{}", rejected.all());
    target.wait_for_output(&["cluster", "health"], "read-only until restored");
    assert_refused(&target, "backup", scratch("backup-").path(), "is being restored");
    report(&source, "backup", dir.path());
    assert_refused(&target, "restore", dir.path(), "--snapshot 1");

    let resumed = report(&target, "restore --snapshot 1", dir.path());
    assert_eq!(resumed["resumed"], true);
    assert!(resumed["sent_bytes"].as_u64() < resumed["bytes"].as_u64(), "{resumed}");
    assert_same_topics(&source, &target);
    assert_eq!(parse(&text(&target, "consume a -g g -e -q -o jsonl")).len(), 290);
    produce(&target, "b -K :", numbered(0..1));
}

#[test]
#[ignore = "tests/tier long"]
fn a_bad_backup_or_a_conflict_is_refused_before_anything_changes() {
    let (source, target, dir) = (Cluster::start(1), Cluster::start(1), scratch("backup-"));
    let dir = dir.path();
    for topic in ["a", "b"] {
        source.create_topic(topic, 1, 1, &[]);
        produce(&source, topic, numbered(0..50));
    }
    set_cluster_config(&source, "message.max.bytes", "2000000");
    assert_refused(&target, "restore", dir, "there is no backup");
    std::fs::write(dir.join("notes"), "mine").expect("written");
    assert_refused(&source, "backup", dir, "is not empty");
    std::fs::remove_file(dir.join("notes")).expect("removed");
    report(&source, "backup", dir);
    assert_refused(&target, "backup", dir, "holds a backup of cluster");
    assert_refused(&source, "restore", dir, "already has topics of the backup: 'a', 'b'");

    let untouched = configs(&target, &Resource::Broker(None));
    let manifests = [dir.join("index"), dir.join("snapshots/000001")];
    for file in chunk_files(dir).into_iter().chain(manifests) {
        let intact = std::fs::read(&file).expect("read");
        let mut flipped = intact.clone();
        flipped[intact.len() / 2] ^= 1;
        for bytes in [&flipped[..], &intact[..intact.len() - 1]] {
            std::fs::write(&file, bytes).expect("written");
            assert_refused(&target, "restore", dir, "the backup is corrupt");
        }
        std::fs::remove_file(&file).expect("removed");
        assert_refused(&target, "restore", dir, "the file is missing");
        assert_refused(&target, "backup --verify", dir, "the file is missing");
        std::fs::write(&file, intact).expect("written");
    }
    assert_refused(&target, "restore --snapshot 7", dir, "has no snapshot 7");
    assert_refused(&target, "restore -r 2", dir, "INVALID_REPLICATION_FACTOR");
    assert_refused(&target, "restore -c retention.ms=soon", dir, "INVALID_CONFIG");
    assert_eq!(report(&target, "restore --dry-run", dir)["records"], 100);
    assert_eq!(topics(&target), [""; 0]);
    target.create_topic("b", 1, 1, &[]);
    assert_refused(&target, "restore", dir, "already has topics of the backup: 'b'");
    assert_eq!(topics(&target), ["b"]);
    assert_eq!(configs(&target, &Resource::Broker(None)), untouched);

    // Only a topic that a restore has marked accepts batches with their own offsets.
    let info = admin(&target, async |admin| admin.topic("b").await).expect("metadata");
    let mut request: ProduceRequest = direct::produce("b", 0, "value", 60_000);
    request.topic_data[0].topic_id = info.id;
    request.unknown_tagged_fields.push(10_001, Bytes::new());
    let response = direct(&target).call(&request, PRODUCE_VERSION + 1).expect("a response");
    let code = response.responses[0].partition_responses[0].error_code;
    assert_eq!(code, ErrorCode::PolicyViolation);

    // The next backup replaces a lost file.
    std::fs::remove_file(&chunk_files(dir)[0]).expect("removed");
    assert_eq!(report(&source, "backup", dir)["copied_records"], 50);
    assert_eq!(report(&source, "backup --full", dir)["copied_records"], 100);
    admin(&target, async |admin| admin.delete_topic("b").await).expect("deleted");
    report(&target, "restore --snapshot 2", dir);
    assert_same_topics(&source, &target);
}

#[test]
#[ignore = "tests/tier long"]
fn a_partition_that_lost_records_is_copied_again() {
    let (mut source, dir) = (Cluster::start(3), scratch("backup-"));
    let unclean = [("unclean.leader.election.enable", "true"), ("min.insync.replicas", "1")];
    source.create_topic("t", 1, 2, &unclean);
    let key = ("t".to_owned(), 0);
    let state = source.view().expect("metadata").remove(&key).expect("the partition");
    let leader = state.leader.expect("a leader");
    let follower = *state.replicas.iter().find(|node| **node != leader).expect("a follower");
    produce(&source, "t", numbered(0..10));
    source.node(follower).terminate();
    produce(&source, "t", numbered(10..20));
    report(&source, "backup", dir.path());

    source.node(leader).kill_nine();
    source.restart(follower);
    let others = source.bootstrap_without(&[leader]);
    source.wait_until_at(&others, "an unclean election", LIMIT, |view| {
        view[&key].leader == Some(follower)
    });
    produce(&source, "t", numbered(100..130));
    let second = report(&source, "backup", dir.path());
    assert!(second["warnings"].to_string().contains("t-0 has lost records"), "{second}");

    let target = Cluster::start(1);
    report(&target, "restore", dir.path());
    assert_eq!(records(&target, "t").len(), 40);
    assert_same_topics(&source, &target);
}

#[test]
#[ignore = "tests/tier long"]
fn configs_and_offset_metadata_are_restored_and_the_targets_own_configs_stay() {
    const GROUP: i8 = 32;
    let source = Cluster::start_with(1, &["--set", "log.retention.hours=24"]);
    let (target, dir) = (Cluster::start(1), scratch("backup-"));
    source.create_topic("t", 1, 1, &[]);
    produce(&source, "t", numbered(0..5));
    set_cluster_config(&source, "message.max.bytes", "2000000");
    set_cluster_config(&target, "message.max.bytes", "3000000");
    let (name, value) = (Str::from("consumer.session.timeout.ms"), Some(Str::from("50000")));
    let config = AlterableConfig { name: name.clone(), value: value.clone(), ..Default::default() };
    let resources = vec![AlterConfigsResource {
        resource_type: GROUP,
        resource_name: "g".into(),
        configs: vec![config],
        ..Default::default()
    }];
    let request = IncrementalAlterConfigsRequest { resources, ..Default::default() };
    let response = direct(&source).call(&request, 1).expect("a response");
    assert_eq!(response.responses[0].error_code, ErrorCode::None);
    // Creates the offsets topic.
    text(&source, "consume t -g g --from-beginning -q -n 1");
    let partitions = vec![OffsetCommitPartition {
        partition_index: PartitionIndex(0),
        committed_offset: Offset(3),
        committed_metadata: Some("note".into()),
        ..Default::default()
    }];
    let request = OffsetCommitRequest {
        group_id: "g".into(),
        topics: vec![OffsetCommitTopic { name: "t".into(), partitions, ..Default::default() }],
        ..Default::default()
    };
    let response = direct(&source).call(&request, 8).expect("a response");
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::None);
    report(&source, "backup", dir.path());

    target.create_topic("other", 1, 1, &[]);
    produce(&target, "other", numbered(0..1));
    let mut member = command(&target.bootstrap(), "consume other -g g -q");
    let mut member = Guard(member.stdout(Stdio::null()).spawn().expect("the binary runs"));
    let has_members = || {
        let group = admin(&target, async |admin| admin.describe_group("g").await);
        group.is_ok_and(|group| !group.members.is_empty())
    };
    WAIT.until("a member", has_members);
    assert_refused(&target, "restore", dir.path(), "have members in the target: 'g'");
    send_signal(member.0.id(), rustix::process::Signal::TERM);
    WAIT.until("the member ends", || member.0.try_wait().expect("a child").is_some());
    WAIT.until("the member leaves", || !has_members());

    let warnings =
        report(&target, "restore -c segment.ms=99000", dir.path())["warnings"].to_string();
    assert!(warnings.contains("keeps message.max.bytes=3000000"), "{warnings}");
    let entry = |key: &str, value: &str| (key.to_owned(), Some(value.to_owned()));
    assert_eq!(configs(&target, &Resource::Broker(None)), [entry("message.max.bytes", "3000000")]);
    assert_eq!(
        configs(&target, &Resource::Topic("t".to_owned())),
        [entry("retention.ms", "86400000"), entry("segment.ms", "99000")]
    );
    let committed = admin(&target, async |admin| admin.committed("g").await).expect("offsets");
    let committed = &committed[&("t".to_owned(), 0)];
    assert_eq!((committed.offset, committed.metadata.as_deref()), (Offset(3), Some("note")));
    let resources = vec![DescribeConfigsResource {
        resource_type: GROUP,
        resource_name: "g".into(),
        configuration_keys: Some(vec![name]),
        ..Default::default()
    }];
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    let response = direct(&target).call(&request, 4).expect("a response");
    assert_eq!(response.results[0].configs[0].value, value);
    assert_eq!(records(&target, "other").len(), 1);
}

async fn transactional(bootstrap: &str, version: TransactionVersion) -> TransactionalProducer {
    let mut options = TransactionOptions::new(format!("{version:?}"));
    (options.version_max, options.timeout_ms) = (version, 600_000);
    let cluster = native::connect(bootstrap, LIMIT).await;
    TransactionalProducer::init(cluster, options).await.expect("initialised")
}

/// Begins a transaction that writes `value` to both partitions of `t`.
async fn write_both(producer: &mut TransactionalProducer, value: &str) {
    producer.begin().await.expect("begun");
    for partition in 0..2 {
        let mut record = ProducerRecord::new("t".into(), value.to_owned());
        record.partition = Some(partition);
        producer.send(record).await.expect("sent").wait().await.expect("stored");
    }
}

/// The committed values of each partition of `t`.
fn committed_values(cluster: &Cluster) -> [Vec<String>; 2] {
    let all = records(cluster, "t");
    [0, 1].map(|partition| {
        let records = all.range((partition, 0)..(partition + 1, 0));
        records.map(|(_, record)| record["value"].as_str().expect("text").to_owned()).collect()
    })
}

#[test]
#[ignore = "tests/tier long"]
fn aborted_records_stay_invisible_and_open_transactions_do_not_hang() {
    let (source, mut target, dir) = (Cluster::start(1), Cluster::start(1), scratch("backup-"));
    source.create_topic("t", 2, 1, &[]);
    let versions = [TransactionVersion::V1, TransactionVersion::V2];
    block_on(async {
        for version in versions {
            let mut producer = transactional(&source.bootstrap(), version).await;
            write_both(&mut producer, "aborted").await;
            producer.abort().await.expect("aborted");
            write_both(&mut producer, "committed").await;
            producer.commit().await.expect("committed");
            write_both(&mut producer, "open").await;
        }
    });
    for partition in 0..2 {
        produce(&source, &format!("t -p {partition}"), ["plain".to_owned()].into_iter());
    }
    assert_eq!(report(&source, "backup", dir.path())["atomic"], true);
    assert_eq!(report(&target, "restore", dir.path())["aborted_transactions"], 4);

    for (node, is_open) in [(&source, true), (&target, false)] {
        let said = finish(&mut command(&node.bootstrap(), "consume t --from-beginning -e")).all();
        assert_eq!(said.contains("an open transaction hides"), is_open, "{said}");
    }
    // The second commit and the plain record follow an open transaction, which held them back.
    assert_eq!(committed_values(&target), [["committed", "committed", "plain"]; 2]);
    let everything = "consume t --from-beginning -e -q -o jsonl --read-uncommitted";
    assert!(parse(&text(&source, everything)) == parse(&text(&target, everything)));

    // These producers get the source's producer ids, and must not commit its open transactions.
    block_on(async {
        for version in versions {
            let mut producer = transactional(&target.bootstrap(), version).await;
            write_both(&mut producer, "new").await;
            producer.commit().await.expect("committed");
        }
    });
    let id = target.ids()[0];
    target.node(id).kill_nine();
    target.restart(id);
    let expected = [["committed", "committed", "plain", "new", "new"]; 2];
    WAIT.until("the last markers", || committed_values(&target) == expected);

    // A restored cluster can be backed up in turn.
    let again = scratch("backup-");
    report(&target, "backup", again.path());
    let third = Cluster::start(1);
    report(&third, "restore", again.path());
    assert_eq!(committed_values(&third), expected);
}

#[test]
#[ignore = "tests/tier long"]
fn snapshots_of_running_transactions_are_atomic_across_partitions() {
    let (source, target, dir) = (Cluster::start(1), Cluster::start(1), scratch("backup-"));
    source.create_topic("t", 2, 1, &[]);
    let commits = Arc::new(AtomicUsize::new(0));
    let (bootstrap, counter) = (source.bootstrap(), Arc::clone(&commits));
    let writer = Watch::start(move |stop| {
        block_on(async {
            let mut producer = transactional(&bootstrap, TransactionVersion::V1).await;
            while !stop.load(Ordering::SeqCst) {
                write_both(&mut producer, &counter.load(Ordering::SeqCst).to_string()).await;
                producer.commit().await.expect("committed");
                counter.fetch_add(1, Ordering::SeqCst);
            }
        });
    });
    let take = |round: usize| {
        WAIT.until("more commits", || commits.load(Ordering::SeqCst) > 2 * round);
        let line = "backup --allow-partial-transactions";
        (commits.load(Ordering::SeqCst), report(&source, line, dir.path()))
    };
    let taken: Vec<(usize, Value)> = (0..3).map(take).collect();
    // Commits overlap every cut of a client whose requests are held back.
    text(&source, "quota set --client-id slow request_percentage=0.1");
    let line = "backup --keep 1 -X client.id=slow";
    assert_refused(&source, line, dir.path(), "--allow-partial-transactions");
    // Those commits cannot be split in a topic that they do not write to.
    text(&source, "topic create plain -p 1");
    let apart = crate::common::scratch("backup-");
    report(&source, "backup -t plain -X client.id=slow", apart.path());
    writer.stop();
    for (committed_before, snapshot) in taken {
        report(&target, &format!("restore --snapshot {}", snapshot["snapshot"]), dir.path());
        let values = committed_values(&target);
        for values in &values {
            assert!(values.len() >= committed_before, "{values:?} lacks an earlier commit");
            assert!(values.iter().enumerate().all(|(at, value)| *value == at.to_string()));
        }
        if snapshot["atomic"] == true {
            assert_eq!(values[0], values[1]);
        } else {
            assert!(snapshot["warnings"].to_string().contains("transactions were active"));
        }
        admin(&target, async |admin| admin.delete_topic("t").await).expect("deleted");
    }
}

/// A node that compacts `t` at once, and keeps its tombstones and markers for `retention_ms`.
fn compacting(partitions: i32, retention_ms: &str) -> Cluster {
    let source = Cluster::start_with(1, &["--set", "log.cleaner.backoff.ms=20"]);
    let configs = [
        ("cleanup.policy", "compact"),
        ("segment.ms", "50"),
        ("delete.retention.ms", retention_ms),
        ("min.cleanable.dirty.ratio", "0"),
    ];
    source.create_topic("t", partitions, 1, &configs);
    source
}

/// The latest committed value of each live key of `t`, by partition.
fn table(cluster: &Cluster) -> BTreeMap<(i64, String), Value> {
    let latest = records(cluster, "t").into_iter().map(|((partition, _), record)| {
        ((partition, record["key"].to_string()), record["value"].clone())
    });
    let mut table: BTreeMap<_, _> = latest.collect();
    table.retain(|_, value| !value.is_null());
    table
}

fn assert_same_table(source: &Cluster, target: &Cluster) {
    let (live, restored) = (table(source), table(target));
    let missing = live.iter().filter(|(key, value)| restored.get(key) != Some(value)).count();
    let returned = restored.keys().filter(|key| !live.contains_key(key)).count();
    assert_eq!((missing, returned), (0, 0), "keys missing and returned, of {}", live.len());
}

/// Writes to the first partition of `t` until compaction has removed what `is_gone` looks for.
fn compact_until(source: &Cluster, mut is_gone: impl FnMut() -> bool) {
    WAIT.until("compaction", || {
        produce(source, "t -p 0 -K :", ["filler:value".to_owned()].into_iter());
        is_gone()
    });
}

/// Takes a backup that stands still during `meanwhile`, after it has saved the first batches of
/// `partitions` partitions.
fn overtaken_backup(source: &Cluster, dir: &Path, partitions: usize, meanwhile: impl FnOnce()) {
    let mut backup = transfer(source, "backup --max-rate 60000", dir);
    let backup = Guard(backup.stdout(Stdio::null()).spawn().expect("the binary runs"));
    WAIT.until("chunk files", || chunk_files(dir).len() >= partitions);
    send_signal(backup.0.id(), rustix::process::Signal::STOP);
    assert!(!dir.join("snapshots/000001").exists(), "the backup ended too early");
    meanwhile();
    send_signal(backup.0.id(), rustix::process::Signal::CONT);
    assert_succeeds(backup);
}

#[test]
#[ignore = "tests/tier long"]
fn keys_that_are_updated_and_compacted_during_a_backup_are_restored() {
    let (source, target, dir) = (compacting(1, "86400000"), Cluster::start(1), scratch("backup-"));
    produce(&source, "t -K : --batch-bytes 2000", numbered(0..2_000));
    overtaken_backup(&source, dir.path(), 1, || {
        produce(&source, "t -K :", (0..2_000).map(|number| format!("key-{number}:new")));
        compact_until(&source, || records(&source, "t").range(..(0, 2_000)).next().is_none());
    });
    report(&source, "backup --verify", dir.path());
    report(&target, "restore", dir.path());
    assert_same_table(&source, &target);
}

// CI has this in `a_gap_is_harmless_only_if_no_tombstone_can_have_expired_in_it`,
// `keys_that_are_updated_and_compacted_during_a_backup_are_restored` and
// `an_abort_marker_that_expires_between_snapshots_still_hides_its_records`.
#[test]
#[ignore = "tests/tier long"]
fn soak_keys_whose_tombstones_expire_during_a_backup_stay_deleted() {
    let (source, target, dir) = (compacting(1, "0"), Cluster::start(1), scratch("backup-"));
    produce(&source, "t -K : --batch-bytes 2000", numbered(0..2_000));
    overtaken_backup(&source, dir.path(), 1, || {
        produce(&source, "t -K : -Z", (0..1_500).map(|number| format!("key-{number}:")));
        compact_until(&source, || records(&source, "t").values().all(|it| it["key"] != "key-0"));
    });
    report(&target, "restore", dir.path());
    assert_same_table(&source, &target);
}

#[test]
#[ignore = "tests/tier long"]
fn records_deleted_and_topics_recreated_during_a_backup_do_not_return() {
    let (source, target, dir) = (Cluster::start(1), Cluster::start(1), scratch("backup-"));
    for topic in ["trimmed", "recreated"] {
        source.create_topic(topic, 1, 1, &[]);
        produce(&source, &format!("{topic} -K : --batch-bytes 2000"), numbered(0..2_000));
    }
    overtaken_backup(&source, dir.path(), 2, || {
        delete_records(&source, "trimmed", 0, 1_900);
        admin(&source, async |admin| admin.delete_topic("recreated").await).expect("deleted");
        source.create_topic("recreated", 1, 1, &[]);
        produce(&source, "recreated -K :", numbered(5_000..5_010));
    });
    report(&target, "restore", dir.path());
    assert_same_topics(&source, &target);
}

#[test]
#[ignore = "tests/tier long"]
fn an_abort_marker_that_expires_between_snapshots_still_hides_its_records() {
    let (source, target, dir) = (compacting(1, "0"), Cluster::start(1), scratch("backup-"));
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    let mut producer = runtime.block_on(transactional(&source.bootstrap(), TransactionVersion::V1));
    let write = async |producer: &mut TransactionalProducer, key: &'static str| {
        producer.begin().await.expect("begun");
        let mut record = ProducerRecord::new("t".into(), "value");
        record.key = Some(Bytes::from(key));
        producer.send(record).await.expect("sent").wait().await.expect("stored");
    };
    runtime.block_on(write(&mut producer, "aborted"));
    report(&source, "backup", dir.path());
    runtime.block_on(async {
        producer.abort().await.expect("aborted");
        write(&mut producer, "committed").await;
        producer.commit().await.expect("committed");
    });
    compact_until(&source, || {
        let probe = scratch("backup-");
        report(&source, "backup", probe.path());
        let bytes = std::fs::read(&chunk_files(probe.path())[0]).expect("a chunk");
        let mut headers = BatchIter::new(&bytes).map(|batch| batch.expect("a batch").1);
        !headers.any(|batch| {
            let header = BatchHeader::parse(batch).expect("a header");
            header.base_offset == Offset(1) && header.record_count > 0
        })
    });
    // The marker expired by the old retention, which the next run no longer sees.
    let change = [ConfigChange::Set("delete.retention.ms".to_owned(), "86400000".to_owned())];
    let resource = Resource::Topic("t".to_owned());
    admin(&source, async |admin| admin.alter_configs(&resource, &change, false).await)
        .expect("set");
    report(&source, "backup", dir.path());
    report(&target, "restore", dir.path());
    assert_same_table(&source, &target);
}

#[test]
#[ignore = "tests/tier long"]
fn a_url_never_becomes_a_local_directory() {
    let dir = scratch("backup-");
    for verb in ["backup", "backup --verify", "restore"] {
        for url in ["sftp://host/prod", "s3:/bucket", "HTTPS://host/a", "ops@host:/backups"] {
            let mut command = command("127.0.0.1:1", &format!("cluster {verb} {url}"));
            let output = finish(command.current_dir(dir.path()));
            assert!(output.code == 2 && output.all().contains("is a URL"), "{}", output.all());
        }
    }
    for line in ["node init --data-dir", "bench --dir", "produce t"] {
        let mut command = crate::common::purlin();
        let output =
            finish(command.args(line.split(' ')).arg("sftp://host").current_dir(dir.path()));
        assert!(output.code == 2 && output.all().contains("is a URL"), "{}", output.all());
    }
    assert_eq!(std::fs::read_dir(dir.path()).expect("a directory").count(), 0);
    for local in ["./s3://bucket", "prod-12:30/a", "a/b://c"] {
        let mut command = command("127.0.0.1:1", &format!("cluster backup --verify {local}"));
        let output = finish(command.current_dir(dir.path()));
        assert!(output.all().contains("there is no backup"), "{}", output.all());
    }
}

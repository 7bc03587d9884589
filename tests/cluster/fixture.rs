//! Data written by a release opens whole. `tests/system/upgrade/make-fixture.sh` shows what it holds.

mod aged;
mod delays;
mod groups;
mod migration;
mod mirror;
mod raised;
mod restore_point;
mod secure;
mod unfinalised;

use crate::common::cluster::Cluster;
use crate::common::load::{Plan, Run};
use crate::common::shell::{run, run_well};
use crate::common::upgrade::{start_nodes, unpack};
use crate::common::{Node, binary, purlin, scratch};
use purlin_base::types::version::MetadataVersion;
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);

/// A fixture that also has a restore point, a secure cluster and a mirror.
#[derive(Clone, Copy)]
struct Release {
    commit: &'static str,
    base_port: u16,
    metadata_version: i16,
}

const PORTS_OF_4CAE6BA: u16 = 10_900;
const PORTS_OF_1691147: u16 = 10_910;
const RELEASE_497593F: Release =
    Release { commit: "497593f", base_port: 10_620, metadata_version: 9 };
const RELEASE_C8BC0FC: Release =
    Release { commit: "c8bc0fc", base_port: 10_650, metadata_version: 10 };
const RELEASE_25835BC8: Release =
    Release { commit: "25835bc8", base_port: 10_680, metadata_version: 11 };

fn open(release: &str, base_port: u16, folder: &Path, flags: &[&str]) -> Cluster {
    unpack(release, folder);
    start([1, 2, 3], base_port, folder, flags)
}

fn start<const N: usize>(
    nodes: [u16; N],
    base_port: u16,
    folder: &Path,
    flags: &[&str],
) -> Cluster {
    Cluster::of(start_nodes(&binary(), &nodes, base_port, folder, flags))
}

/// A cluster of the previous release stays at its version, and an older one has migrated.
fn assert_version(cluster: &Cluster, stored: i16) {
    let stored = MetadataVersion(stored);
    let expected = if stored.needs_migration() { MetadataVersion::LATEST } else { stored };
    assert_eq!(cluster.json("cluster upgrade status")["finalized"], expected.level());
}

/// The last record of each key. The cleaner may remove the others at any time.
fn latest(jsonl: &str) -> BTreeMap<String, Value> {
    let records = jsonl.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    records.map(|record| (record["key"].to_string(), record)).collect()
}

fn columns(rows: &Value, names: &[&str]) -> Vec<Vec<Value>> {
    let row = |row: &Value| names.iter().map(|name| row.get(name).expect(name).clone()).collect();
    rows.as_array().expect("rows").iter().map(row).collect()
}

fn expected(folder: &Path, name: &str) -> String {
    std::fs::read_to_string(folder.join("expected").join(name)).expect(name)
}

fn assert_records(cluster: &Cluster, folder: &Path) {
    for (topic, keys) in [("orders", 600), ("stock", 24)] {
        let read = cluster.output(&format!("consume {topic} --from-beginning -e -q -o jsonl"));
        let written = expected(folder, &format!("{topic}.jsonl"));
        assert_eq!(latest(&read), latest(&written), "{topic}");
        assert!((keys..=written.lines().count()).contains(&read.lines().count()), "{topic}");
    }
}

fn assert_whole(cluster: &Cluster, folder: &Path) {
    assert_records(cluster, folder);
    for (noun, names) in [
        ("topic", ["topic", "id", "partitions", "replication_factor"]),
        ("group", ["group", "type", "partitions", "lag"]),
    ] {
        let written =
            serde_json::from_str(&expected(folder, &format!("{noun}s.json"))).expect("JSON");
        assert_eq!(
            columns(&cluster.json(&format!("{noun} list")), &names),
            columns(&written, &names)
        );
    }
    let described = cluster.output("topic describe orders");
    assert!(described.contains("1234567"), "max.message.bytes is missing:\n{described}");
}

/// Finalising changes nothing in a cluster that has migrated.
fn finalise_and_crash(cluster: &mut Cluster) {
    cluster.output("cluster upgrade finalize");
    cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
    cluster.restart_all();
    cluster.wait_healthy();
    let status = cluster.json("cluster upgrade status");
    assert_eq!(status["finalized"], status["latest"]);
    read_from_node_3(cluster);
}

/// Afterwards reads come from node 3, which stopped uncleanly in the fixture and was behind.
fn read_from_node_3(cluster: &Cluster) {
    cluster.output("node drain 1");
    cluster.output("node drain 2");
    cluster
        .wait_until("node 3 leads", LIMIT, |view| view.values().all(|one| one.leader == Some(3)));
}

#[test]
#[ignore = "tests/tier long"]
fn data_of_4cae6ba_migrates_without_a_node_that_then_returns_late() {
    let folder = scratch("fixture-");
    unpack("4cae6ba", folder.path());
    let majority = ["--set=purlin.metadata.cold.start.quorum=majority"];
    let cluster = start([1, 2], PORTS_OF_4CAE6BA, folder.path(), &majority);
    let stored = "the migration stores purlin.rebalance.auto.enable=false, because";
    assert!(cluster.logs().contains(stored), "{}", cluster.logs());
    assert_version(&cluster, 1);
    cluster.wait_until("leaders", LIMIT, |view| view.values().all(|one| one.leader.is_some()));
    assert_records(&cluster, folder.path());

    let late = start_nodes(&binary(), &[3], PORTS_OF_4CAE6BA, folder.path(), &majority);
    let mut cluster = late.into_iter().fold(cluster, Cluster::with);
    cluster.wait_healthy();
    assert_whole(&cluster, folder.path());

    finalise_and_crash(&mut cluster);
    assert_whole(&cluster, folder.path());
    assert_eq!(cluster.output("consume orders --group modern -e -q").lines().count(), 100);

    cluster.create_topic("later", 3, 3, &[]);
    let run = Run::start(&cluster.clients(), Plan::native("later", 3));
    run.load.wait_for_more(100, LIMIT);
    run.finish(false).assert_faultless("writes after the upgrade");
    produce(&cluster, folder.path(), "later --transactional-id id", "value")
        .expect("a transaction after the migration");
}

fn numbered(word: &str, last: u32) -> impl Iterator<Item = String> {
    (1..=last).map(move |number| format!("{word} {number}"))
}

/// Checks what the fixture and its backup share: transactions, users, ACLs and quotas.
fn assert_ledger_and_access(cluster: &Cluster, folder: &Path, committed: u32) {
    cluster
        .wait_for_lines("consume ledger --from-beginning -e -q", numbered("committed", committed));
    for noun in ["user", "acl", "quota"] {
        let written: Value =
            serde_json::from_str(&expected(folder, &format!("{noun}s.json"))).expect("JSON");
        let first = written[0].as_object().expect("a row");
        let names = Vec::from_iter(first.keys().map(String::as_str));
        let listed = cluster.json(&format!("{noun} list"));
        assert_eq!(columns(&listed, &names), columns(&written, &names));
    }
}

fn assert_whole_1691147(cluster: &Cluster, folder: &Path) {
    assert_whole(cluster, folder);
    let replayed = cluster.output("consume recent --from-beginning -e -q -o jsonl");
    assert_eq!(latest(&replayed), latest(&expected(folder, "recent.jsonl")));
    // A new producer aborts the open transaction, unless its time-out has. The last ten records lie behind it.
    cluster.output("produce ledger --transactional-id open /dev/null");
    assert_ledger_and_access(cluster, folder, 30);
    let all = numbered("committed", 30).chain(numbered("aborted", 10)).chain(numbered("open", 10));
    let uncommitted = "consume ledger --from-beginning -e -q --isolation-level read_uncommitted";
    cluster.wait_for_lines(uncommitted, all);
}

/// Runs the fixture's pipelines, which must continue at their stored positions.
fn assert_pipelines_resume(cluster: &Cluster, folder: &Path) {
    let run_to_end = |name: &str| {
        let mut command = purlin();
        command.current_dir(folder).args(["connect", "run", &format!("{name}.toml")]);
        command.args(["--instance", "fixture", "--exit-at-end", "-b", &cluster.bootstrap()]);
        run_well(&mut command, LIMIT).expect(name);
    };
    // An unpacked file has a new inode, so a run would rightly read it again.
    let stored: Value = serde_json::from_str(&expected(folder, "collect.json")).expect("JSON");
    assert_eq!(cluster.json("connect describe collect")["positions"], stored["positions"]);

    let more = folder.join("more");
    std::fs::write(&more, "line 51\n").expect("written");
    cluster.command(&["produce", "lines", &more.to_string_lossy()]).expect("produced");
    run_to_end("copy");
    cluster.wait_for_lines("consume copied --from-beginning -e -q", numbered("line", 51));
    run_to_end("archive");
    let archived = std::fs::read_to_string(folder.join("archive.log")).expect("the sink's file");
    assert_eq!(Vec::from_iter(archived.lines()), Vec::from_iter(numbered("line", 51)));
}

#[test]
#[ignore = "tests/tier long"]
fn data_of_1691147_is_whole_after_refusals_and_a_crash_at_each_step_of_the_migration() {
    let folder = scratch("fixture-");
    let folder = folder.path();
    unpack("1691147", folder);
    migration::assert_nothing_migrates_too_early(PORTS_OF_1691147, folder);
    migration::crash_at_each_step(PORTS_OF_1691147, folder);
    let mut cluster = start([1, 2, 3], PORTS_OF_1691147, folder, &[]);
    cluster.wait_healthy();
    assert_version(&cluster, 7);
    read_from_node_3(&cluster);
    assert_whole_1691147(&cluster, folder);
    assert_pipelines_resume(&cluster, folder);
    assert_backup_continues(&cluster, folder);
    assert_logins(&mut cluster);
}

/// This build adds a snapshot to the release's backup, and every snapshot stays intact.
fn assert_backup_continues(cluster: &Cluster, folder: &Path) {
    let backup = folder.join("backup").display().to_string();
    cluster.command(&["cluster", "backup", &backup]).expect("an increment");
    cluster.command(&["cluster", "backup", &backup, "--verify"]).expect("an intact backup");
}

#[test]
#[ignore = "tests/tier long"]
fn a_backup_of_1691147_restores_with_its_logins() {
    let folder = scratch("fixture-");
    let folder = folder.path();
    unpack("1691147", folder);
    let acls = ["--set", "authorizer.class.name=standard", "--set", "super.users=User:ANONYMOUS"];
    let mut cluster = Cluster::start_with(1, &acls);
    let backup = folder.join("backup").display().to_string();
    cluster.command(&["cluster", "restore", &backup]).expect("a restore");
    assert_records(&cluster, folder);
    assert_ledger_and_access(&cluster, folder, 20);
    assert_eq!(cluster.output("consume orders --group modern -e -q").lines().count(), 100);
    assert_logins(&mut cluster);
}

/// Produces one line with the words of `arguments`.
fn produce(
    cluster: &Cluster,
    folder: &Path,
    arguments: &str,
    line: &str,
) -> Result<String, String> {
    let input = folder.join("input");
    std::fs::write(&input, format!("{line}\n")).expect("written");
    let words = ["produce"].into_iter().chain(arguments.split(' ')).chain(input.to_str());
    cluster.command(&Vec::from_iter(words))
}

fn parse_lines(jsonl: &str) -> Vec<Value> {
    jsonl.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
}

/// Compares the tiered records, the dead letters, the schemas and the records that they decode.
fn assert_additions_of_eddd999(cluster: &Cluster, folder: &Path) {
    for topic in ["events", "dlq.jobs", "avro", "protobuf", "json"] {
        let read =
            cluster.output(&format!("consume {topic} --from-beginning -e -q --decode -o jsonl"));
        let written = expected(folder, &format!("{topic}.jsonl"));
        assert_eq!(parse_lines(&read), parse_lines(&written), "{topic}");
    }
    let written: Value = serde_json::from_str(&expected(folder, "schemas.json")).expect("JSON");
    assert_eq!(cluster.json("schema list"), written);
}

/// The first 200 events are only in the bucket, and uploads continue after the 300th.
fn assert_tier_resumes(cluster: &Cluster, folder: &Path) {
    let described = &cluster.json("topic describe events")[0];
    assert!(described["partitions"][0]["local_start_offset"].as_i64() >= Some(200), "{described}");
    produce(cluster, folder, "events", "event 301").expect("produced");
    cluster.wait_for_output(
        &["topic", "describe", "events", "-o", "json"],
        r#""remote_end_offset": 301"#,
    );
    cluster.wait_for_lines("consume events --from-beginning -e -q", numbered("event", 301));
}

/// Validation and the compatibility level still apply, and no schema id is used again.
fn assert_registry_resumes(cluster: &Cluster, folder: &Path) {
    let refusal = produce(cluster, folder, "avro", "no schema").expect_err("the topic validates");
    assert!(refusal.contains("INVALID_RECORD"), "{refusal}");
    produce(cluster, folder, "avro --schema avro-value", r#"{"id": 3}"#).expect("a valid record");
    let level = cluster.output("schema compatibility avro-value");
    assert!(level.contains("FULL_TRANSITIVE"), "{level}");
    let schema = folder.join("new.avsc");
    std::fs::write(&schema, r#""string""#).expect("written");
    let registered = cluster.command(&["schema", "register", "new", &schema.to_string_lossy()]);
    assert!(registered.expect("registered").contains("version 1, id 6 "));
}

/// Exactly the released jobs, 3 and 7, and the untouched ones are delivered.
fn assert_queue_resumes(cluster: &Cluster, deliveries_of_released: &str) {
    // A failing filter rejects one job of each kind, whose dead letter shows its delivery count.
    let filter = r#"if .value == "job 7" or .value == "job 20" then error else true end"#;
    let consume = [
        "consume",
        "jobs",
        "--share",
        "workers",
        "-e",
        "-q",
        "--drop-unmatched",
        "--filter",
        filter,
    ];
    let accepted = cluster.command(&consume).expect("the queue drains");
    let unfinished = [3].into_iter().chain(11..20).map(|number| format!("job {number}"));
    assert_eq!(Vec::from_iter(accepted.lines()), Vec::from_iter(unfinished));

    let letters = parse_lines(&cluster.output("consume dlq.jobs --from-beginning -e -q -o jsonl"));
    let rejected =
        [("job 5", "1"), ("job 9", "1"), ("job 7", deliveries_of_released), ("job 20", "1")];
    assert_eq!(letters.len(), rejected.len(), "{letters:?}");
    for (job, deliveries) in rejected {
        let letter = letters.iter().find(|letter| letter["value"] == job).expect(job);
        let count = json!({"key": "__dlq.errors.delivery.count", "value": deliveries});
        assert!(letter["headers"].as_array().expect("headers").contains(&count), "{letter}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn data_of_eddd999_is_whole_and_resumes() {
    let folder = scratch("fixture-");
    let folder = folder.path();
    // The stored URL names the directory in which the fixture was made.
    let url = format!("purlin.remote.url=file://{}/bucket", folder.display());
    let mut cluster = open("eddd999", 10_920, folder, &["--set", &url]);
    cluster.wait_healthy();
    assert_version(&cluster, 8);
    assert_whole_1691147(&cluster, folder);
    assert_additions_of_eddd999(&cluster, folder);
    finalise_and_crash(&mut cluster);
    assert_whole_1691147(&cluster, folder);
    assert_additions_of_eddd999(&cluster, folder);
    assert_pipelines_resume(&cluster, folder);
    assert_tier_resumes(&cluster, folder);
    assert_registry_resumes(&cluster, folder);
    assert_queue_resumes(&cluster, "2");
    assert_backup_continues(&cluster, folder);
    assert_logins(&mut cluster);
}

#[test]
#[ignore = "tests/tier long"]
fn a_backup_of_eddd999_restores_with_its_schemas_and_queue() {
    let folder = scratch("fixture-");
    let folder = folder.path();
    unpack("eddd999", folder);
    let acls = ["--set", "authorizer.class.name=standard", "--set", "super.users=User:ANONYMOUS"];
    let cluster =
        Cluster::start_with(1, &[&acls[..], &["--schema-registry", "127.0.0.1:0"]].concat());
    let backup = folder.join("backup").display().to_string();
    let restore = ["cluster", "restore", &backup, "-c", "remote.storage.enable=false"];
    cluster.command(&restore).expect("a restore");
    assert_records(&cluster, folder);
    assert_ledger_and_access(&cluster, folder, 20);
    assert_additions_of_eddd999(&cluster, folder);
    assert_registry_resumes(&cluster, folder);
    // A backup has no delivery counts.
    assert_queue_resumes(&cluster, "1");
}

#[test]
#[ignore = "tests/tier long"]
fn data_of_497593f_is_whole_and_resumes() {
    assert_data_resumes(RELEASE_497593F);
}

#[test]
#[ignore = "tests/tier long"]
fn data_of_c8bc0fc_is_whole_and_resumes() {
    assert_data_resumes(RELEASE_C8BC0FC);
}

#[test]
#[ignore = "tests/tier long"]
fn data_of_25835bc8_is_whole_and_resumes() {
    assert_data_resumes(RELEASE_25835BC8);
}

fn assert_pins_and_protection(cluster: &Cluster) {
    assert_eq!(cluster.json("topic describe orders")[0]["partitions"][0]["soft_pin"], true);
    assert_eq!(cluster.json("topic describe recent")[0]["partitions"][0]["pinned"], true);
    let refusal = cluster.command(&["topic", "delete", "recent"]).expect_err("it is protected");
    assert!(refusal.contains("purlin.deletion.protection"), "{refusal}");
}

fn assert_data_resumes(release: Release) {
    let folder = scratch("fixture-");
    let folder = folder.path();
    let assert_all = |cluster: &Cluster| {
        assert_whole_1691147(cluster, folder);
        assert_additions_of_eddd999(cluster, folder);
        groups::assert_streams_offsets(cluster, folder, &groups::STREAMS_INPUTS);
        groups::assert_streams_member_resumes(cluster, folder);
        if release.metadata_version >= 11 {
            assert_pins_and_protection(cluster);
        }
    };
    let mut cluster = open(release.commit, release.base_port, folder, &[]);
    cluster.wait_healthy();
    assert_version(&cluster, release.metadata_version);
    assert_all(&cluster);
    // A super user set up the dead letters, and was not named. That matters only at the latest version.
    let unchecked = "dead_letters_unchecked";
    if !MetadataVersion(release.metadata_version).needs_migration() {
        assert!(!cluster.output("cluster health -o json").contains(unchecked));
    }
    finalise_and_crash(&mut cluster);
    cluster.wait_for_output(&["cluster", "health", "-o", "json"], unchecked);
    assert_all(&cluster);
    assert_pipelines_resume(&cluster, folder);
    assert_tier_resumes(&cluster, folder);
    assert_registry_resumes(&cluster, folder);
    assert_queue_resumes(&cluster, "2");
    groups::assert_delayed_jobs_resume(&cluster);
    assert_backup_continues(&cluster, folder);
    restore_point::assert_points_continue(&cluster, folder);
    assert_logins(&mut cluster);
}

/// An empty node that accepts ACLs, schemas and tiered topics, and lets no old record expire.
fn restore_target(folder: &Path) -> Cluster {
    let bucket = folder.join("new-bucket");
    std::fs::create_dir(&bucket).expect("created");
    let flags = [
        &format!("--set=purlin.remote.url=file://{}", bucket.display()),
        "--set=authorizer.class.name=standard",
        "--set=super.users=User:ANONYMOUS",
        "--set=log.retention.ms=-1",
        "--set=offsets.topic.num.partitions=1",
        "--set=share.coordinator.state.topic.num.partitions=1",
        "--schema-registry=127.0.0.1:0",
    ];
    Cluster::start_with(1, &flags)
}

#[test]
#[ignore = "tests/tier long"]
fn a_backup_of_497593f_restores_with_its_delayed_jobs_and_streams_offsets() {
    assert_backup_restores(RELEASE_497593F);
}

#[test]
#[ignore = "tests/tier long"]
fn a_backup_of_c8bc0fc_restores_with_its_delayed_jobs_and_streams_offsets() {
    assert_backup_restores(RELEASE_C8BC0FC);
}

#[test]
fn a_backup_of_25835bc8_restores_with_its_delayed_jobs_and_streams_offsets() {
    assert_backup_restores(RELEASE_25835BC8);
}

fn assert_backup_restores(release: Release) {
    let folder = scratch("fixture-");
    let folder = folder.path();
    unpack(release.commit, folder);
    let mut cluster = restore_target(folder);
    let backup = folder.join("backup").display().to_string();
    cluster.command(&["cluster", "restore", &backup]).expect("a restore");
    assert_records(&cluster, folder);
    assert_ledger_and_access(&cluster, folder, 20);
    assert_additions_of_eddd999(&cluster, folder);
    assert_registry_resumes(&cluster, folder);
    assert_queue_resumes(&cluster, "1");
    groups::assert_delayed_jobs_resume(&cluster);
    groups::assert_streams_offsets(&cluster, folder, &groups::STREAMS_INPUTS);
    assert_logins(&mut cluster);
}

/// Restarts the nodes with SASL, and checks the stored passwords and ACLs.
fn assert_logins(cluster: &mut Cluster) {
    cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
    std::thread::scope(|scope| {
        for node in cluster.nodes_mut() {
            scope.spawn(move || {
                node.restart_with(&["--set", "purlin.security.protocol=SASL_PLAINTEXT"])
            });
        }
    });
    let read = |user: &str, owner: &str| {
        let mut command = purlin();
        command.args(["consume", "orders", "--from-beginning", "-e", "-b", &cluster.bootstrap()]);
        command.args([
            "-X",
            "security.protocol=SASL_PLAINTEXT",
            "-X",
            "sasl.mechanism=SCRAM-SHA-512",
        ]);
        command.args(["-X", &format!("sasl.username={user}")]);
        command.args(["-X", &format!("sasl.password=password of {owner}")]);
        command.args(["--connect-timeout", "30"]);
        run(&mut command, LIMIT).expect("it ends")
    };
    let allowed = read("alice", "alice");
    assert_eq!(allowed.text().lines().count(), 600, "{}", allowed.all());
    let (denied, refused) = (read("bob", "bob").all(), read("alice", "bob").all());
    assert!(denied.contains("TOPIC_AUTHORIZATION_FAILED"), "{denied}");
    assert!(refused.contains("SASL_AUTHENTICATION_FAILED"), "{refused}");
}

//! Restores from a tier in a directory, and backups of tiered topics.

use super::extensions::{register, work};
use super::{
    LIMIT, WAIT, admin, assert_refused, assert_same_topics, bounds, committed_values, configs,
    delete_records, direct, numbered, produce, records, report, set_cluster_config, spawn, text,
    topics, write_both,
};
use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::{finish, well_text};
use crate::common::load::native;
use crate::common::{Node, purlin, scratch};
use purlin_base::protocol::messages::describe_configs::{
    DescribeConfigsRequest, DescribeConfigsResource,
};
use purlin_base::protocol::messages::offset_commit::{
    OffsetCommitPartition, OffsetCommitRequest, OffsetCommitTopic,
};
use purlin_base::types::{Offset, PartitionIndex};
use purlin_client_core::admin::Resource;
use purlin_client_core::{TransactionOptions, TransactionalProducer};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

const TIERED: [(&str, &str); 1] = [("remote.storage.enable", "true")];

fn flags(root: &Path) -> String {
    format!(
        "--set=purlin.remote.url=file://{} --set=purlin.remote.upload.interval.ms=100 \
         --set=purlin.remote.delete.grace.ms=0 \
         --set=offsets.topic.num.partitions=3 --set=offsets.topic.replication.factor=1 \
         --set=transaction.state.log.num.partitions=1 --schema-registry=127.0.0.1:0",
        root.display()
    )
}

/// A cluster, and its prefix under `root`.
fn start(nodes: usize, root: &Path) -> (Cluster, PathBuf) {
    let cluster = Cluster::start_with(nodes, &flags(root).split(' ').collect::<Vec<_>>());
    let id = admin(&cluster, async |admin| admin.describe_cluster().await).expect("described").id;
    (cluster, root.join(id))
}

fn destroy(cluster: &mut Cluster) {
    cluster.nodes_mut().iter_mut().for_each(Node::kill_nine);
}

/// The finished objects below `dir`.
fn objects(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut all = BTreeMap::new();
    for path in fs::read_dir(dir).into_iter().flatten().flatten().map(|it| it.path()) {
        all.extend(objects(&path));
        let bytes = fs::read(&path).ok().filter(|_| !path.to_string_lossy().contains('#'));
        all.extend(bytes.map(|bytes| (path, bytes)));
    }
    all
}

fn put_back(objects: &BTreeMap<PathBuf, Vec<u8>>) {
    for (path, bytes) in objects {
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

/// The text of the newest catalog below `dir`, once it has `part`.
fn catalog_with(dir: &Path, part: &str) -> String {
    let mut text = String::new();
    WAIT.until(&format!("{part} in the catalog"), || {
        let newest =
            objects(dir).into_iter().rfind(|it| it.0.parent().unwrap().ends_with("catalog"));
        text = String::from_utf8(newest.unwrap_or_default().1).unwrap();
        text.contains(part)
    });
    text
}

/// Waits until the topic's partitions are uploaded up to `ends`, and every manifest has its head.
fn wait_uploaded(cluster: &Cluster, prefix: &Path, topic: &str, ends: &[i64]) {
    WAIT.until("the uploads", || {
        let rows = &cluster.json(&format!("topic describe {topic}"))[0]["partitions"];
        ends.iter().enumerate().all(|(at, end)| rows[at]["remote_end_offset"] == *end)
    });
    let generations = |kind: &str| -> BTreeSet<PathBuf> {
        let paths = objects(&prefix.join(kind)).into_keys();
        let paths = paths.filter(|it| it.extension().is_none_or(|it| it == "index"));
        let cut =
            paths.map(|it| it.with_file_name(&it.file_name().unwrap().to_str().unwrap()[..20]));
        cut.map(|it| it.strip_prefix(prefix.join(kind)).unwrap().to_owned()).collect()
    };
    WAIT.until("the heads", || generations("heads") == generations("topics"));
}

fn committed(cluster: &Cluster, group: &str) -> Vec<i64> {
    let all = admin(cluster, async |admin| admin.committed(group).await).expect("offsets");
    all.values().map(|entry| entry.offset.0).collect()
}

#[test]
#[ignore = "tests/tier long"]
fn scenario_22_a_restore_beside_a_live_source_takes_a_prefix_and_leaves_its_objects_alone() {
    let dir = scratch("tier-");
    let (root, (source, old)) = (dir.path(), start(1, dir.path()));
    source.create_topic("t", 1, 1, &TIERED);
    source.create_topic("table", 2, 1, &[("cleanup.policy", "compact")]);
    produce(&source, "table -K :", numbered(0..4));
    produce(&source, "t", numbered(0..20));
    delete_records(&source, "t", 0, 2);
    produce(&source, "t", numbered(20..21));
    wait_uploaded(&source, &old, "t", &[21]);
    let uploaded = records(&source, "t");
    text(&source, "topic alter t -c remote.log.copy.disable=true");
    text(&source, "group alter workers -c share.auto.offset.reset=earliest");
    set_cluster_config(&source, "message.max.bytes", "2000000");
    let schema = register(&source, "other", &["a"]);
    produce(&source, "t", numbered(21..30));
    work(&source, 29, |offset| ![3, 10].contains(&offset));
    text(&source, "group seek ahead --topic t --to 27");
    catalog_with(&old, "\"ahead\"");
    text(&source, "group seek behind --topic t --to 5");
    catalog_with(&old, "\"behind\"");
    WAIT.until("old catalogs are removed", || objects(&old.join("catalog")).len() == 2);
    let before = objects(&old);

    assert_refused(&source, "restore", root, "own tier");
    for location in [root, &old, &old.join("topics/backup")] {
        assert_refused(&source, "backup", location, "holds the tiered storage");
    }
    let plain = Cluster::start(1);
    assert_refused(&plain, "restore", root, "purlin.remote.url");
    assert!(topics(&plain).is_empty() && configs(&plain, &Resource::Broker(None)).is_empty());

    let (target, new) = start(1, root);
    assert_eq!(report(&target, "restore --dry-run --allow-missing", root)["topics"], 2);
    assert!(topics(&target).is_empty());
    let restored =
        report(&target, "restore --allow-missing -c remote.log.copy.disable=false", root);
    assert_eq!(restored["tier"]["empty_topics"], json!(["table"]));
    assert!(restored["warnings"].to_string().contains("may still be running"), "{restored}");
    assert_eq!(bounds(&target, "t")[&0], (Offset(2), Offset(21)));
    assert!(records(&target, "t") == uploaded && records(&target, "table").is_empty());
    assert!(text(&target, "topic describe table").contains("compact"));
    assert_eq!([committed(&target, "ahead"), committed(&target, "behind")], [[21], [5]]);
    assert_eq!(
        configs(&target, &Resource::Broker(None)),
        configs(&source, &Resource::Broker(None))
    );
    assert!(register(&target, "new", &["new"]) > schema);
    assert_eq!(register(&target, "other", &["a"]), schema);
    assert!(objects(&new).keys().all(|it| it.extension().is_none_or(|it| it != "data")));
    assert_refused(&target, "restore", root, "already has topics");

    produce(&target, "t", numbered(100..101));
    assert_eq!(work(&target, 21, |_| true), BTreeSet::from([3, 10, 21]));
    report(&target, "restore --topic t --as copy", &old);
    let mut copy = records(&target, "copy");
    copy.values_mut().for_each(|record| record["topic"] = "t".into());
    assert_eq!(copy, uploaded);
    delete_records(&target, "t", 0, 22);
    text(&target, "topic delete copy --yes");
    produce(&target, "t", numbered(101..102));
    wait_uploaded(&target, &new, "t", &[23]);
    assert!(objects(&old) == before, "something wrote under the idle source's prefix");
}

#[test]
#[ignore = "tests/tier long"]
fn transactions_keep_their_outcome_through_two_restores_and_a_backup() {
    let (dir, backup) = (scratch("tier-"), scratch("backup-"));
    let (mut source, old) = start(1, dir.path());
    source.create_topic("t", 2, 1, &TIERED);
    block_on(async {
        let mut producers = Vec::new();
        for value in ["aborted", "committed", "open"] {
            let mut options = TransactionOptions::new(value.to_owned());
            options.timeout_ms = 600_000;
            let cluster = native::connect(&source.bootstrap(), LIMIT).await;
            let mut producer = TransactionalProducer::init(cluster, options).await.unwrap();
            write_both(&mut producer, value).await;
            producers.push(producer);
        }
        // The open transaction keeps both markers out of the bucket.
        producers[0].abort().await.unwrap();
        producers[1].commit().await.unwrap();
    });
    wait_uploaded(&source, &old, "t", &[2, 2]);
    // Without a restore point, the manifests tell the outcomes.
    destroy(&mut source);

    fs::remove_dir_all(old.join("catalog")).ok();

    // Nor does the second cluster upload them.
    let (mut second, middle) = start(1, dir.path());
    let frozen =
        "-c remote.log.copy.disable=true -c retention.ms=9000000 -c local.retention.ms=9000000";
    assert_refused(&second, "restore", dir.path(), "no catalog");
    report(&second, &format!("restore --allow-missing {frozen}"), dir.path());
    assert_eq!(committed_values(&second), [["committed"]; 2]);
    wait_uploaded(&second, &middle, "t", &[2, 2]);
    destroy(&mut second);
    fs::remove_dir_all(middle.join("catalog")).ok();

    let elsewhere = scratch("tier-");
    let (third, _) = start(1, elsewhere.path());
    let id = middle.file_name().unwrap().to_str().unwrap();
    assert_refused(&third, "restore", dir.path(), &format!("{id} (last write "));
    report(&third, "restore --allow-missing", format!("file://{}", middle.display()).as_ref());
    assert_eq!(bounds(&third, "t")[&0], (Offset(0), Offset(4)));

    // All records are remote and cold, and only the markers tell a backup their outcome.
    assert_eq!(report(&third, "backup", backup.path())["records"], 4);
    let plain = Cluster::start(1);
    assert_refused(&plain, "restore", backup.path(), "-c remote.storage.enable=false");
    report(&plain, "restore -c remote.storage.enable=false", backup.path());
    assert_eq!(committed_values(&plain), [["committed"]; 2]);
    let (tiered, _) = start(1, elsewhere.path());
    report(&tiered, "restore", backup.path());
    assert_same_topics(&third, &tiered);
}

#[test]
#[ignore = "tests/tier long"]
fn heads_outrank_an_old_catalog_and_those_of_deleted_topics_are_ignored() {
    let dir = scratch("tier-");
    let (mut source, old) = start(1, dir.path());
    let fill = |topic: &str, count: u32| {
        source.create_topic(topic, 1, 1, &TIERED);
        produce(&source, topic, numbered(0..count));
        wait_uploaded(&source, &old, topic, &[count.into()]);
    };
    fill("deleted", 1);
    fill("again", 5);
    fill("grown", 1);
    text(&source, "group seek readers --topic again --to 2");
    catalog_with(&old, "\"readers\"");
    let leftovers = [objects(&old.join("heads")), objects(&old.join("topics"))];
    text(&source, "topic delete deleted --yes");
    catalog_with(&old, "\"deleted\":[\"");
    let outdated = objects(&old.join("catalog"));
    text(&source, "topic delete again --yes");
    fill("again", 3);
    admin(&source, async |admin| admin.add_partitions("grown", 2).await).unwrap();
    produce(&source, "grown -p 1", numbered(0..2));
    wait_uploaded(&source, &old, "grown", &[1, 2]);
    destroy(&mut source);
    fs::remove_dir_all(old.join("catalog")).unwrap();
    leftovers.iter().chain([&outdated]).for_each(put_back);
    fs::write(old.join("catalog/9-9-9"), "torn").unwrap();

    let (target, _) = start(1, dir.path());
    let restored = report(&target, "restore", dir.path());
    assert!(restored["warnings"].to_string().contains("9-9-9 is corrupt"), "{restored}");
    assert_eq!(topics(&target), ["again", "grown"]);
    assert_eq!((records(&target, "again").len(), records(&target, "grown").len()), (3, 3));
    assert_eq!(restored["groups"], 0, "an offset in the earlier topic would skip records");
    fs::remove_dir_all(old.join("catalog")).unwrap();
    report(&target, "restore --topic again --as bare", dir.path());
    assert_eq!(records(&target, "bare").len(), 3);
}

#[test]
#[ignore = "tests/tier long"]
fn a_killed_restore_resumes_although_the_source_has_uploaded_more() {
    let dir = scratch("tier-");
    let ((source, old), (target, new)) = (start(1, dir.path()), start(1, dir.path()));
    source.create_topic("t", 2, 1, &TIERED);
    let write = |end: u32| {
        (0..2).for_each(|at| produce(&source, &format!("t -p {at}"), numbered(end - 5..end)));
        wait_uploaded(&source, &old, "t", &[end.into(); 2]);
    };
    write(5);
    // A file in place of a directory fails the target's writes: of both partitions, then of one.
    catalog_with(&new, "topics");
    fs::write(new.join("topics"), "").unwrap();
    let run = spawn(&target, "restore", dir.path());
    let rows = || target.json("topic describe t")[0]["partitions"].clone();
    WAIT.until("the empty batches", || {
        topics(&target) == ["t"] && rows()[1]["log_end_offset"] == 5
    });
    let id = admin(&target, async |admin| admin.all_topics().await).unwrap().topics["t"].id;
    let obstacle = format!("{id}/1");
    put_back(&[(new.join("staged").join(&obstacle), Vec::new())].into());
    let (here, swap) = (rustix::fs::CWD, rustix::fs::RenameFlags::EXCHANGE);
    rustix::fs::renameat_with(here, new.join("staged"), here, new.join("topics"), swap).unwrap();
    WAIT.until("one attachment", || rows()[0]["remote_end_offset"] == 5);
    drop(run);

    write(10);
    text(&source, "group seek readers --topic t --to 8");
    catalog_with(&old, "\"readers\"");
    fs::remove_file(new.join("topics").join(obstacle)).unwrap();
    assert_eq!(report(&target, "restore", dir.path())["resumed"], true);
    let mut expected = records(&source, "t");
    expected.retain(|(partition, offset), _| *partition == 1 || *offset < 5);
    assert!(records(&target, "t") == expected);
    assert_eq!(committed(&target, "readers"), [5, 8]);

    let resources = vec![DescribeConfigsResource {
        resource_type: 2,
        resource_name: "t".into(),
        configuration_keys: Some(vec!["purlin.restored.from".into()]),
        ..Default::default()
    }];
    let request = DescribeConfigsRequest { resources, ..Default::default() };
    let response = direct(&target).call(&request, 4).unwrap();
    let id = admin(&source, async |admin| admin.all_topics().await).unwrap().topics["t"].id;
    assert_eq!(response.results[0].configs[0].value.as_deref(), Some(&*format!("{id}:5,10")));
}

#[test]
#[ignore = "tests/tier long"]
fn the_catalog_has_each_offset_once_when_a_shard_takes_several_pages() {
    let dir = scratch("tier-");
    let (source, old) = start(1, dir.path());
    source.create_topic("t", 10, 1, &[]);
    text(&source, "group seek first --topic t --to 0");
    let row = |index| OffsetCommitPartition {
        partition_index: PartitionIndex(index),
        committed_offset: Offset(0),
        committed_metadata: Some(format!("{:4000}", "note").into()),
        ..Default::default()
    };
    for group in 0..24 {
        let partitions = (0..10).map(row).collect();
        let topics = vec![OffsetCommitTopic { name: "t".into(), partitions, ..Default::default() }];
        let group_id = group.to_string().into();
        let request = OffsetCommitRequest { group_id, topics, ..Default::default() };
        WAIT.until("a commit", || {
            direct(&source).call(&request, 8).unwrap().topics[0].partitions[0].error_code.is_ok()
        });
    }
    WAIT.until("all offsets", || catalog_with(&old, "note").matches("\"note ").count() == 240);
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_controller_keeps_the_offsets_of_a_lost_coordinator_and_saves_the_rest() {
    let dir = scratch("tier-");
    let (mut source, old) = start(3, dir.path());
    source.create_topic("t", 1, 3, &[]);
    // One group for each shard, and so for each node.
    for group in ["a", "b", "c"] {
        text(&source, &format!("group seek {group} --topic t --to 0"));
        catalog_with(&old, &format!("\"name\":\"{group}\""));
    }
    let controller = source.controller().expect("a controller");
    source.node(controller).kill_nine();
    catalog_with(&old, "\"partial_since_ms\":1");
    set_cluster_config(&source, "message.max.bytes", "2000000");
    assert_eq!(catalog_with(&old, "message.max.bytes").matches("\"offsets\"").count(), 3);
    source.restart(controller);
    catalog_with(&old, "\"partial_since_ms\":null");
}

#[test]
#[ignore = "tests/tier long"]
fn a_secure_cluster_returns_with_its_users_and_only_an_administrator_may_attach() {
    let (dir, files) = (scratch("tier-"), scratch("tier-files-"));
    let flags = format!("--secure {}", flags(dir.path()));
    let start = || Node::init(&flags.split(' ').collect::<Vec<_>>());
    let command = |node: &Node, line: &str| {
        let mut command = purlin();
        command.args(line.split(' ')).current_dir(files.path());
        command.arg("--command-config").arg(node.data().join("admin.properties"));
        command
    };
    let run = |node: &Node, line: &str| well_text(&mut command(node, line));
    let login = |user: &str| format!("-X sasl.username={user} -X sasl.password=a-long-password");
    fs::write(files.path().join("password"), "a-long-password\n").unwrap();
    fs::write(files.path().join("input"), "secret\n").unwrap();
    let mut source = start();
    run(&source, "topic create t -p 1 -c remote.storage.enable=true");
    run(&source, "produce t -q input");
    run(&source, "user create alice --password-file password");
    run(&source, "acl add --user alice --consumer --topic t --group g");
    run(&source, "quota set --user alice producer_byte_rate=10M");
    catalog_with(dir.path(), "producer_byte_rate");
    WAIT.until("a head", || objects(dir.path()).keys().any(|it| it.iter().any(|it| it == "heads")));
    let acls = run(&source, "acl list");
    source.kill_nine();
    let log = source.log();
    assert!(!log.contains("export") && !log.contains("__consumer_offsets"), "{log}");

    let target = start();
    let restore = format!("cluster restore {} -o json", dir.path().display());
    let restored: Value = serde_json::from_str(&run(&target, &restore)).unwrap();
    assert_eq!((&restored["users"], &restored["quotas"]), (&json!(2), &json!(1)));
    assert_eq!(run(&target, "acl list"), acls);
    assert!(run(&target, "quota list").contains("alice"));
    let consume = format!("consume t -g g --from-beginning -e -q {}", login("alice"));
    assert_eq!(run(&target, &consume), "secret\n");

    run(&target, "user create bob --password-file password");
    run(&target, "acl add --user bob --operation all --topic mine");
    run(&target, "acl add --user bob --operation describe --topic __consumer_offsets");
    let copy = format!("{restore} --topic t --as mine {}", login("bob"));
    let refused = finish(&mut command(&target, &copy));
    assert!(refused.code == 1 && refused.all().contains("needs Alter"), "{}", refused.all());
}

#[test]
#[ignore = "tests/tier long"]
fn a_url_with_a_backup_and_a_tier_restores_the_chosen_one_despite_later_defaults() {
    let (dir, later) = (scratch("tier-"), scratch("backup-"));
    report(&Cluster::start(1), "backup", dir.path());
    let (source, old) = start(1, dir.path());
    source.create_topic("t", 1, 1, &[TIERED[0], ("retention.ms", "3600000")]);
    produce(&source, "t", numbered(0..3));
    wait_uploaded(&source, &old, "t", &[3]);
    set_cluster_config(&source, "log.local.retention.ms", "86400000");
    catalog_with(&old, "log.local.retention.ms");
    WAIT.until("private catalogs", || {
        let is_private = |path| fs::metadata(path).is_ok_and(|it| it.mode() & 0o777 == 0o600);
        objects(&old.join("catalog")).into_keys().all(is_private)
    });
    report(&source, "backup", later.path());

    for location in [&old, later.path()] {
        let elsewhere = scratch("tier-");
        let (target, _) = start(1, elsewhere.path());
        assert_refused(&target, "restore", dir.path(), "both a backup and tiered storage");
        assert_eq!(report(&target, "restore --snapshot 1", dir.path())["topics"], 0);
        report(&target, "restore", location);
        assert_eq!(records(&target, "t").len(), 3);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn values_that_an_upgrade_stored_still_yield_to_a_nodes_own_after_a_restore() {
    const AUTO: &str = "purlin.rebalance.auto.enable";
    const THRESHOLD: &str = "purlin.rebalance.disk.threshold.percent";
    const TIMEOUT: &str = "purlin.rebalance.node.timeout.ms";
    let start_with = |root: &Path, own: &str| {
        let flags = format!("{} {own}", flags(root));
        Cluster::start_with(1, &flags.split(' ').collect::<Vec<_>>())
    };
    let bucket = scratch("tier-");
    let backup = scratch("backup-");
    // The backup must have a stored value even if the node that answers overrides it.
    let source = start_with(bucket.path(), &format!("--set={TIMEOUT}=60000"));
    let id = admin(&source, async |admin| admin.describe_cluster().await).expect("described").id;
    let prefix = bucket.path().join(id);
    for (key, value) in [(AUTO, "false"), (THRESHOLD, "-1"), (TIMEOUT, "-1")] {
        set_cluster_config(&source, key, value);
    }
    // A migration leaves this list, once a user has set the threshold.
    set_cluster_config(&source, "purlin.kept.settings", &format!("{AUTO},{TIMEOUT}"));
    source.create_topic("t", 1, 1, &TIERED);
    produce(&source, "t", numbered(0..3));
    wait_uploaded(&source, &prefix, "t", &[3]);
    set_cluster_config(&source, "message.max.bytes", "2345678");
    catalog_with(&prefix, "2345678");
    report(&source, "backup", backup.path());

    for location in [&prefix, backup.path()] {
        let elsewhere = scratch("tier-");
        let target =
            start_with(elsewhere.path(), &format!("--set={AUTO}=true --set={THRESHOLD}=70"));
        report(&target, "restore", location);
        let in_force = admin(&target, async |admin| {
            let node = admin.describe_cluster().await.expect("described").brokers[0].id;
            admin.describe_configs(&Resource::Broker(Some(node)), false).await.expect("configs")
        });
        for (key, value) in [(AUTO, "true"), (THRESHOLD, "-1"), (TIMEOUT, "-1")] {
            let entry = in_force.iter().find(|entry| entry.name == key).expect("listed");
            assert_eq!(entry.value.as_deref(), Some(value), "{key} from {}", location.display());
        }
    }
}

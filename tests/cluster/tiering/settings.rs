//! The settings and topic configs of tiered storage.

use super::tiered_cluster::TieredCluster;
use crate::common::cluster::Cluster;
use crate::common::commands::finish;
use crate::common::wait::eventually;
use crate::common::{Node, purlin, scratch};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::alter_configs::{AlterConfigsRequest, AlterConfigsResource};

fn assert_refused(cluster: &Cluster, line: &str, cause: &str) {
    let error = cluster.command(&Vec::from_iter(line.split(' '))).expect_err(line);
    let (_, printed) = error.split_once("]: ").expect("the command comes first");
    assert!(printed.contains(cause), "{error}");
}

fn produce_keyless(cluster: &Cluster, topic: &str) {
    let folder = scratch("tiering-");
    let input = folder.path().join("input");
    std::fs::write(&input, "one\n").unwrap();
    cluster.command(&["produce", topic, input.to_str().unwrap()]).unwrap();
}

#[test]
#[ignore = "tests/tier long"]
fn a_wrong_url_or_missing_credentials_stop_a_start_before_it_creates_anything() {
    let folder = scratch("tiering-");
    let data = folder.path().join("data");
    // Stands for the seed, the store and the metadata service.
    let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = listener.local_addr().unwrap().to_string();
    for (settings, cause) in [
        ("ftp://host/prod", "expected s3://BUCKET/PREFIX"),
        ("/mnt/bucket", "file:///PATH"),
        ("s3://key:hunter2@bucket/prod", "environment variables"),
        ("s3://bucket/prod?secret=hunter2", "environment variables"),
        ("s3://bucket/prod", "purlin.remote.instance.credentials=true"),
        ("file:///b --set=remote.log.storage.system.enable=false", "remove one of the two"),
    ] {
        let mut command = Node::in_dir(&data).command(&["join", "--seed", &address]);
        for name in ["AWS_ENDPOINT_URL", "AWS_METADATA_ENDPOINT"] {
            command.env(name, format!("http://{address}"));
        }
        let output = finish(command.args(format!("--set=purlin.remote.url={settings}").split(' ')));
        let text = output.all();
        assert!(!output.success && text.contains(cause) && !text.contains("hunter2"), "{text}");
        assert!(!data.exists(), "{settings}");
    }
    listener.set_nonblocking(true).unwrap();
    assert!(listener.accept().is_err(), "a request was sent");
}

#[test]
#[ignore = "tests/tier long"]
fn a_url_is_no_data_directory() {
    let output = finish(purlin().args(["config", "check"]).env("PURLIN_DATA_DIR", "s3://bucket"));
    assert!(!output.success && output.all().contains("must be a local path"), "{}", output.all());
}

/// Scenario 14.
#[test]
#[ignore = "tests/tier long"]
fn topic_configs_follow_kafkas_rules() {
    let site = TieredCluster::with_topic(1, &[1]);
    let cluster = &site.cluster;
    for (configs, cause) in [
        ("cleanup.policy=compact,delete", "cannot be compacted"),
        ("retention.bytes=9 -c local.retention.bytes=10", "more than retention.bytes (9)"),
        ("local.retention.ms=-1", "more than retention.ms (604800000)"),
        ("retention.ms=9 -c remote.copy.lag.ms=10", "at most local.retention.ms (9)"),
        ("local.retention.bytes=9 -c remote.copy.lag.bytes=10", "local.retention.bytes (9)"),
        ("local.retention.ms=9 -c remote.log.copy.disable=true", "nothing more is uploaded"),
    ] {
        assert_refused(cluster, &format!("topic alter t -c {configs}"), cause);
        let create = format!("topic create u -c {configs}");
        assert_refused(cluster, &format!("{create} -c remote.storage.enable=true"), cause);
        cluster.output(&create);
        assert_refused(cluster, "topic alter u -c remote.storage.enable=true", cause);
        cluster.output("topic delete u");
    }
    let internal = "topic create __transaction_state -c remote.storage.enable=true";
    assert_refused(cluster, internal, "internal topic");

    let confirm = "remote.log.delete.on.disable=true";
    assert_refused(cluster, "topic alter t -c remote.storage.enable=false", confirm);
    assert_refused(cluster, "topic alter t --delete-config remote.storage.enable", confirm);
    let emptied =
        AlterConfigsResource { resource_type: 2, resource_name: "t".into(), ..Default::default() };
    let request = AlterConfigsRequest { resources: vec![emptied], ..Default::default() };
    let response = site.leader().call(&request, 2).unwrap();
    assert_eq!(response.responses[0].error_code, ErrorCode::InvalidConfig);

    // A compacted topic would reject the record, which has no key.
    cluster.output("cluster config set log.cleanup.policy=compact");
    assert_refused(cluster, "topic create u -c remote.storage.enable=true", "the default cleanup");
    site.alter("retention.ms=1000000");
    produce_keyless(cluster, "t");
    site.alter(&format!("remote.storage.enable=false {confirm}"));
}

#[test]
#[ignore = "tests/tier long"]
fn one_nodes_url_serves_the_cluster_despite_restarts_a_wrong_node_and_its_removal() {
    let folder = scratch("tiering-");
    let path = |name: &str| folder.path().join(name);
    let url = |name: &str| format!("--set=purlin.remote.url=file://{}", path(name).display());
    let start = |name, how: &[&str]| Node::in_dir(&path(name)).start(how);
    let first = start("1", &["init", &url("right")]);
    let seed = format!("--seed={}", first.ready().rpc);
    let (second, third) =
        (start("2", &["join", &seed]), start("3", &["join", &seed, &url("wrong")]));
    let mut cluster = Cluster::of(vec![first, second, third]);
    cluster.wait_for_voters();
    cluster.node(1).terminate();
    cluster.restart(1);
    cluster.wait_for_output(&["cluster", "health"], "wrong on node 3");
    cluster.wait_for_code("remote_url_differs");
    cluster.output("cluster config set purlin.remote.upload.interval.ms=100");
    let assert_uploads = |cluster: &mut Cluster, topic: &str| {
        crate::audit::create(cluster, topic, &[3], "remote.storage.enable=true");
        produce_keyless(cluster, topic);
        let described = || cluster.json(&format!("topic describe {topic}"));
        eventually("an upload", || described()[0]["partitions"][0]["remote_end_offset"].as_i64());
    };
    assert_uploads(&mut cluster, "before");

    cluster.node(3).terminate();
    cluster.node(3).restart_with(&["--set=purlin.remote.url="]);
    cluster.output("node remove 1");
    assert_uploads(&mut cluster, "after");
    assert!(!path("wrong").exists());
}

//! What an operator sees and does: metrics, logs, `/healthz`, and the commands that change a cluster.

use crate::cli::{fed, json_lines, written};
use crate::common::cluster::{Cluster, metric};
use crate::common::wait::Wait;
use crate::common::{Node, purlin, scratch, send_signal};
use rustix::process::Signal;
use serde_json::{Value, json};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::os::fd::{FromRawFd as _, OwnedFd};
use std::process::{Child, Command, Stdio};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(60);
const WAIT: Wait = Wait::up_to(LIMIT).every_ms(50);

/// The metrics of the first release.
const RELEASED_METRICS: &str = "process_resident_memory_bytes purlin_broker_epoch purlin_broker_fenced \
    purlin_brokers_alive purlin_build_info purlin_compaction_bytes_total purlin_compaction_failures_total \
    purlin_compaction_records_removed_total purlin_compaction_rounds_total purlin_group_lag_records \
    purlin_isr_expands_total purlin_isr_refused_total purlin_isr_shrinks_total purlin_kafka_connections \
    purlin_kafka_connections_refused_total purlin_kafka_fetch_bytes_total purlin_kafka_fetch_sessions \
    purlin_kafka_produce_bytes_total purlin_kafka_requests_rejected_total purlin_kafka_requests_total \
    purlin_leader_elections_total purlin_log_size_bytes purlin_metadata_applied_index \
    purlin_metadata_is_controller purlin_metadata_term purlin_metadata_voters purlin_panics_caught_total \
    purlin_partitions purlin_partitions_catching_up purlin_partitions_failed purlin_partitions_led \
    purlin_partitions_offline purlin_partitions_under_replicated purlin_ready purlin_replica_lag_offsets \
    purlin_topics purlin_uptime_seconds";

/// Ends a process when a test fails.
pub struct Running(pub Child);

impl Drop for Running {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn command(bootstrap: &str, line: &str) -> Command {
    let mut command = purlin();
    command.args(line.split(' ')).args(["--bootstrap", bootstrap]);
    command
}

#[track_caller]
fn assert_fails(cluster: &Cluster, line: &str, cause: &str) {
    let error = cluster.command(&line.split(' ').collect::<Vec<_>>()).expect_err(line);
    assert!(error.contains(cause), "{error}");
}

/// Waits for a log line that has all these fields.
fn logged(node: &Node, fields: &Value) -> Value {
    let has_all =
        |line: &Value| fields.as_object().unwrap().iter().all(|(key, value)| line[key] == *value);
    let mut found = None;
    WAIT.until(&format!("a log line with {fields}"), || {
        found = node.log().lines().filter_map(|line| serde_json::from_str(line).ok()).find(has_all);
        found.is_some()
    });
    found.unwrap()
}

fn total(cluster: &Cluster, name: &str) -> i64 {
    cluster.nodes().iter().filter_map(|node| metric(&node.ready().admin, name)).sum()
}

/// Users name these targets in `PURLIN_LOG` and in logger configs.
// CI has this in `a_target_is_the_module_path_below_purlin` and `one_node_counts_and_logs_what_clients_do`.
#[test]
#[ignore = "tests/tier long"]
fn soak_log_targets_are_paths_below_purlin() {
    let cluster = Cluster::start_with(1, &["--log-format", "json"]);
    let node = &cluster.nodes()[0];
    cluster.output("topic create t");
    cluster.output("consume t --group g --exit-at-end");
    for module in ["coordinator", "metadata", "node"] {
        let target = format!("\"target\":\"purlin::{module}::");
        WAIT.until(&target, || node.log().contains(&target));
    }
    assert!(!node.log().contains("\"target\":\"purlin_"), "{}", node.log());
}

#[test]
fn one_node_counts_and_logs_what_clients_do() {
    let cluster = Cluster::start_with(1, &["--log-format", "json"]);
    let (node, at) = (&cluster.nodes()[0], cluster.bootstrap());
    cluster.output("topic create t -c retention.ms=86400000");
    let produced = fed(command(&at, "produce t -o json"), b"a\nb\nc\nd\n");
    assert_eq!(serde_json::from_slice::<Value>(&produced).unwrap()["records"], 4);
    fed(command(&at, "produce t --transactional-id x"), b"e\n");
    let group = "g\"\u{1b}\\";
    cluster.output(&format!("consume t --group {group} --exit-at-end"));
    assert_fails(&cluster, "topic create t", "exists");

    let rebalanced = logged(node, &json!({ "message": "group rebalanced", "group": group }));
    assert_eq!(rebalanced["level"], "INFO");
    logged(node, &json!({ "group": group, "client_id": "purlin-cli", "peer": "127.0.0.1" }));
    logged(
        node,
        &json!({ "subject": "topic t", "client_id": "purlin-cli", "address": "127.0.0.1" }),
    );
    logged(node, &json!({ "message": "topic created", "topic": "t", "partitions": 1 }));
    logged(node, &json!({ "message": "config changed", "key": "retention.ms", "to": "86400000" }));
    for (name, value) in [
        ("purlin_topic_produce_records_total{topic=\"t\"}", 5),
        ("purlin_request_errors_total{api=\"CreateTopics\",error=\"TOPIC_ALREADY_EXISTS\"}", 1),
        ("purlin_request_duration_seconds_count{api=\"CreateTopics\"}", 2),
        ("purlin_transactions_total{outcome=\"commit\"}", 1),
        ("purlin_transactions_open", 0),
    ] {
        WAIT.until(name, || metric(&node.ready().admin, name) == Some(value));
    }
    for name in [
        "purlin_topic_fetch_bytes_total{topic=\"t\"}",
        "purlin_fsync_duration_seconds_count{scope=\"file\"}",
        "purlin_group_rebalances_total{protocol=\"consumer\"}",
        "purlin_disk_free_bytes",
        "process_open_fds",
    ] {
        assert!(total(&cluster, name) > 0, "{name}");
    }
    let page = node.admin_get("/metrics").1;
    for name in RELEASED_METRICS.split_whitespace() {
        assert!(page.contains(&format!("# TYPE {name} ")), "{name} is gone");
    }

    let row = |from, to, deleted| json!([{ "topic": "t", "partition": 0, "from": from, "to": to, "deleted": deleted, "error": null }]);
    assert_eq!(cluster.json("topic delete-records t --before 2 --dry-run"), row(0, 2, false));
    assert_fails(&cluster, "topic delete-records t --before 99", "99");
    assert_eq!(cluster.json("topic delete-records t:0 --before 2"), row(0, 2, true));
    assert_eq!(cluster.output("consume t --from-beginning --exit-at-end"), "c\nd\ne\n");
    assert_eq!(
        cluster.json("topic alter t -c cleanup.policy=compact")["configs"],
        json!(["cleanup.policy"])
    );
    assert_fails(&cluster, "topic delete-records t --before latest", "compacted");
    assert_eq!(cluster.json("txn abort x"), json!({ "transactional_id": "x", "aborted": false }));
    assert_eq!(
        cluster.json(&format!("group delete {group} none --if-exists")),
        json!([{ "group": group, "deleted": true }, { "group": "none", "deleted": false }])
    );

    let (succeeded, shown) = on_terminal(command(&at, "topic delete t __consumer_offsets"), "n\n");
    assert!(
        !succeeded && shown.contains("is internal") && shown.contains("nothing was changed"),
        "{shown}"
    );
    assert!(on_terminal(command(&at, "topic delete __consumer_offsets"), "y\n").0);
    assert_eq!(cluster.json("topic delete t"), json!([{ "topic": "t", "deleted": true }]));
    logged(node, &json!({ "message": "topic deleted", "topic": "t" }));
    assert!(!node.admin_get("/metrics").1.contains("_total{topic=\"t\"}"));
    assert_eq!(json_lines(&cluster.output("topic list -o jsonl")), [] as [Value; 0]);
}

/// Whether the command succeeded, and what it showed on the terminal.
pub fn on_terminal(mut command: Command, typed: &str) -> (bool, String) {
    let (mut master, mut slave) = (0, 0);
    // SAFETY: openpty fills in two new descriptors, which are owned from here on.
    let (mut master, slave) = unsafe {
        let (name, modes, size) = (std::ptr::null_mut(), std::ptr::null(), std::ptr::null());
        assert_eq!(libc::openpty(&raw mut master, &raw mut slave, name, modes, size), 0);
        (File::from_raw_fd(master), OwnedFd::from_raw_fd(slave))
    };
    master.write_all(typed.as_bytes()).unwrap();
    // As an interactive shell does.
    std::os::unix::process::CommandExt::process_group(&mut command, 0);
    let status =
        command.stdin(slave.try_clone().unwrap()).stderr(slave).stdout(Stdio::null()).status();
    // Another test's process may have inherited the terminal, so its end cannot be waited for.
    rustix::fs::fcntl_setfl(&master, rustix::fs::OFlags::NONBLOCK).unwrap();
    let mut shown = Vec::new();
    let _ = master.read_to_end(&mut shown);
    (status.unwrap().success(), String::from_utf8_lossy(&shown).into_owned())
}

#[test]
#[ignore = "tests/tier long"]
fn operators_move_partitions_change_settings_and_watch_a_failure() {
    let mut cluster = Cluster::start_with(
        3,
        &["--log-format", "json", "--set", "auto.leader.rebalance.enable=false"],
    );
    cluster.output("cluster rebalance --auto off");
    cluster.output("topic create t -r 2 -c min.insync.replicas=2");
    settings(&cluster);

    assert_fails(&cluster, "partition reassign t --to 1,9", "no node 9");
    assert_fails(&cluster, "partition reassign t:1 --to 1,2", "partition");
    assert_eq!(cluster.json("partition reassign t --to 1 --dry-run")[0]["state"], "planned");
    assert_eq!(cluster.json("partition reassign t --to 2")[0]["state"], "done");
    let folder = scratch("plan-");
    let entry = r#"{"topic":"t","partition":0,"replicas":[3,2],"log_dirs":["any","any"]}"#;
    let plan = |entries: &str| {
        let text = format!("\u{feff}{{\"version\":1,\r\n\"partitions\":[{entries}]}}");
        format!(
            "partition reassign --file {}",
            written(folder.path(), "plan.json", text.as_bytes())
        )
    };
    assert_fails(&cluster, &plan(&format!("{entry},{entry}")), "t-0 is listed twice");
    assert_fails(&cluster, &plan(r#"{"topic":"t"}"#), "missing field `partition` at line 2");
    let moved = cluster.json(&plan(entry));
    assert_eq!((&moved[0]["to"], &moved[0]["state"]), (&json!([3, 2]), &json!("done")));
    assert_eq!(cluster.json("partition elect t")[0]["result"], "elected");
    assert_eq!(cluster.json("partition elect t:0")[0]["result"], "not needed");
    logged(
        cluster.node(3),
        &json!({ "message": "leader changed", "partition": "t-0", "from": "2", "to": "3" }),
    );
    assert_eq!(
        cluster.json("node drain 1"),
        json!({ "node": 1, "draining": true, "still_leads": [] })
    );
    assert_eq!(cluster.json("node remove 1 --dry-run")["removed"], false);
    assert_eq!(cluster.json("node drain 1 --undo")["draining"], false);

    cluster.wait_healthy();
    let (status, body) = cluster.node(2).admin_get("/healthz");
    let healthy =
        json!({ "status": "healthy", "healthy": true, "ready": true, "node": 2, "findings": [] });
    assert_eq!((status, serde_json::from_str::<Value>(&body).unwrap()), (200, healthy));
    let mut watch =
        command(&cluster.bootstrap(), "cluster health --until-healthy --interval 0.2 -o jsonl");

    cluster.node(3).kill_nine();
    WAIT.until("below min ISR", || total(&cluster, "purlin_partitions_under_min_isr") == 1);
    logged(cluster.node(2), &json!({ "message": "ISR changed", "from": "3,2", "to": "2" }));
    let (status, body) = cluster.node(2).admin_get("/healthz");
    assert!(
        status == 503 && body.contains("impaired") && body.contains("min.insync.replicas: t-0"),
        "{body}"
    );
    cluster.node(2).wait_for_code("below_min_isr");
    assert_fails(&cluster, "partition elect t", "1 of 1 elections failed");

    // A move to a dead node stays in progress.
    cluster.output("topic create u -r 1");
    cluster.output("partition reassign u --to 1");
    assert_eq!(cluster.json("partition reassign u --to 3 --no-wait")[0]["state"], "started");
    WAIT.until("a listed move", || {
        cluster.json("partition reassignments")[0]["adding"] == json!([3])
    });
    WAIT.until("a cancellation", || {
        cluster.json("partition reassign u --cancel")[0]["state"] == "cancelled"
    });

    let mut watch = Running(watch.stdout(Stdio::piped()).spawn().unwrap());
    let lines = BufReader::new(watch.0.stdout.take().unwrap()).lines();
    let mut statuses = lines.map(|line| json_lines(&line.unwrap())[0]["status"].clone());
    assert_eq!(statuses.next().unwrap(), "impaired");
    cluster.restart(3);
    WAIT.until("the watch ends", || watch.0.try_wait().unwrap().is_some());
    assert!(watch.0.wait().unwrap().success());
    assert_eq!(statuses.last().unwrap(), "healthy");
}

fn settings(cluster: &Cluster) {
    let expect = |rows: Value| {
        WAIT.until(&rows.to_string(), || {
            let found = cluster.json("cluster config get log.retention.ms");
            let brief = |row: &Value| json!([row["value"], row["source"], row["nodes"]]);
            found.as_array().unwrap().iter().map(brief).collect::<Value>() == rows
        });
    };
    cluster.output("cluster config set log.retention.ms=7000000");
    cluster.output("cluster config set log.retention.ms=8000000 --node 2");
    assert_eq!(
        cluster.json("cluster config set log.retention.ms=1 --dry-run")[0]["changed"],
        false
    );
    expect(json!([["7000000", "cluster", [1, 3]], ["8000000", "broker", [2]]]));
    cluster.output("cluster config unset log.retention.ms --node 2");
    expect(json!([["7000000", "cluster", [1, 2, 3]]]));
    for line in ["get log.retention.mz", "set log.retention.mz=1", "unset log.retention.mz"] {
        assert_fails(cluster, &format!("cluster config {line}"), "log.retention.ms");
    }
    assert_fails(cluster, "cluster config set purlin.metadata.voters=5", "quorum set-voters");
    assert_fails(cluster, "cluster config set log.retention.ms=1 --node 9", "no node 9");
}

#[test]
#[ignore = "tests/tier long"]
fn a_healthy_dev_cluster_prints_no_warnings() {
    let folder = scratch("quiet-dev-");
    let errors = folder.path().join("stderr");
    let mut dev = purlin();
    dev.arg("dev").env("TMPDIR", folder.path()).env_remove("PURLIN_LOG");
    // Other tests share the machine, and a starved node is not a healthy one.
    dev.args([
        "--set",
        "broker.session.timeout.ms=9000",
        "--set",
        "purlin.metadata.election.timeout.ms=4000",
    ]);
    let mut dev =
        Running(dev.stdout(Stdio::piped()).stderr(File::create(&errors).unwrap()).spawn().unwrap());
    let mut lines = BufReader::new(dev.0.stdout.take().unwrap()).lines().map(Result::unwrap);
    let at =
        lines.find_map(|line| Some(line.split_once("PURLIN_BOOTSTRAP=")?.1.to_owned())).unwrap();
    fed(command(&at, "produce hello --create"), b"world\n");
    assert_eq!(fed(command(&at, "consume hello --group g --exit-at-end"), b""), b"world\n");
    fed(command(&at, "topic delete hello"), b"");
    send_signal(dev.0.id(), Signal::INT);
    WAIT.until("it ends", || dev.0.try_wait().unwrap().is_some());
    assert_eq!(std::fs::read_to_string(errors).unwrap(), "");
}

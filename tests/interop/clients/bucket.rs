//! Backup and restore with a real S3 server, SeaweedFS, on loopback.

use crate::common::cluster::{Cluster, block_on};
use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::load::native;
use crate::common::pipeline::java_in;
use crate::common::ports::Ports;
use crate::common::shell::{Guard, run};
use crate::common::wait::Wait;
use crate::common::{Node, NodeLocation, binary, scratch, send_signal};
use purlin_client_core::{ProducerRecord, TransactionOptions, TransactionalProducer};
use rustix::process::{Pid, Signal, kill_process_group};
use serde_json::Value;
use std::collections::BTreeMap;
use std::os::unix::process::CommandExt as _;
use std::process::{Command, Stdio};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(120);
const WAIT: Wait = Wait::up_to(LIMIT).every_ms(200);
const KEY_ID: &str = "purlin-test-id";
const SECRET: &str = "purlin-test-secret";

struct Server {
    process: Guard,
    endpoint: String,
    _ports: [Ports; 3],
    _dir: tempfile::TempDir,
}

impl Server {
    /// With the empty bucket `bucket`.
    fn start() -> Self {
        let (dir, ports) = (scratch("seaweedfs-"), std::array::from_fn(|_| Ports::reserve()));
        let numbers: Vec<String> = ports.iter().flat_map(|it: &Ports| it.addresses("")).collect();
        let mut command = Command::new(crate::common::tools::seaweedfs().expect("SeaweedFS"));
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false", "-s3"]);
        command.args(["-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", "-volume.max=100"]);
        for (part, pair) in ["s3", "master", "volume", "filer"].iter().zip(numbers.chunks(2)) {
            command.arg(format!("-{part}.port={}", &pair[0][1..]));
            command.arg(format!("-{part}.port.grpc={}", &pair[1][1..]));
        }
        let log = std::fs::File::create(dir.path().join("log")).expect("a file");
        command.env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
        let child = command.current_dir(dir.path()).stdout(Stdio::null()).stderr(log).spawn();
        let process = Guard(child.expect("SeaweedFS starts"));
        let endpoint = format!("http://127.0.0.1{}", numbers[0]);
        let server = Self { process, endpoint, _ports: ports, _dir: dir };
        WAIT.until("a bucket", || server.request("PUT", "", "").is_some());
        server
    }

    fn request(&self, method: &str, path: &str, body: &str) -> Option<String> {
        let mut curl = Command::new("curl");
        curl.args(["--silent", "--fail", "--noproxy", "*", "--aws-sigv4", "aws:amz:us-east-1:s3"]);
        curl.args(["--header", "x-amz-content-sha256: UNSIGNED-PAYLOAD", "--request", method]);
        curl.args(["--user", &format!("{KEY_ID}:{SECRET}"), "--data-binary", body]);
        let output = run(curl.arg(format!("{}/bucket{path}", self.endpoint)), LIMIT).ok()?;
        (output.code == 0).then(|| output.text())
    }

    /// The names of the chunks in the bucket.
    fn chunks(&self) -> Vec<String> {
        let listing = self.request("GET", "", "").expect("a listing");
        let keys = listing.split("<Key>").filter_map(|rest| Some(rest.split_once("</Key>")?.0));
        keys.filter(|key| key.ends_with(".log")).map(str::to_owned).collect()
    }

    /// `purlin cluster LINE`.
    fn command(&self, cluster: &Cluster, line: &str) -> Command {
        let words: Vec<&str> = ["cluster"].into_iter().chain(line.split(' ')).collect();
        self.with_keys(purlin_at(&cluster.bootstrap(), &words))
    }

    fn with_keys(&self, mut command: Command) -> Command {
        command.env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
        command.env("AWS_ENDPOINT_URL", &self.endpoint).env("NO_PROXY", "127.0.0.1");
        command
    }

    fn report(&self, cluster: &Cluster, line: &str) -> Value {
        let text = well_text(self.command(cluster, line).args(["-o", "json"]));
        serde_json::from_str(&text).expect("JSON")
    }
}

fn assert_refused(command: &mut Command, reason: &str) {
    let output = finish(command);
    let text = output.all();
    assert!(output.code == 1 && text.contains(reason) && !text.contains(SECRET), "{text}");
}

/// Runs `purlin LINE FILE`.
fn with_file(cluster: &Cluster, line: &str, name: &str, content: &str) {
    let dir = scratch("bucket-input-");
    std::fs::write(dir.path().join(name), content).expect("written");
    let mut command = purlin_at(&cluster.bootstrap(), &line.split(' ').collect::<Vec<_>>());
    well_text(command.arg(dir.path().join(name)));
}

#[test]
fn a_backup_in_a_bucket_survives_a_kill_and_an_outage_and_restores_records_groups_and_schemas() {
    let (server, target) = (Server::start(), Cluster::start(1));
    let source = Cluster::start_with(1, &["--schema-registry", "127.0.0.1:0"]);
    source.create_topic("big", 1, 1, &[]);
    source.create_topic("orders", 1, 1, &[]);
    let lines: String = (0..4_000).map(|number| format!("{number:010000}\n")).collect();
    with_file(&source, "produce big -q", "input", &lines);
    let schema = r#"{"type":"record","name":"Order","fields":[{"name":"id","type":"long"}]}"#;
    with_file(&source, "schema register orders-value", "order.avsc", schema);
    let produce = "produce orders -q --schema orders-value";
    with_file(&source, produce, "input", "{\"id\":1}\n{\"id\":2}\n");
    source.output("group seek g --topic orders --to 1");

    let backup = "backup s3://bucket/prod";
    let mut slow = server.command(&source, &format!("{backup} --max-rate 2M"));
    let slow = Guard(slow.stdout(Stdio::null()).spawn().expect("the binary runs"));
    let is_saved = |file: &str| server.request("GET", &format!("/prod/{file}"), "");
    WAIT.until("a checkpoint", || is_saved("pending").is_some());
    assert_refused(&mut server.command(&source, backup), "is in use by another backup");
    WAIT.until("a chunk", || {
        is_saved("pending").is_some_and(|it| it.matches("crc32c").count() > 1)
    });
    drop(slow);
    assert_refused(&mut server.command(&target, "restore s3://bucket/prod"), "is incomplete");

    send_signal(server.process.0.id(), Signal::STOP);
    let resumed = std::thread::scope(|scope| {
        let run = scope.spawn(|| server.report(&source, backup));
        std::thread::sleep(Duration::from_secs(2));
        send_signal(server.process.0.id(), Signal::CONT);
        run.join().expect("the backup ends")
    });
    assert_eq!((&resumed["resumed"], &resumed["records"]), (&true.into(), &4_002.into()));
    assert!(resumed["copied_records"].as_u64().is_some_and(|count| count < 4_000), "{resumed}");
    with_file(&source, produce, "input", "{\"id\":3}\n");
    assert_eq!(server.report(&source, backup)["copied_records"], 1);

    assert_eq!(server.report(&target, "restore s3://bucket/prod/")["schemas"], 1);
    assert!(target.output("consume big --from-beginning -e -q").trim_end() == lines.trim_end());
    let unread = target.output("consume orders -g g -e -q --decode");
    assert_eq!(unread.trim_end(), "{\"id\":2}\n{\"id\":3}");

    // Only the backup's own files are removed.
    server.request("PUT", "/prod/records/notes", "mine").expect("written");
    source.output("topic delete big --yes");
    WAIT.until("the topic is gone", || !source.output("topic list").contains("big"));
    server.report(&source, &format!("{backup} --keep 1"));
    let chunks = server.chunks();
    assert_eq!((chunks.len(), is_saved("records/notes").as_deref()), (2, Some("mine")));

    let verify = || server.command(&source, "backup --verify s3://bucket/prod");
    let chunk = format!("/{}", chunks[0]);
    server.request("PUT", &chunk, "short").expect("written");
    assert_refused(&mut verify(), "the file has 5 bytes");
    server.request("DELETE", &chunk, "").expect("removed");
    assert_refused(&mut verify(), "the file is missing");
    assert_eq!(server.report(&source, &format!("{backup} --keep 1"))["records"], 3);
    well_text(&mut verify());

    assert_refused(
        verify().env("AWS_SECRET_ACCESS_KEY", "a-wrong-secret"),
        ": SignatureDoesNotMatch: ",
    );
    assert_refused(&mut server.command(&source, "backup s3://bucket"), "is not empty");
    assert_refused(&mut server.command(&source, "backup s3://absent/prod"), "NoSuchBucket");
    assert_refused(&mut server.command(&target, backup), "holds a backup of cluster");
}

/// Ends a script together with the nodes that it has started.
struct Script(Guard);

impl Drop for Script {
    fn drop(&mut self) {
        let _ = kill_process_group(Pid::from_child(&self.0.0), Signal::KILL);
    }
}

#[test]
fn the_walk_through_destroys_three_nodes_and_resumes_a_group_on_a_new_cluster() {
    let page = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/operating/TIERING.md");
    let page = std::fs::read_to_string(page).expect("the page");
    let (_, restore) = page.split_once("### Walk-through").expect("the heading");
    let blocks = restore.split("```").filter_map(|block| block.strip_prefix("sh\n"));
    // Only the ports are replaced, by free ones.
    let ports: [Ports; 4] = std::array::from_fn(|_| Ports::reserve());
    let written = (0..4).flat_map(|node| [9092, 9192, 9644].map(|it| (it + node).to_string()));
    let free: BTreeMap<_, _> = written.zip(ports.iter().flat_map(|it| it.addresses(""))).collect();
    let words = blocks.flat_map(|block| block.split_inclusive([' ', ':', '\n']));
    let replaced = words.map(|word| match free.get(word.trim_end()) {
        Some(port) => word.replace(word.trim_end(), &port[1..]),
        None => word.to_owned(),
    });

    let (server, dir) = (Server::start(), scratch("walk-through-"));
    let path =
        format!("{}:{}", binary().parent().unwrap().display(), std::env::var("PATH").unwrap());
    let mut shell = Command::new("bash");
    shell.args(["-euc", &replaced.collect::<String>()]).env_clear().env("PATH", path);
    let log = std::fs::File::create(dir.path().join("output")).expect("a file");
    shell.current_dir(dir.path()).process_group(0).stdin(Stdio::null());
    shell.stdout(log.try_clone().expect("a file")).stderr(log);
    let mut script = Script(Guard(server.with_keys(shell).spawn().expect("bash runs")));
    WAIT.until("the script ends", || script.0.0.try_wait().expect("a child").is_some());
    let output = std::fs::read_to_string(dir.path().join("output")).expect("text");
    println!("{output}");
    assert!(script.0.0.wait().expect("a child").success() && output.contains("every record, once"));
}

/// The latest committed value of each key of `t`, and the number of records.
fn table(cluster: &Cluster) -> (BTreeMap<String, Value>, usize) {
    let text = cluster.output("consume t --from-beginning -e -q -o jsonl");
    let records = text.lines().map(|line| serde_json::from_str::<Value>(line).expect("JSON"));
    (records.map(|it| (it["key"].to_string(), it["value"].clone())).collect(), text.lines().count())
}

#[test]
fn a_backup_in_a_bucket_follows_a_failover_and_keeps_a_compacted_transactional_table() {
    let flags = ["--set=log.cleaner.backoff.ms=20", "--set=transaction.state.log.num.partitions=1"];
    let (server, mut source) = (Server::start(), Cluster::start_with(3, &flags));
    let compacted =
        [("cleanup.policy", "compact"), ("segment.ms", "50"), ("min.cleanable.dirty.ratio", "0")];
    source.create_topic("t", 1, 3, &compacted);
    let write = |value: &str, keys: u32| {
        block_on(async {
            let cluster = native::connect(&source.bootstrap(), LIMIT).await;
            let options = TransactionOptions::new("writer".to_owned());
            let mut producer = TransactionalProducer::init(cluster, options).await.expect("ready");
            producer.begin().await.expect("begun");
            for key in 0..keys {
                let mut record = ProducerRecord::new("t".into(), format!("{value:10000}"));
                record.key = Some(key.to_string().into());
                producer.send(record).await.expect("sent").wait().await.expect("stored");
            }
            match value {
                "aborted" => producer.abort().await.expect("aborted"),
                _ => producer.commit().await.expect("committed"),
            }
        });
    };
    write("first", 30);
    write("aborted", 5);
    server.report(&source, "backup s3://bucket/prod");
    write("second", 20);
    WAIT.until("compaction", || {
        write("aborted", 2);
        table(&source).1 == 30
    });

    let leader = source.view().expect("metadata")[&("t".to_owned(), 0)].leader.expect("a leader");
    let mut slow = server.command(&source, "backup s3://bucket/prod --max-rate 50000");
    let mut slow = Guard(slow.stdout(Stdio::null()).spawn().expect("the binary runs"));
    WAIT.until("a checkpoint", || server.request("GET", "/prod/pending", "").is_some());
    source.node(leader).kill_nine();
    assert!(slow.0.try_wait().expect("a child").is_none(), "the backup ended too early");
    WAIT.until("the backup ends", || slow.0.try_wait().expect("a child").is_some());
    assert!(slow.0.wait().expect("a child").success());

    let target = Cluster::start(1);
    assert_eq!(server.report(&target, "restore s3://bucket/prod")["snapshot"], 2);
    let (restored, _) = table(&target);
    let count = |value| restored.values().filter(|it| it.to_string().contains(value)).count();
    assert_eq!(["first", "second", "aborted"].map(count), [10, 20, 0]);
    assert!(restored == table(&source).0);
}

/// Three nodes that upload every two seconds.
fn tiered_cluster(server: &Server, dir: &std::path::Path) -> Cluster {
    let keys = server.with_keys(Command::new("env"));
    let keys = keys
        .get_envs()
        .map(|(name, value)| format!("{}={}", name.display(), value.unwrap().display()));
    let within = Vec::from_iter(["env".to_owned()].into_iter().chain(keys));
    let locations = (1..=3).map(|id| NodeLocation {
        within: within.clone(),
        ..NodeLocation::loopback(&dir.join(id.to_string()))
    });
    let settings = [
        "purlin.remote.url=s3://bucket/prod",
        "purlin.remote.upload.interval.ms=2000",
        "log.cleaner.backoff.ms=200",
        "offsets.topic.num.partitions=3",
        "transaction.state.log.num.partitions=3",
    ];
    Cluster::at(locations.collect())
        .flags(settings.map(|it| format!("--set={it}")).into())
        .start_cluster()
}

#[test]
fn soak_a_streams_count_is_exact_after_all_nodes_are_destroyed_and_restored() {
    let (server, dir) = (Server::start(), scratch("streams-restore-"));
    let start_counting = |cluster: &Cluster, state: &str| {
        let mut java = java_in("interop/clients/transactions/streams", "192m");
        java.args([
            "WordCount",
            &cluster.bootstrap(),
            "lines",
            "counts",
            "topic.purlin.remote.snapshot.enable=true",
        ]);
        // Without the cache every update is emitted, so a lost or repeated one shows.
        java.args([
            "statestore.cache.max.bytes=0",
            "commit.interval.ms=200",
            "repartition.purge.interval.ms=1000",
            "topic.segment.ms=500",
            "batch.size=2048",
        ]);
        java.arg(format!("state.dir={}", dir.path().join(state).display()))
            .env("ROCKSDB_SHAREDLIB_DIR", dir.path());
        Guard(java.spawn().expect("java runs"))
    };
    let text: String = (0..50).map(|it| format!("a{} b{} all\n", it % 7, it % 11)).collect();
    let feed = |cluster: &Cluster| with_file(cluster, "produce lines -q", "input", &text);
    let read = |cluster: &Cluster, topic: &str| -> Vec<Value> {
        let text = cluster.output(&format!("consume {topic} --from-beginning -e -q -o jsonl"));
        text.lines().map(|line| serde_json::from_str(line).expect("JSON")).collect()
    };

    WAIT.until("a volume", || server.request("PUT", "/ready", "yes").is_some());
    let mut old = tiered_cluster(&server, &dir.path().join("old"));
    // Small segments make uploads run ahead of the restore points.
    for topic in ["lines", "counts"] {
        old.create_topic(
            topic,
            2,
            3,
            &[("remote.storage.enable", "true"), ("segment.bytes", "4096")],
        );
    }
    let (new, application) =
        (tiered_cluster(&server, &dir.path().join("new")), start_counting(&old, "first"));
    WAIT.until("a catalog", || {
        finish(&mut server.command(&new, "restore s3://bucket/prod --dry-run --topic lines"))
            .success
    });
    WAIT.until("the first counts", || {
        feed(&old);
        !read(&old, "counts").is_empty()
    });
    let since = crate::common::now_ms() + 4_000;
    WAIT.until("a later restore point", || {
        feed(&old);
        server.report(&new, "restore s3://bucket/prod --dry-run --topic lines")["tier"]["point_ms"]
            .as_i64()
            > Some(since)
    });
    let before = read(&old, "counts").len();
    WAIT.until("counts after it", || {
        feed(&old);
        read(&old, "counts").len() > before
    });
    old.nodes_mut().iter_mut().for_each(Node::kill_nine);
    drop((application, old));
    std::fs::remove_dir_all(dir.path().join("old")).expect("removed");

    let report = server.report(&new, "restore s3://bucket/prod");
    let restored = read(&new, "counts").len();
    assert!(report["atomic"] == true && restored > 0, "{report}");
    feed(&new);
    let mut expected = BTreeMap::<String, Vec<String>>::new();
    let lines = read(&new, "lines");
    for word in lines.iter().flat_map(|it| it["value"].as_str().unwrap().split(' ')) {
        let counts = expected.entry(word.to_owned()).or_default();
        counts.push((counts.len() + 1).to_string());
    }
    let _application = start_counting(&new, "second");
    let mut found = BTreeMap::<String, Vec<String>>::new();
    WAIT.until("all counts", || read(&new, "counts").len() >= 3 * lines.len());
    // A repeated count would follow within a few commits.
    std::thread::sleep(Duration::from_secs(2));
    for record in read(&new, "counts") {
        found
            .entry(record["key"].as_str().unwrap().to_owned())
            .or_default()
            .push(record["value"].as_str().unwrap().to_owned());
    }
    assert!(found == expected, "the counts differ after {report}");
    println!(
        "{} counts are exact; {restored} were restored, and {} offsets left out",
        3 * lines.len(),
        report["tier"]["left_out_offsets"]
    );
}

//! Backup and restore with a real S3 server, SeaweedFS, on loopback.

use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::ports::Ports;
use crate::common::shell::{Guard, run};
use crate::common::{scratch, send_signal};
use rustix::process::Signal;
use serde_json::Value;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

const LIMIT: Duration = Duration::from_secs(120);
const KEY_ID: &str = "purlin-test-id";
const SECRET: &str = "purlin-test-secret";

struct Server {
    process: Guard,
    endpoint: String,
    _ports: [Ports; 3],
    _dir: tempfile::TempDir,
}

fn wait_for(what: &str, mut done: impl FnMut() -> bool) {
    let begun = Instant::now();
    while !done() {
        assert!(begun.elapsed() < LIMIT, "not within {LIMIT:?}: {what}");
        std::thread::sleep(Duration::from_millis(200));
    }
}

impl Server {
    /// With the empty bucket `bucket`.
    fn start() -> Self {
        let (dir, ports) = (scratch("seaweedfs-"), std::array::from_fn(|_| Ports::reserve()));
        let numbers: Vec<String> = ports.iter().flat_map(|it: &Ports| it.addresses("")).collect();
        let mut command = Command::new("weed");
        command.args(["server", "-dir=.", "-ip=127.0.0.1", "-master.telemetry=false", "-s3"]);
        command.args(["-s3.port.iceberg=0", "-master.volumeSizeLimitMB=64", "-volume.max=100"]);
        for (part, pair) in ["s3", "master", "volume", "filer"].iter().zip(numbers.chunks(2)) {
            command.arg(format!("-{part}.port={}", &pair[0][1..]));
            command.arg(format!("-{part}.port.grpc={}", &pair[1][1..]));
        }
        let log = std::fs::File::create(dir.path().join("log")).expect("a file");
        command.env("AWS_ACCESS_KEY_ID", KEY_ID).env("AWS_SECRET_ACCESS_KEY", SECRET);
        let child = command.current_dir(dir.path()).stdout(Stdio::null()).stderr(log).spawn();
        let process = Guard(child.expect("`weed` of SeaweedFS is missing: use tests/tier"));
        let endpoint = format!("http://127.0.0.1{}", numbers[0]);
        let server = Self { process, endpoint, _ports: ports, _dir: dir };
        wait_for("a bucket", || server.request("PUT", "", "").is_some());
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
        let mut command = purlin_at(&cluster.bootstrap(), &words);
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
    wait_for("a checkpoint", || is_saved("pending").is_some());
    assert_refused(&mut server.command(&source, backup), "is in use by another backup");
    wait_for("a chunk", || is_saved("pending").is_some_and(|it| it.matches("crc32c").count() > 1));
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
    wait_for("the topic is gone", || !source.output("topic list").contains("big"));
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

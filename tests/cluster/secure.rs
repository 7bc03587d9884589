//! Secure clusters: `--secure`, tokens, the pre-shared secret, renewal, rotation and migration.

use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::node::refused;
use crate::common::ports::Ports;
use crate::common::shell::{Guard, Output};
use crate::common::wait::Wait;
use crate::common::{Node, NodeLocation, purlin, scratch};
use base64::Engine as _;
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject as _;
use serde_json::Value;
use std::io::{Read as _, Seek as _, Write as _};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(90);
const WAIT: Wait = Wait::up_to(LIMIT).every_ms(200);

fn text(path: &Path) -> &str {
    path.to_str().unwrap()
}

fn start(dir: &Path, how: &[&str]) -> Node {
    Node::in_dir(dir).start(how)
}

#[track_caller]
fn assert_fails(output: &Output, code: i32, expected: &str) {
    assert!(output.code == code && output.all().contains(expected), "{}", output.all());
}

/// Runs commands with a client configuration.
struct Client(PathBuf);

impl Client {
    fn admin_of(node: &Node) -> Self {
        Self(node.data().join("admin.properties"))
    }

    fn command(&self, words: &str) -> Command {
        let mut command = purlin();
        command.args(words.split(' ')).arg("--command-config").arg(&self.0).stdin(Stdio::null());
        command.args(["--connect-timeout", "30"]);
        command
    }

    fn run(&self, words: &str) -> String {
        well_text(&mut self.command(words))
    }

    fn json(&self, words: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{words} -o json"))).unwrap()
    }

    fn produce(&self, topic: &str, lines: &str) {
        let mut input = tempfile::tempfile().unwrap();
        input.write_all(lines.as_bytes()).unwrap();
        input.rewind().unwrap();
        well_text(self.command(&format!("produce {topic} -q")).stdin(input));
    }

    fn consume(&self, topic: &str) -> String {
        self.run(&format!("consume {topic} --from-beginning --exit-at-end"))
    }

    fn password(&self) -> String {
        let file = std::fs::read_to_string(&self.0).unwrap();
        file.lines().find_map(|line| line.strip_prefix("sasl.password=")).unwrap().to_owned()
    }
}

/// Waits until three nodes vote, and every replica is in sync.
fn wait_healthy(mut health: Command) {
    WAIT.until("a healthy cluster", || {
        let report: Value = serde_json::from_slice(&finish(&mut health).stdout).unwrap_or_default();
        report["healthy"] == true && report["quorum"]["may_fail"] == 1
    });
}

const HEALTH: &str = "cluster health -o json";

/// `GET path` on the admin port, verified against the node's CA. The status is 0 without a response.
fn https(node: &Node, path: &str, login: Option<(&str, &str)>) -> (u16, String) {
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    let certificates = CertificateDer::pem_file_iter(node.data().join("tls/ca.pem")).unwrap();
    roots.add_parsable_certificates(certificates.map(Result::unwrap));
    let config = rustls::ClientConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_root_certificates(roots)
        .with_no_client_auth();
    let session = rustls::ClientConnection::new(Arc::new(config), "127.0.0.1".try_into().unwrap());
    let socket = std::net::TcpStream::connect(&node.ready().admin).unwrap();
    socket.set_read_timeout(Some(LIMIT)).unwrap();
    let mut stream = rustls::StreamOwned::new(session.unwrap(), socket);
    let header = login.map_or(String::new(), |(user, password)| {
        let encoded =
            base64::engine::general_purpose::STANDARD.encode(format!("{user}:{password}"));
        format!("authorization: Basic {encoded}\r\n")
    });
    let mut response = String::new();
    let outcome =
        write!(stream, "GET {path} HTTP/1.1\r\nhost: x\r\nconnection: close\r\n{header}\r\n")
            .and_then(|()| stream.read_to_string(&mut response));
    match response.get(9..12) {
        Some(status) => (status.parse().unwrap(), response),
        None => (0, format!("{outcome:?}")),
    }
}

/// The value of the first sample that has all these words.
fn metric(node: &Node, password: &str, words: &[&str]) -> f64 {
    let (status, page) = https(node, "/metrics", Some(("admin", password)));
    assert_eq!(status, 200, "{page}");
    let mut samples = page.lines().filter(|line| !line.starts_with('#'));
    let sample = samples.find(|line| words.iter().all(|word| line.contains(word)));
    sample.map_or(0.0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
}

/// `node can-stop` and the commands that it guards need Describe on the cluster, and
/// `quorum move-vote` needs Alter. The user `guest` has no ACLs, before and after.
fn assert_rights_on_votes_and_stops(admin: &Client, node: &str) {
    let as_admin = |words: &str| finish(&mut admin.command(words));
    let as_guest = |words: &str| {
        as_admin(&format!("{words} -X sasl.username=guest -X sasl.password=guest-password"))
    };
    let is_response = |output: Output| {
        let result: Value = serde_json::from_slice(&output.stdout).unwrap_or_default();
        result["nodes"].is_array()
    };
    let can_stop = format!("node can-stop {node} -o json");
    let refusal = as_guest(&can_stop);
    assert_fails(&refusal, 1, "AUTHORIZATION_FAILED");
    assert!(!is_response(refusal));
    WAIT.until("an answer for the administrator", || is_response(as_admin(&can_stop)));

    let alter = "--user guest --operation AlterConfigs --cluster";
    admin.run(&format!("acl add {alter}"));
    for command in ["drain", "maintenance", "remove"] {
        let refusal = as_guest(&format!("node {command} {node}"));
        assert_fails(&refusal, 1, "Describe on the cluster");
        assert_fails(&refusal, 1, "--force");
    }
    let mark = format!("node maintenance {node}");
    let unmark = format!("{mark} --undo");
    WAIT.until("a forced mark", || as_guest(&format!("{mark} --force")).code == 0);
    admin.run(&unmark);

    let describe = "--user guest --operation describe --cluster";
    admin.run(&format!("acl add {describe}"));
    WAIT.until("an answer for the guest", || is_response(as_guest(&can_stop)));
    WAIT.until("a checked mark", || as_guest(&mark).code == 0);
    admin.run(&unmark);
    admin.run(&format!("acl remove {alter}"));
    let move_vote = format!("quorum move-vote --from {node} --to 99");
    assert_fails(&as_guest(&move_vote), 1, "AUTHORIZATION_FAILED");
    // Only the controller finds fault with the move itself.
    let is_judged = |output: &Output| output.all().contains("there is no node 99");
    assert_fails(&WAIT.last(|| as_admin(&move_vote), is_judged), 1, "there is no node 99");
    admin.run(&format!("acl remove {describe}"));
}

#[test]
fn three_commands_make_a_cluster_that_refuses_strangers_and_outlives_its_first_node() {
    let dirs = scratch("secure-");
    let dir = |name: &str| dirs.path().join(name);
    let mut first = start(&dir("1"), &["init", "--secure"]);
    let (admin, seed) = (Client::admin_of(&first), first.ready().rpc.clone());
    assert_eq!(admin.0.metadata().unwrap().permissions().mode() & 0o777, 0o600);
    let short = admin.run("node token --ttl 1s");
    let token = admin.run("node token");
    let token = token.trim();
    let mut second = start(&dir("2"), &["join", "--seed", &seed, "--token", token]);
    std::fs::write(dir("token"), format!("{token}\r\n")).unwrap();
    let mut third =
        start(&dir("3"), &["join", "--seed", &seed, "--token-file", text(&dir("token"))]);
    admin.run("topic create t -p 1 -r 3");
    admin.produce("t", "one\n");

    let join =
        |more: &[&str]| refused(&dir("stranger"), &[&["join", "--seed", &seed], more].concat());
    assert_fails(&join(&[]), 2, "requires TLS");
    assert_fails(&join(&["--token", &token[..60]]), 2, "checksum");
    std::thread::sleep(Duration::from_secs(1));
    assert_fails(&join(&["--token", short.trim()]), 2, "the token expired");
    assert_fails(&refused(&dir("rival"), &["init", "--secure", "--seed", &seed]), 2, "already");
    assert_ne!(finish(&mut purlin_at(first.bootstrap(), &["topic", "list"])).code, 0);

    let password = admin.password();
    assert_eq!(https(&first, "/readyz", None).0, 200);
    assert_eq!(https(&first, "/metrics", None).0, 401);
    assert_eq!(https(&first, "/metrics", Some(("admin", "wrong"))).0, 401);
    assert_eq!(https(&first, "/livez", Some(("large", &"x".repeat(60_000)))).0, 431);
    assert_eq!(first.admin_get("/metrics"), (400, "this port requires TLS; use https://\n".into()));
    for labels in [
        ["\"token\"", "\"expired\""],
        ["\"basic\"", "\"bad_credentials\""],
        ["\"rpc\"", "\"plaintext\""],
        ["\"admin\"", "\"plaintext\""],
    ] {
        assert!(metric(&first, &password, &labels) >= 1.0, "{labels:?}");
    }

    // A user without ACLs gets neither a token nor metrics, and nothing once deleted.
    std::fs::write(dir("password"), "guest-password\n").unwrap();
    admin.run(&format!("user create guest --password-file {}", text(&dir("password"))));
    let guest = Some(("guest", "guest-password"));
    WAIT.until("the new user", || https(&first, "/metrics", guest).0 == 403);
    let as_guest = "node token -X sasl.username=guest -X sasl.password=guest-password";
    assert_fails(&finish(&mut admin.command(as_guest)), 1, "AUTHORIZATION_FAILED");
    assert_rights_on_votes_and_stops(&admin, &first.ready().node);
    admin.run("user delete guest");
    WAIT.until("the deletion", || https(&first, "/metrics", guest).0 == 401);

    // Without its first node, the cluster still issues tokens and admits nodes.
    wait_healthy(admin.command(HEALTH));
    for secret in [&password, token] {
        assert!(!first.log().contains(secret) && !second.log().contains(secret));
    }
    first.kill_nine();
    let at_second = format!("-b {}", second.bootstrap());
    let token = admin.run(&format!("node token {at_second}"));
    let seed = second.ready().rpc.clone();
    let mut fourth = start(&dir("4"), &["join", "--seed", &seed, "--token", token.trim()]);

    // A bare start stays secure, also at new addresses.
    let mut first = start(&dir("1"), &["start"]);
    assert_eq!(https(&first, "/metrics", None).0, 401);
    admin.produce("t", "two\n");

    admin.run("node remove 4");
    WAIT.until("the removed node ends", || !fourth.runs());
    let is_erased = dir("4/trust/removed").exists();
    assert_eq!(dir("4/trust/ca.json").exists(), !is_erased);
    assert_fails(&refused(&dir("4"), &["start"]), 2, "removed");

    // One survivor serves reads, and is recovered.
    wait_healthy(admin.command(HEALTH));
    second.kill_nine();
    third.kill_nine();
    let read = "consume t --from-beginning --exit-at-end";
    WAIT.until("reads without a quorum", || {
        finish(&mut admin.command(read)).text() == "one\ntwo\n"
    });
    first.kill_nine();
    well_text(purlin().args(["node", "recover", "--yes", "--data-dir"]).arg(dir("1")));
    let recovered = start(&dir("1"), &["start"]);
    assert_eq!(admin.consume("t"), "one\ntwo\n");
    assert_fails(&refused(&dir("2"), &["start", "--seed", &recovered.ready().rpc]), 2, "recovered");
}

#[test]
#[ignore = "tests/tier long"]
fn a_pre_shared_secret_forms_a_cluster_that_rotates_its_ca() {
    let dirs = scratch("secret-");
    let dir = |name: &str| dirs.path().join(name);
    let password = "chosen before=hand #1";
    let start_with = |name: &str, ports, how: &[&str]| {
        let variables = [
            "PURLIN_CLUSTER_SECRET=a secret for all nodes",
            &format!("PURLIN_ADMIN_PASSWORD={password}"),
        ];
        let within = ["env"].into_iter().chain(variables).map(str::to_owned).collect();
        let location = NodeLocation { within, ..NodeLocation::loopback(&dir(name)) };
        Node::at(location).ports(ports).start(how)
    };
    let ports = [(); 3].map(|()| Ports::reserve());
    let [_, seed, _] = &ports[0].addresses("127.0.0.1");
    let [one, two, three] = ports;
    let [mut third, second, first] = std::thread::scope(|scope| {
        let starting = [("3", three, "join"), ("2", two, "join"), ("1", one, "init")].map(
            |(name, ports, how)| {
                let start_with = &start_with;
                scope.spawn(move || start_with(name, ports, &[how, "--or-start", "--seed", seed]))
            },
        );
        starting.map(|thread| thread.join().unwrap())
    });
    let admin = Client::admin_of(&second);
    assert_eq!(admin.password(), password);
    admin.run("topic create t -p 1 -r 3");
    admin.produce("t", "one\n");

    std::fs::write(dir("wrong"), "another secret altogether").unwrap();
    let join =
        |more: &[&str]| refused(&dir("stranger"), &[&["join", "--seed", seed], more].concat());
    assert_fails(&join(&["--cluster-secret-file", text(&dir("wrong"))]), 2, "secret is wrong");
    assert_eq!(metric(&first, password, &["\"cluster_secret\"", "\"bad_credentials\""]), 1.0);

    // A rotation revokes tokens, and waits for a node that is down.
    let (token, old_ca) = (admin.run("node token"), admin.run("node ca show --pem"));
    wait_healthy(admin.command(HEALTH));
    third.kill_nine();
    let begun = admin.json("node ca rotate");
    assert_eq!(
        (&begun["stage"], &begun["authorities"][0]["signs"]),
        (&"announced".into(), &true.into())
    );
    assert_fails(&join(&["--token", token.trim()]), 2, "older than a CA rotation");
    assert!(metric(&first, password, &["\"rpc\"", "\"unknown_ca\""]) >= 1.0);
    let lagging = format!("node {}", third.ready().node);
    assert_fails(&finish(&mut admin.command("node ca rotate --finish")), 1, &lagging);
    third.restart();
    let finished = admin.json("node ca rotate --finish");
    assert_eq!(finished["authorities"].as_array().unwrap().len(), 1);
    assert_eq!(finished["authorities"][0]["sha256"], begun["authorities"][1]["sha256"]);
    for node in [&first, &second, &third] {
        let ca = || std::fs::read_to_string(node.data().join("tls/ca.pem")).unwrap();
        WAIT.until("the old CA is gone", || ca() == finished["pem"] && !ca().contains(&old_ca));
    }

    wait_healthy(admin.command(HEALTH));
    admin.produce("t", "two\n");
    assert_eq!(admin.consume("t"), "one\ntwo\n");
}

#[test]
#[ignore = "tests/tier long"]
fn the_documented_steps_lock_out_a_lost_disk() {
    let dirs = scratch("secure-");
    let dir = |name: &str| dirs.path().join(name);
    let mut first = start(&dir("1"), &["init", "--secure"]);
    let (admin, seed) = (Client::admin_of(&first), first.ready().rpc.clone());
    std::fs::write(dir("password"), admin.password()).unwrap();
    let (token, password) = (admin.run("node token"), dir("password"));
    let join = [
        "join",
        "--seed",
        &seed,
        "--token",
        token.trim(),
        "--admin-password-file",
        text(&password),
    ];
    let mut second = start(&dir("2"), &join);
    std::fs::copy(dir("2/admin.properties"), dir("lost.properties")).unwrap();
    let lost = Client(dir("lost.properties"));

    admin.run("node remove 2");
    WAIT.until("the removed node ends", || !second.runs());
    assert!(!dir("2/admin.properties").exists());
    let late_token = lost.run(&format!("node token -b {}", first.bootstrap()));

    first.terminate();
    let first = start(&dir("1"), &["start", "--reset-admin"]);
    admin.run("node ca rotate");
    admin.run("node ca rotate --finish");

    let query = format!(
        "node token -b {} -X ssl.ca.location={}",
        first.bootstrap(),
        text(&dir("1/tls/ca.pem"))
    );
    assert_fails(&finish(&mut lost.command(&query)), 1, "wrong user name or password");
    let join = ["join", "--seed", &first.ready().rpc, "--token", late_token.trim()];
    assert_fails(&refused(&dir("3"), &join), 2, "is not the one that the token pins");
}

#[test]
#[ignore = "tests/tier long"]
fn a_stored_password_that_does_not_work_gives_way_to_that_of_another_node() {
    let dirs = scratch("borrow-");
    let path = |name: &str| dirs.path().join(name);
    let (right, stale) = (path("right"), path("stale"));
    std::fs::write(&right, "the-right-password").unwrap();
    std::fs::write(&stale, "a-stale-password").unwrap();
    let first = start(&path("1"), &["init", "--secure", "--admin-password-file", text(&right)]);
    let (token, seed) = (Client::admin_of(&first).run("node token"), first.ready().rpc.clone());
    let join = ["join", "--seed", &seed, "--token", token.trim(), "--admin-password-file"];
    start(&path("2"), &[&join[..], &[text(&right)]].concat()).terminate();

    // As release 0.1.3 leaves it, which stores whatever it is given.
    let stored = || std::fs::read_to_string(path("2/admin.properties")).unwrap();
    let wrong = stored().replace("the-right-password", "a-stale-password");
    std::fs::write(path("2/admin.properties"), wrong).unwrap();
    let second = start(&path("2"), &["start", "--admin-password-file", text(&stale)]);
    WAIT.until("a login that works", || stored().contains("the-right-password"));
    Client::admin_of(&second).run("node list");
}

#[test]
#[ignore = "tests/tier long"]
fn a_backlog_arrives_whole_through_tls() {
    let dirs = scratch("backlog-");
    let mut node = start(&dirs.path().join("1"), &["init", "--secure"]);
    let admin = Client::admin_of(&node);
    admin.run("topic create t -p 1");
    let lines: String = (0..6_000).map(|n| format!("{n:08}").repeat(125) + "\n").collect();
    admin.produce("t", &lines);
    // Without the tail cache, a segment in the page cache is streamed.
    node.terminate();
    node.restart();
    std::fs::read(node.data().join("logs/t-0/00000000000000000000.log")).unwrap();
    assert!(admin.consume("t") == lines);
}

#[test]
#[ignore = "tests/tier long"]
fn the_administrator_cannot_be_locked_out() {
    let dirs = scratch("lockout-");
    let mut node = start(&dirs.path().join("1"), &["init", "--secure"]);
    let admin = Client::admin_of(&node);
    assert_fails(&finish(&mut admin.command("user delete admin")), 1, "logged in as admin");
    admin.run("acl add --user ann --producer --topic orders");
    admin.run("acl add --user ann --producer --topic orders --prefix");
    let removed = finish(&mut admin.command("acl remove --user ann --producer --topic orders"));
    assert!(removed.success && removed.all().contains("another pattern"), "{}", removed.all());

    let lost = admin.password();
    node.kill_nine();
    std::fs::remove_file(&admin.0).unwrap();
    let _process = node.spawn_again(&["--reset-admin"]);
    WAIT.until("a login", || admin.0.exists() && finish(&mut admin.command("user list")).success);
    assert_eq!(https(&node, "/metrics", Some(("admin", &lost))).0, 401);
}

#[test]
#[ignore = "tests/tier long"]
fn every_port_outlives_the_first_certificate_without_a_restart() {
    let dirs = scratch("renewal-");
    let first = start(&dirs.path().join("1"), &["init", "--secure", "--cert-lifetime", "12s"]);
    std::thread::sleep(Duration::from_secs(13));
    let (admin, mut token) = (Client::admin_of(&first), String::new());
    WAIT.until("a login", || {
        token = finish(&mut admin.command("node token")).text();
        !token.is_empty()
    });
    assert_eq!(https(&first, "/livez", None).0, 200);
    start(&dirs.path().join("2"), &["join", "--seed", &first.ready().rpc, "--token", &token]);
}

#[test]
#[ignore = "tests/tier long"]
fn the_operators_certificates_replace_the_built_in_ca() {
    use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};
    let dirs = scratch("own-ca-");
    let dir = |name: &str| dirs.path().join(name);
    let mut parameters = CertificateParams::default();
    parameters.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    parameters.distinguished_name.push(rcgen::DnType::CommonName, "test CA");
    let ca = CertifiedIssuer::self_signed(parameters, KeyPair::generate().unwrap()).unwrap();
    let ca_file = dir("ca.pem");
    std::fs::write(&ca_file, ca.pem()).unwrap();
    let issue = |name: &str, uri: &str, year| {
        let mut parameters = CertificateParams::new(["127.0.0.1".to_owned()]).unwrap();
        parameters.subject_alt_names.push(SanType::URI(uri.try_into().unwrap()));
        parameters.not_after = rcgen::date_time_ymd(year, 1, 1);
        let key = KeyPair::generate().unwrap();
        let pem = parameters.signed_by(&key, &ca).unwrap().pem() + &key.serialize_pem();
        std::fs::write(dir("draft"), pem).unwrap();
        std::fs::rename(dir("draft"), dir(name)).unwrap();
        dir(name)
    };
    let peer_ca = text(&ca_file);
    for (uri, year, expected) in [
        ("purlin://prod/node/5", 2020, "expired at 2020"),
        ("spiffe://x", 2100, "does not name a node"),
    ] {
        let bad = issue("bad.pem", uri, year);
        let how = ["init", "--peer-ca", peer_ca, "--peer-cert", text(&bad)];
        assert_fails(&refused(&dir("5"), &how), 2, expected);
    }
    let [five, seven] =
        [5, 7].map(|id| issue(&format!("{id}.pem"), &format!("purlin://prod/node/{id}"), 2100));
    let first = start(&dir("5"), &["init", "--peer-ca", peer_ca, "--peer-cert", text(&five)]);
    let seed = &first.ready().rpc;
    let how = ["join", "--seed", seed, "--peer-ca", peer_ca, "--peer-cert", text(&seven)];
    let mut second = start(&dir("7"), &how);
    assert_eq!((&*first.ready().node, &*second.ready().node), ("5", "7"));
    second.kill_nine();
    second.restart();
    let admin = Client::admin_of(&first);
    admin.run("topic create t -p 1 -r 2");
    admin.produce("t", "one\n");
    assert_fails(&finish(&mut admin.command("node token")), 1, "--peer-cert");

    issue("5.pem", "purlin://prod/node/5", 2200);
    let expiry = || metric(&first, &admin.password(), &["certificate_expiry", "\"node\""]);
    WAIT.until("the new file is loaded", || expiry() == 7_258_118_400.0);
}

/// One `purlin produce` that sends numbered lines for as long as `work` takes. Returns them.
fn under_load(mut produce: Command, prefix: &str, work: impl FnOnce()) -> Vec<String> {
    struct Stop<'a>(&'a AtomicBool);
    impl Drop for Stop<'_> {
        fn drop(&mut self) {
            self.0.store(true, Ordering::Relaxed);
        }
    }
    let mut producer = Guard(produce.stdin(Stdio::piped()).spawn().unwrap());
    let (mut input, is_done) = (producer.0.stdin.take().unwrap(), &AtomicBool::new(false));
    let sent = std::thread::scope(|scope| {
        let feeding = scope.spawn(move || {
            let lines = (0..).map(|number| format!("{prefix}-{number}"));
            let lines = lines.take_while(|_| !is_done.load(Ordering::Relaxed)).inspect(|line| {
                writeln!(input, "{line}").unwrap();
                std::thread::sleep(Duration::from_millis(10));
            });
            lines.collect()
        });
        let stop = Stop(is_done);
        work();
        drop(stop);
        feeding.join().unwrap()
    });
    assert!(producer.0.wait().unwrap().success(), "a record was not acknowledged");
    sent
}

#[test]
#[ignore = "tests/tier long"]
fn two_rolling_restarts_secure_a_plaintext_cluster_under_load() {
    let dirs = scratch("migration-");
    let dir = |index: usize| dirs.path().join(index.to_string());
    let first = start(&dir(0), &["init"]);
    let seed = first.ready().rpc.clone();
    let mut nodes = vec![first];
    nodes.extend((1..3).map(|index| start(&dir(index), &["join", "--seed", &seed])));
    let open: Vec<String> = nodes.iter().map(|node| node.bootstrap().to_owned()).collect();
    let spare = Ports::reserve();
    let secured = spare.addresses("127.0.0.1");
    let anonymous = |words: &str| purlin_at(&open.join(","), &words.split(' ').collect::<Vec<_>>());
    let admin = Client(dir(0).join("admin.properties"));
    well_text(&mut anonymous("topic create t -p 1 -r 3"));
    wait_healthy(anonymous(HEALTH));
    assert_fails(&finish(&mut anonymous("node token")), 1, "not secure");
    let restart = |node: &mut Node, flags: &[&str]| {
        assert!(node.terminate().success());
        node.restart_with(flags);
    };

    // First round: certificates, and a second listener.
    let mut sent = under_load(anonymous("produce t -q"), "open", || {
        let mut token = String::new();
        for (index, node) in nodes.iter_mut().enumerate() {
            let both =
                format!("listeners=PLAINTEXT://{},SASL_SSL://{}", open[index], secured[index]);
            let credential: &[&str] = if index == 0 {
                &["--create-ca"]
            } else {
                &["--seed", &seed, "--token", token.trim()]
            };
            restart(
                node,
                &[&["--secure", "--allow-plaintext", "--set", &both], credential].concat(),
            );
            wait_healthy(anonymous(HEALTH));
            token = admin.run("node token");
        }
    });
    assert_fails(&finish(&mut anonymous("node token")), 1, "needs a login");
    assert_eq!(nodes[0].admin_get("/metrics").0, 200);

    // Second round: clients have moved, and plaintext goes.
    sent.extend(under_load(admin.command("produce t -q"), "secure", || {
        for (node, address) in nodes.iter_mut().zip(&secured) {
            restart(node, &["--set", &format!("listeners=SASL_SSL://{address}")]);
            wait_healthy(admin.command(HEALTH));
        }
    }));
    assert!(admin.consume("t").lines().eq(&sent), "records were lost, repeated or reordered");
    assert_ne!(finish(&mut anonymous("topic list")).code, 0);
    assert_eq!(https(&nodes[2], "/metrics", None).0, 401);
    assert_fails(&refused(&dir(3), &["join", "--seed", &seed]), 2, "requires TLS");
}

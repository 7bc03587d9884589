//! What a node exposes or misreads at its first start, with the settings that people deploy.

use crate::common::commands::finish;
use crate::common::node::spawn;
use crate::common::ports::Ports;
use crate::common::shell::{Output, run};
use crate::common::wait::Wait;
use crate::common::{Node, purlin, scratch};
use std::path::Path;
use std::time::Duration;

/// Checks the settings of a new node, and starts nothing.
fn check(words: &str) -> Output {
    let folder = scratch("deployment-");
    let mut command = purlin();
    command.args(["node", "init", "--check", "--data-dir", "data"]).args(words.split_whitespace());
    run(command.current_dir(folder.path()), Duration::from_secs(60)).expect("it ends")
}

#[test]
#[ignore = "tests/tier long"]
fn the_packaged_file_keeps_a_node_on_the_loopback_even_if_it_has_saved_other_addresses() {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/purlin.env");
    let file = std::fs::read_to_string(file).expect("the packaged file");
    let options = file.lines().find_map(|line| line.strip_prefix("OPTIONS=")).expect("its flags");
    let mut node = Node::init(&[]);
    assert!(node.terminate().success());
    let saved = "kafka = \"0.0.0.0:9092\" # from flag\nrpc = \"0.0.0.0:9192\" # from flag\n";
    std::fs::write(node.data().join("node.toml"), saved).expect("written");
    let mut show = purlin();
    show.args(["config", "show", "--data-dir"]).arg(node.data()).args(options.split_whitespace());
    let shown = run(&mut show, Duration::from_secs(60)).expect("it ends").text();
    assert!(shown.contains("127.0.0.1:9192") && !shown.contains("0.0.0.0"), "{shown}");
}

#[test]
#[ignore = "tests/tier long"]
fn an_open_rpc_port_beside_logins_or_acls_needs_consent() {
    const SASL: &str = "--set listeners=SASL_PLAINTEXT://:9092";
    for guarded in [SASL, "--set authorizer.class.name=standard"] {
        let refusal = check(&format!("{guarded} --rpc 0.0.0.0:9192"));
        assert_eq!(refusal.code, 2, "{}", refusal.all());
        for cure in ["--rpc 127.0.0.1:9192", "purlin.rpc.without.login.enable=true"] {
            assert!(refusal.all().contains(cure), "{}", refusal.all());
        }
    }
    for words in [
        &*format!("{SASL} --rpc 127.0.0.1:9192"),
        &format!("{SASL} --rpc 0.0.0.0:9192 --set purlin.rpc.without.login.enable=true"),
        &format!("{SASL} --rpc 0.0.0.0:9192 --secure"),
        // Such a cluster guards nothing yet.
        &format!("{SASL},PLAINTEXT://:9093 --rpc 0.0.0.0:9192"),
        "--kafka 0.0.0.0:9092 --rpc 0.0.0.0:9192",
    ] {
        let output = check(words);
        assert!(output.success, "{words}: {}", output.all());
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_new_node_refuses_a_placeholder_that_nothing_has_expanded() {
    let refusal = check("--rack ${ZONE}");
    assert!(refusal.code == 2 && refusal.all().contains("without expansion"), "{}", refusal.all());
    assert!(check("--rack eu-north-1a").success);
}

/// Runs the Dockerfile's health check as in the container of the node in `data`.
fn health_check(data: &Path, flags: &[&str]) -> Output {
    let file = Path::new(env!("CARGO_MANIFEST_DIR")).join("deploy/Dockerfile");
    let file = std::fs::read_to_string(file).expect("the Dockerfile");
    let words = file.lines().find_map(|line| line.strip_prefix("    CMD ")).expect("its check");
    let words: Vec<String> = serde_json::from_str(words).expect("JSON");
    let mut command = purlin();
    command.args(&words[1..]).args(flags);
    finish(command.env("PURLIN_IN_IMAGE", "true").env("PURLIN_DATA_DIR", data))
}

#[test]
#[ignore = "tests/tier long"]
fn the_images_health_check_needs_no_login_and_fails_unless_the_node_is_ready() {
    const WAIT: Wait = Wait::up_to(Duration::from_secs(60)).every_ms(100);
    for how in [&["init"][..], &["init", "--secure"][..]] {
        let folder = scratch("deployment-");
        let data = folder.path().join("data");
        let mut node = Node::in_dir(&data).start(how);
        WAIT.until("a healthy container", || health_check(&data, &[]).success);
        node.kill_nine();
        let down = health_check(&data, &[]);
        assert!(down.code == 1 && down.all().contains("no node responds"), "{}", down.all());
    }

    let mut cluster = crate::common::cluster::Cluster::start(3);
    cluster.node(2).kill_nine();
    cluster.node(3).kill_nine();
    let survivor = cluster.node(1);
    WAIT.until("the loss of the quorum", || survivor.admin_get("/readyz").0 == 503);
    let check = health_check(survivor.data(), &["--admin", survivor.ready().admin.as_str()]);
    assert!(check.success, "{}", check.all());

    let folder = scratch("deployment-");
    let data = folder.path().join("data");
    let own = Ports::reserve();
    let absent = Ports::reserve();
    let [_, seed, _] = absent.addresses("127.0.0.1");
    let [_, _, admin] = own.addresses("127.0.0.1");
    let mut join =
        Node::in_dir(&data).command_on(&own, &["join", "--or-start", "--seed", seed.as_str()]);
    let _joining = spawn(&mut join, &folder.path().join("log"));
    WAIT.until("the reason why the node is not ready", || {
        let output = health_check(&data, &["--admin", admin.as_str()]);
        assert_eq!(output.code, 1, "{}", output.all());
        output.all().contains("the node is not ready")
    });
}

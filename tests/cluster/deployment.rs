//! What a node exposes or misreads at its first start, with the settings that people deploy.

use crate::common::shell::{Output, run};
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

//! `purlin user`, `acl` and `quota`, the audit log, backups, and ACLs without a quorum.
//!
//! Clients are `User:ANONYMOUS` here, and may use every resource that has no ACL.

use crate::common::cluster::Cluster;
use crate::common::commands::{finish, purlin_at};
use crate::common::wait::eventually;
use crate::common::{Node, scratch};
use purlin_base::protocol::ErrorCode;
use serde_json::{Value, json};
use std::os::unix::fs::PermissionsExt as _;

const AUTHORIZER: [&str; 4] =
    ["--set", "authorizer.class.name=standard", "--set", "allow.everyone.if.no.acl.found=true"];

/// Runs a command, checks its exit code, and returns all that it printed.
fn exits(node: &Node, code: i32, line: &str) -> String {
    let output = finish(&mut purlin_at(node.bootstrap(), &line.split(' ').collect::<Vec<_>>()));
    assert_eq!(output.code, code, "{line}: {}", output.all());
    output.all()
}

fn json(node: &Node, line: &str) -> Value {
    let words: Vec<&str> = line.split(' ').chain(["-o", "json"]).collect();
    let output = finish(&mut purlin_at(node.bootstrap(), &words));
    serde_json::from_slice(&output.stdout).unwrap_or_else(|_| panic!("{line}: {}", output.all()))
}

fn column(rows: &Value, name: &str) -> Vec<Value> {
    rows.as_array().expect("rows").iter().map(|row| row[name].clone()).collect()
}

#[test]
fn commands_manage_users_acls_and_quotas_and_are_audited() {
    let node = Node::init(&AUTHORIZER);
    let password = json(&node, "user create alice")["password"].as_str().expect("text").to_owned();
    assert!(exits(&node, 1, "user create alice").contains("already exists"));
    assert!(exits(&node, 2, "user create ANONYMOUS").contains("without a login"));
    assert!(exits(&node, 2, "user create a\nb").contains("control characters"));
    assert!(exits(&node, 1, "user set-password alicia").contains("did you mean 'alice'"));
    assert!(exits(&node, 2, "user create bob --password-file -").contains("one line"));
    assert_eq!(
        json(&node, "user list")[0]["mechanisms"],
        json!(["SCRAM-SHA-256", "SCRAM-SHA-512"])
    );

    let added = json(&node, "acl add -u alice --producer -t logs- --prefix");
    assert_eq!(column(&added, "operation"), ["Write", "Create", "Describe"]);
    let readers = "acl add -u alice --consumer -t logs-app -g readers";
    assert!(exits(&node, 0, readers).contains("added 3 ACLs:"));
    assert!(exits(&node, 0, readers).contains("3 existed already; added 0 of 3 ACLs:"));
    exits(&node, 0, "acl add -u * --deny --operation write -t logs-app --host 10.0.0.0/8");
    assert_eq!(column(&json(&node, "acl list -t logs-app"), "name").len(), 6);
    assert!(
        exits(&node, 0, "acl check -u alice --producer -t logs-app").contains("prefix \"logs-\"")
    );
    let denied =
        exits(&node, 1, "acl check -u alice --operation write -t logs-app --host 10.1.1.1");
    assert!(denied.contains("Deny \"User:*\" Write"), "{denied}");
    assert!(
        exits(&node, 1, "acl check -u bob --operation read -g readers").contains("no ACL allows")
    );
    assert!(exits(&node, 0, "acl check -u bob --operation read -t open").contains("has no ACLs"));
    assert!(exits(&node, 2, "acl add -u alice --producer -t logs-*").contains("--prefix"));
    assert!(
        exits(&node, 2, "acl add -u alice --operation write -g g").contains("no request needs")
    );
    assert!(exits(&node, 2, "acl remove").contains("every ACL"));

    assert!(exits(&node, 1, "topic describe logs-new").contains("TOPIC_AUTHORIZATION_FAILED"));
    assert!(exits(&node, 0, "user delete alice").contains("ACLs remain"));
    assert_eq!(column(&json(&node, "acl remove -u alice"), "name").len(), 6);
    assert_eq!(column(&json(&node, "acl list"), "permission"), ["Deny"]);
    exits(&node, 0, "topic create logs-new");

    exits(
        &node,
        0,
        "quota set -u alice --default-client-id producer_byte_rate=1.5M request_percentage=50",
    );
    assert!(
        exits(&node, 2, "quota set -u alice connection_creation_rate=5").contains("IP addresses")
    );
    exits(&node, 0, "quota remove -u alice --default-client-id request_percentage");
    let quotas = json(&node, "quota list -u alice");
    assert_eq!(column(&quotas, "value"), [1_500_000]);
    assert_eq!(quotas[0]["entity"], json!({ "user": "alice", "client-id": null }));

    exits(&node, 0, "acl add -u alice --operation all --cluster");
    assert!(exits(&node, 1, "cluster health").contains("CLUSTER_AUTHORIZATION_FAILED"));

    let log = eventually("the audit log", || {
        Some(node.log()).filter(|it| it.contains("remove request_"))
    });
    let has = |parts: &[&str]| log.lines().any(|line| parts.iter().all(|part| line.contains(part)));
    assert!(has(&["access denied", "User:ANONYMOUS", "Describe", "logs-new"]), "{log}");
    assert!(has(&["administrative change", "CreateTopics", "topic logs-new", "ok"]), "{log}");
    assert!(has(&["administrative change", "CreateAcls", "readers"]), "{log}");
    assert!(has(&["administrative change", "SCRAM-SHA-512 password", "alice"]), "{log}");
    assert!(!log.contains(&password));
    assert!(node.admin_get("/metrics").1.contains("operation=\"Describe\""));
}

#[test]
#[ignore = "tests/tier long"]
fn a_backup_keeps_users_acls_and_quotas_and_omits_what_its_principal_may_not_see() {
    let (source, mut target) = (Node::init(&AUTHORIZER), Node::init(&AUTHORIZER));
    let scratch = scratch("access-");
    let dir = |name: &str| scratch.path().join(name).display().to_string();
    let manifest = |name: &str| scratch.path().join(name).join("snapshots/000001");
    let saved = |name: &str| -> Value {
        let text = std::fs::read_to_string(manifest(name)).expect("a manifest");
        serde_json::from_str(text.split_once('\n').expect("a header").1).expect("JSON")
    };
    for line in [
        "topic create open",
        "topic create private",
        "user create alice",
        "user create bob",
        "acl add -u alice --operation all -t private",
        "quota set --default-user consumer_byte_rate=1M",
    ] {
        exits(&source, 0, line);
    }
    assert!(
        exits(&source, 0, &format!("cluster backup {}", dir("a")))
            .contains("2 users, 1 ACL, 1 quota")
    );
    assert_eq!(column(&saved("a")["topics"], "name"), ["open"]);
    assert_eq!(manifest("a").metadata().expect("a file").permissions().mode() & 0o777, 0o600);

    exits(&target, 0, "user create bob");
    assert!(
        exits(&target, 0, &format!("cluster restore {}", dir("a"))).contains("password: 'bob'")
    );
    target.kill_nine();
    target.restart();
    exits(&target, 0, &format!("cluster backup {}", dir("b")));
    let [before, after] = ["a", "b"].map(|name| saved(name)["access"].clone());
    assert_eq!((&before["acls"], &before["quotas"]), (&after["acls"], &after["quotas"]));
    let kept = [0, 1, 2, 3].map(|at| before["credentials"][at] == after["credentials"][at]);
    assert_eq!(kept, [true, true, false, false], "alice is restored, and bob is the target's");

    exits(
        &source,
        0,
        "acl add -u ANONYMOUS --operation read,write,describe-configs -t open -t __consumer_offsets",
    );
    exits(&source, 0, "acl add -u alice --operation describe -t *");
    exits(&source, 0, "acl add -u ANONYMOUS --operation describe,describe-configs --cluster");
    let backup = format!("cluster backup {}", dir("c"));
    assert!(exits(&source, 1, &backup).contains("--without-access"));
    assert!(exits(&source, 1, &format!("{backup} --without-access")).contains("--allow-missing"));
    assert!(
        exits(&source, 0, &format!("{backup} --without-access --allow-missing"))
            .contains("only what it may describe")
    );
    assert_eq!(saved("c")["access"], Value::Null);

    // Once it copies the end of a transaction, it cannot tell whether it has all of it.
    std::fs::write(dir("input"), "paid\n").expect("written");
    let commit =
        || exits(&source, 0, &format!("produce open --transactional-id pay {}", dir("input")));
    let backup = format!("{backup} --without-access --allow-missing --keep 1");
    commit();
    let refusal = exits(&source, 1, &backup);
    assert!(refusal.contains("ACLs may hide transactions"), "{refusal}");
    assert!(manifest("c").exists(), "a doubtful snapshot replaces none");
    commit();
    exits(&source, 0, &format!("{backup} --allow-partial-transactions"));
    assert!(!manifest("c").exists());
}

#[test]
#[ignore = "tests/tier long"]
fn commands_manage_memberships_and_a_backup_keeps_them() {
    let source = Node::init(&AUTHORIZER);
    let mut target = Node::init(&AUTHORIZER);
    let scratch = scratch("memberships-");
    let dir = scratch.path().join("backup").display().to_string();
    exits(&source, 0, "user create alice");
    assert!(exits(&source, 0, "user group add devs alice bob").contains("match nobody until"));
    assert!(
        exits(&source, 0, "user group add Group:devs User:bob cy").contains("1 existed already")
    );
    exits(&source, 0, "user group add ops alice");
    assert!(exits(&source, 2, "user group add ops Group:devs").contains("do not nest"));
    assert!(exits(&source, 2, "user group add ops *").contains("User:*"));
    assert!(exits(&source, 2, "acl add --user-group * --operation read -t t").contains("User:*"));
    assert!(exits(&source, 1, "user group remove devs cy alicia").contains("did you mean 'alice'"));
    assert_eq!(column(&json(&source, "user group list devs"), "user"), ["alice", "bob", "cy"]);
    exits(&source, 0, "user group remove devs cy");
    assert_eq!(column(&json(&source, "user group list -u alice"), "group"), ["devs", "ops"]);
    assert_eq!(json(&source, "user list")[0]["groups"], json!(["devs", "ops"]));

    exits(&source, 0, "acl add --user-group devs --operation read -t t");
    assert!(exits(&source, 0, "acl list --user Group:devs").contains("use --user-group"));
    let check = "acl check -u bob --operation read -t t";
    exits(&source, 1, check);
    exits(&source, 0, &format!("cluster backup {dir}-idle"));
    let said = exits(&target, 0, &format!("cluster restore {dir}-idle --dry-run"));
    assert!(said.contains("match nobody on the target"), "{said}");
    exits(&source, 0, "cluster config set purlin.acl.groups.enable=true");
    assert!(!exits(&source, 0, check).contains("warning"));
    assert!(exits(&source, 1, "acl remove -u bob").contains("keeps the rights of its groups"));
    assert!(exits(&source, 0, &format!("cluster backup {dir}")).contains("3 memberships"));
    let manifest = std::fs::read_to_string(format!("{dir}/snapshots/000001")).expect("a manifest");
    let saved: Value =
        serde_json::from_str(manifest.split_once('\n').expect("a header").1).expect("JSON");
    assert_eq!(saved["requires"], json!(["access", "memberships"]));

    exits(&target, 0, &format!("cluster restore {dir} --without-access"));
    assert!(exits(&target, 0, "user group add own dee").contains("match nobody until"));
    exits(&target, 0, "acl add --user-group ops --operation read -t own");
    let said = exits(&target, 0, &format!("cluster restore {dir}"));
    assert!(!said.contains("match nobody") && said.contains("more members of groups: 1"), "{said}");
    target.kill_nine();
    target.restart();
    assert_eq!(column(&json(&target, "user group list"), "user"), ["alice", "bob", "alice", "dee"]);
    exits(&target, 0, check);

    assert!(exits(&source, 0, "user delete alice").contains("stays in its groups"));
    exits(&source, 0, "acl add -u ANONYMOUS --operation describe --cluster");
    assert!(
        exits(&source, 1, "user group add ops ANONYMOUS").contains("CLUSTER_AUTHORIZATION_FAILED")
    );
    let is_audited = || source.log().contains("remove membership").then_some(());
    eventually("the audit log", is_audited);
}

#[test]
#[ignore = "tests/tier long"]
fn acls_hold_without_a_quorum_and_after_a_restart_without_one() {
    let mut cluster = Cluster::start_with(3, &AUTHORIZER);
    cluster.fill("open", &[3, 1, 2]);
    cluster.fill("private", &[3, 1, 2]);
    cluster.output("acl add -u ANONYMOUS --deny --operation read -t private");
    let denied = ErrorCode::TopicAuthorizationFailed;
    for node in cluster.nodes() {
        eventually("the ACL", || {
            (node.direct().fetch("private", 0).error_code == denied).then_some(())
        });
    }
    cluster.kill_together(&[1, 2]);
    let node = cluster.node(3);
    node.wait_for_metric("purlin_read_only", 1);
    assert!(node.direct().fetch("open", 0).records.is_some_and(|records| !records.is_empty()));
    assert_eq!(node.direct().fetch("private", 0).error_code, denied);

    // Without its state store and commit mark, the node has the ACL only in its Raft log, where it is not applied.
    node.kill_nine();
    std::fs::remove_dir_all(node.data().join("metadata/state")).expect("the state store");
    std::fs::remove_file(node.data().join("metadata/raft/committed")).expect("the commit mark");
    let _process = node.spawn_again(&[]);
    let request = purlin_base::protocol::messages::metadata::MetadataRequest::default();
    node.wait_for_metric("purlin_read_only", 1);
    let error = node.direct().call(&request, 12).expect_err("the connection is closed");
    assert_eq!(error.kind(), std::io::ErrorKind::UnexpectedEof);
}

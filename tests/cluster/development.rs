//! The binary of `cargo run` says that it is slow, and keeps its planted bugs off.

use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::wait::eventually;
use crate::common::{Node, NodeLocation, purlin, scratch};

const ADVICE: &str = "cargo install --locked";

#[test]
#[ignore = "tests/tier long"]
fn a_node_and_the_benchmark_name_the_fast_build_once() {
    let node = Node::init(&[]);
    eventually("the advice", || node.log().contains(ADVICE).then_some(()));
    let folder = scratch("development-");
    let words = ["bench", "--rate", "10", "--time", "1", "--warm-up", "0", "--dir"];
    let bench = finish(purlin().args(words).arg(folder.path()).args(["-b", node.bootstrap()]));
    assert!(bench.success && !bench.text().contains(ADVICE), "{}", bench.all());
    for log in [node.log(), bench.all()] {
        assert_eq!(log.matches(ADVICE).count(), 1, "{log}");
    }
    let other = finish(&mut purlin_at(node.bootstrap(), &["topic", "list"]));
    assert!(!other.all().contains(ADVICE), "{}", other.all());
}

#[test]
#[cfg(not(feature = "mutants"))]
fn a_planted_bug_needs_its_confirmation() {
    let mut command = purlin();
    command.args(["context", "list"]).env("PURLIN_MUTANT", "AckBeforeFlush");
    let refused = finish(&mut command);
    assert_eq!(refused.code, 2);
    assert!(refused.all().contains("PURLIN_MUTANT_CONFIRM=lose-data"), "{}", refused.all());
    assert_eq!(finish(command.env("PURLIN_MUTANT_CONFIRM", "1")).code, 2);
    assert_eq!(finish(command.env("PURLIN_MUTANT_CONFIRM", "lose-data")).code, 0);
}

/// With this bug, a node cannot apply the creation of a topic that has a config.
#[test]
#[ignore = "tests/tier long"]
fn the_variable_of_the_unit_tests_plants_no_bug_in_a_node() {
    let folder = scratch("development-");
    let within = ["env", "PURLIN_TEST_MUTANT=ExtensionsUndecodable"].map(String::from).into();
    let first = Node::init(&[]);
    let location = NodeLocation { within, ..NodeLocation::loopback(folder.path()) };
    let second = Node::at(location).start(&["join", "--seed", &first.ready().rpc]);
    let create = ["topic", "create", "orders", "-r", "2", "--config", "retention.ms=5000"];
    well_text(&mut purlin_at(first.bootstrap(), &create));
    eventually("its replica", || second.data().join("logs/orders-0").exists().then_some(()));
}

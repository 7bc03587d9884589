//! The views while nodes hang, are down, or have no quorum.

use super::{attempt, column, json_of};
use crate::common::cluster::Cluster;
use crate::common::commands::purlin_at;
use crate::common::shell::Guard;
use crate::common::wait::{LIMIT, Wait};
use rustix::process::Signal;
use serde_json::Value;
use std::time::{Duration, Instant};

const WAIT: Wait = Wait::up_to(LIMIT).every_ms(100);

#[test]
#[ignore = "tests/tier long"]
fn missing_nodes_are_named_and_following_events_outlives_its_node() {
    let mut cluster = Cluster::start(3);
    cluster.create_topic("t", 3, 3, &[]);
    let [first, second, third] = [0, 1, 2].map(|n| cluster.nodes()[n].bootstrap().to_owned());
    let mut expected = Vec::new();
    let mut change = |bootstrap: &str| {
        let value = (86_400_000 + expected.len()).to_string();
        let line = format!("topic alter t -c retention.ms={value} --yes");
        WAIT.until("a change", || attempt(bootstrap, &line).success);
        expected.push(value);
        expected.clone()
    };
    change(&first);
    let log = tempfile::NamedTempFile::new().unwrap();
    let words = ["cluster", "events", "-f", "-t", "t", "--kind", "config_changed", "-o", "jsonl"];
    let mut follower =
        Guard(purlin_at(&first, &words).stdout(log.reopen().unwrap()).spawn().unwrap());
    let assert_followed = |expected: Vec<String>| {
        let followed = || {
            let text = std::fs::read_to_string(&log).unwrap();
            let events = text.lines().filter_map(|line| serde_json::from_str::<Value>(line).ok());
            column(&Value::from_iter(events), "to")
        };
        assert_eq!(WAIT.last(followed, |values| values.last() == expected.last()), expected);
    };
    assert_followed(change(&first));

    // The node that the follower was started with hangs, and is then killed.
    cluster.node(1).signal(Signal::STOP);
    let started = Instant::now();
    let output = attempt(&format!("{first},{second}"), "top -o json");
    assert!(started.elapsed() < Duration::from_secs(15), "{:?}", started.elapsed());
    let top = json_of(&output);
    assert_eq!((output.code, column(&top["missing"], "node")), (1, vec!["1".to_owned()]));
    assert!(output.all().contains("incomplete: node 1 ") && output.all().contains("timed out"));
    assert_followed(change(&second));
    cluster.node(1).kill_nine();
    change(&second);
    assert_followed(change(&third));

    // A majority has the whole history, so one missing node is only a warning there.
    let output = attempt(&second, "cluster events -o json");
    assert!(output.success && output.all().contains("warning: node 1 is down"), "{}", output.all());

    cluster.node(2).kill_nine();
    for line in ["top", "client list", "cluster slow", "cluster events"] {
        let output = attempt(&third, &format!("{line} -o json"));
        let document = json_of(&output);
        assert_eq!(column(&document["missing"], "node"), ["1", "2"], "{line}");
        let reasons = column(&document["missing"], "reason");
        assert!(output.code == 1 && reasons.iter().all(|why| why.starts_with("is down")), "{line}");
    }

    cluster.node(3).kill_nine();
    cluster.restart_all();
    assert_followed(change(&first));
    assert_eq!(follower.0.try_wait().unwrap(), None);
    WAIT.until("a complete sample", || attempt(&first, "top").success);
}

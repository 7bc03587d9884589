//! Replication factors that nobody chose grow as nodes join.

use super::{Growing, MANUAL};
use crate::common::script::Shell;

#[test]
#[ignore = "tests/tier long"]
fn topics_that_were_written_before_the_other_nodes_joined_get_their_replicas() {
    let mut grown = Growing::start(1, &["--set=offsets.topic.num.partitions=1"]);
    let shell = Shell::new(&grown.cluster.bootstrap());
    shell.run(
        "seq 3 > lines; purlin produce early lines --create
         purlin topic create altered; purlin topic alter altered -r 1
         purlin topic create chosen -r 1
         purlin cluster backup saved; purlin cluster restore saved -t early --as restored",
    );
    shell.ends("purlin topic alter early -r 2", 1, &["needs as many brokers"]);
    shell.run(&shell.pipeline("piped", "type = 'file'\npaths = ['lines']"));
    grown.join();
    grown.join();
    grown.wait("three replicas in sync", || {
        grown.cluster.view().is_ok_and(|view| {
            view.iter().all(|((topic, _), partition)| {
                let factor = if ["altered", "chosen"].contains(&topic.as_str()) { 1 } else { 3 };
                partition.replicas.len() == factor && partition.is_whole()
            }) && view.contains_key(&("_purlin_connect".to_owned(), 0))
        })
    });
    for topic in ["early", "restored", "piped"] {
        assert_eq!(grown.count(topic), 3, "{topic}");
    }
    // A backup of the single node knows which factors were chosen.
    for (topic, factor) in [("early", 3), ("chosen", 1)] {
        shell.run(&format!("purlin cluster restore saved -t {topic} --as {topic}-again"));
        let view = grown.cluster.view().expect("a response");
        assert_eq!(view[&(format!("{topic}-again"), 0)].replicas.len(), factor, "{topic}");
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_terminal_is_asked_before_a_partition_loses_replicas_and_the_list_shows_the_range() {
    let two = Growing::start(2, &MANUAL);
    two.cluster.create_topic("t", 2, 2, &[]);
    let typed = |line: &str, answer: &str| {
        let words = Vec::from_iter(line.split(' '));
        let command = crate::common::commands::purlin_at(&two.cluster.bootstrap(), &words);
        crate::operations::on_terminal(command, answer)
    };
    let factors = || {
        let topics = two.cluster.json("topic list");
        ["replication_factor", "replication_factor_max"].map(|key| topics[0][key].as_u64())
    };
    let (succeeded, shown) = typed("partition reassign t:1 --to 2,1", "n\n");
    assert!(succeeded && !shown.contains("[y/N]"), "{shown}");
    let (succeeded, shown) = typed("partition reassign t:1 --to 2", "n\n");
    assert!(!succeeded && shown.contains("Lower t-1 from 2 replicas to 1?"), "{shown}");
    assert_eq!(factors(), [Some(2), Some(2)]);

    let (succeeded, shown) = typed("partition reassign t:1 --to 2", "y\n");
    assert!(succeeded, "{shown}");
    two.wait("the list is true", || factors() == [Some(1), Some(2)]);
    two.cluster.wait_for_output(&["topic", "list"], " 1-2 ");
}

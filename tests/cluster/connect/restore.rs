//! A file sink through backups and restores.

use super::harness::{PipelineDir, file_sink, topic};
use crate::common::Node;

fn lines(numbers: std::ops::Range<usize>) -> String {
    numbers.map(|number| format!("{number}\n")).collect()
}

/// Points the site at a new cluster, restored from `backup`.
fn restore(site: &mut PipelineDir, backup: &str) -> Node {
    let node = Node::init(&[]);
    site.bootstrap = node.bootstrap().to_owned();
    site.output(&format!("cluster restore {backup}"));
    node
}

#[test]
#[ignore = "tests/tier long"]
fn a_sink_resumes_in_a_restored_topic_but_not_in_a_recreated_one() {
    let first = Node::init(&[]);
    let mut site = PipelineDir::new(first.bootstrap());
    for name in ["behind", "ahead", "idle"] {
        site.pipeline(name, &format!("{}{}", topic("source", "t"), file_sink(name)));
    }
    site.produce("t --create", lines(0..50));
    site.drain("behind");
    site.drain("idle");
    site.produce("t", lines(50..100));
    site.output("cluster backup one");
    site.produce("t", "not in the backup\n");
    site.drain("ahead");
    drop(first);

    let second = restore(&mut site, "one");
    site.produce("t", lines(100..110));
    site.drain("behind");
    site.expect_file("behind", &lines(0..110));
    site.fails("connect run ahead.toml -e", 0, &["restored up to offset 100", "read to 101"]);
    site.expect_file("ahead", &(lines(0..100) + "not in the backup\n" + &lines(100..110)));
    site.output("cluster backup two");
    drop(second);

    // A backup of a restored cluster continues both of its ancestors.
    let third = restore(&mut site, "two");
    site.produce("t", "110\n");
    for name in ["behind", "idle"] {
        site.drain(name);
        site.expect_file(name, &lines(0..111));
    }
    drop(third);

    // The first backup again: the sink has had its records from another cluster.
    let _fourth = restore(&mut site, "one");
    site.produce("t", "111\n");
    site.drain("behind");
    site.expect_file("behind", &lines(0..112));

    site.output("topic delete t");
    site.produce("t --create", "112\n");
    site.fails("connect run behind.toml -e", 0, &["reading it from its start"]);
    site.expect_file("behind", &lines(0..113));
}

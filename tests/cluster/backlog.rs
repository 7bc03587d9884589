//! Reading old records, which are spliced where the system can.

use crate::common::cluster::Cluster;

#[test]
fn large_and_small_backlogs_arrive_whole_in_shared_responses() {
    let mut cluster = Cluster::start_with(1, &[]);
    cluster.create_topic("t", 3, 1, &[]);
    let mut written = Vec::new();
    for (partition, count) in [(0, 500), (1, 2), (2, 200)] {
        let line = |number| format!("{partition}-{number:03} ").repeat(1_500);
        let lines: Vec<_> = (0..count).map(line).collect();
        let input = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(&input, lines.join("\n")).expect("written");
        cluster.output(&format!("produce t --partition {partition} {}", input.path().display()));
        written.extend(lines);
    }
    // Empties the tail cache.
    cluster.node(1).kill_nine();
    cluster.restart(1);
    let output = cluster.output("consume t --from-beginning -e");
    let mut read: Vec<_> = output.lines().collect();
    read.sort_by_key(|line| line.bytes().next());
    assert!(read == written, "{} records differ from the {} written", read.len(), written.len());
}

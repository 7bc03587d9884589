//! Short runs of the real thing. Needs root, and what `purlin torture` needs.

use crate::common::shell::run;
use crate::common::{purlin, scratch, setting, tools};
use std::path::Path;
use std::sync::Mutex;
use std::time::Duration;

const LIMIT: Duration = Duration::from_secs(240);

/// A run has time bounds, and keeps two cores busy.
static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());

fn torture(folder: &Path, words: &[&str]) -> (i32, String) {
    for (program, package) in [("ip", "iproute2"), ("nft", "nftables"), ("nsenter", "util-linux")] {
        tools::program(program, package).unwrap_or_else(|error| panic!("{error}"));
    }
    let _alone = ONE_AT_A_TIME.lock();
    let mut command = purlin();
    command.arg("torture").args(words).arg("--dir").arg(folder);
    if !words.contains(&"--seed") {
        command.args(["--seed", &crate::seed::get(1).to_string()]);
    }
    let output = run(&mut command, LIMIT).unwrap_or_else(|error| panic!("{error}"));
    (output.code, output.all())
}

/// A small cluster under a light load, and with few partitions for the coordinators.
const SMALL: &str = "--nodes 3 --rate 100 --clients 3 --set offsets.topic.num.partitions=3 \
                     --set transaction.state.log.num.partitions=3";

fn three_nodes_in(folder: &Path, seconds: u64, flags: &str) -> (i32, String) {
    let seconds = seconds * setting("PURLIN_TORTURE_FACTOR", 1);
    let line = format!("{flags} --time {seconds} {SMALL}");
    torture(folder, &line.split(' ').collect::<Vec<_>>())
}

fn three_nodes(seconds: u64, flags: &str) -> (i32, String) {
    three_nodes_in(&scratch("torture-").path().join("run"), seconds, flags)
}

/// Whether the summary counts this rare state at least once.
fn has_reached(said: &str, state: &str) -> bool {
    said.contains(&format!("  {state}\n")) && !said.contains(&format!(" 0  {state}\n"))
}

/// Whether the seed gave the workload `state` this feature.
fn has_drawn(said: &str, feature: &str) -> bool {
    said.lines().any(|line| line.contains("  state: [") && line.contains(feature))
}

#[test]
fn a_short_run_finds_nothing_wrong_and_can_be_judged_again() {
    let scratch = scratch("torture-");
    let folder = scratch.path().join("run");
    let (code, said) = three_nodes_in(&folder, 12, "--interval 2");
    assert_eq!(code, 0, "{said}");
    assert!(said.contains("nothing wrong was found") && said.contains("again:"), "{said}");
    let page = std::fs::read_to_string(folder.join("report.html")).expect("a report");
    assert!(page.contains("<svg") && page.contains("nothing wrong was found"));
    let history = folder.join("history.jsonl");
    let mut command = purlin();
    let again = scratch.path().join("again.html");
    command.args(["torture", "check"]).arg(&history).arg("--report").arg(&again);
    let output = run(&mut command, LIMIT).expect("it runs");
    assert!(
        output.success && output.text().contains("nothing wrong was found"),
        "{}",
        output.all()
    );
    assert!(std::fs::read_to_string(again).expect("a second report") == page);
    assert!([">Node 3<", "s: leads ", "s: the controller"].iter().all(|part| page.contains(part)));
}

#[cfg(feature = "librdkafka")]
#[test]
fn a_short_run_with_librdkafka_finds_nothing_wrong() {
    let (code, said) =
        three_nodes(8, "--librdkafka --workload queue --faults kill,pause,power --interval 2");
    assert_eq!(code, 0, "{said}");
}

/// A run can fail: a broker that stores a repeated batch again is found out.
#[test]
fn a_known_bug_is_found() {
    let scratch = scratch("torture-");
    let folder = scratch.path().join("run");
    // `idempotent` repeats batches itself; `queue` does so only if a fault hits one in flight.
    let flags = "--mutant DuplicateAppended --workload queue,idempotent --faults none";
    let (code, said) = three_nodes_in(&folder, 4, flags);
    assert_eq!(code, 1, "{said}");
    assert!(said.contains("duplicate: "), "{said}");
    let partition = std::fs::read_dir(folder.join("node-1/data/logs")).expect("what it stored");
    assert!(partition.count() > 0, "the evidence is there to be looked at");
    // The results of a run make room for those of the next.
    let (code, said) = torture(&folder, &["--time", "1", "--faults", "none", "--nodes", "1"]);
    assert!(code != 2 && !folder.join("node-1").exists(), "{code} {said}");
}

#[test]
fn wrong_uses_say_what_is_right_and_are_no_verdict() {
    let scratch = scratch("torture-");
    let folder = |name: &str| scratch.path().join(name).to_string_lossy().into_owned();
    std::fs::create_dir(folder("full")).expect("made");
    std::fs::write(folder("full/mine"), "kept").expect("written");
    // Not the one that a run leaves.
    std::fs::write(folder("full/run.txt"), "notes").expect("written");
    std::fs::create_dir(folder("full/node-1")).expect("made");
    let (new, full) = (folder("new"), folder("full"));
    let mine = folder("full/mine");
    for (words, code, expected) in [
        (&["--faults", "kil"][..], 2, "'kill'"),
        (&["--unprivileged", "--faults", "disk-hang"], 2, "disk-hang takes "),
        (&["--unprivileged", "--faults", "outage-corrupt", "--nodes", "2"], 2, "takes 3 nodes"),
        (&["--unprivileged", "--faults", "composed", "--target", "all"], 2, "--target"),
        (&["--unprivileged", "--binary", "/nowhere"], 2, "--binary /nowhere"),
        (&["check", "/nowhere"], 3, "/nowhere"),
        (&["check", &mine, "--report", &mine], 2, "would overwrite the history"),
        (&["--cluster", "127.0.0.1:1", "--time", "1", "--dir", &new], 3, "127.0.0.1:1"),
        (&["--cluster", "127.0.0.1:1", "--dir", &full], 2, "is not empty"),
        (&["--unprivileged", "--faults", "kill,power", "--dir", &new], 2, "power takes "),
        (&["--unprivileged", "--faults", "wipe", "--nodes", "2"], 2, "wipe takes 3 nodes"),
        (&["--unprivileged", "--faults", "wipe", "--target", "all"], 2, "--target"),
        (&["--unprivileged", "--faults", "partition", "--target", "minority"], 2, "--target"),
    ] {
        let output = run(purlin().arg("torture").args(words), LIMIT).expect("it runs");
        let said = output.all();
        assert!(
            output.code == code && said.contains(expected),
            "{words:?}: {} {said}",
            output.code
        );
    }
    assert_eq!(std::fs::read_to_string(folder("full/mine")).expect("there"), "kept");
    assert_eq!(std::fs::read_to_string(folder("full/run.txt")).expect("there"), "notes");
    assert!(std::fs::exists(folder("full/node-1")).expect("known"));
}

// CI has this in `a_stall_is_found_at_either_end_of_the_window`,
// `a_node_whose_syncs_hang_steps_aside_and_rejoins` and `a_known_bug_is_found`.
#[test]
fn soak_a_leader_that_keeps_its_hung_disk_is_found() {
    let (code, said) =
        three_nodes(5, "--mutant BadDiskKeepsLeading --faults disk-hang --workload queue");
    let stall = said.lines().find(|line| line.contains("ms during disk-hang"));
    let stall = stall.unwrap_or_else(|| panic!("{said}"));
    // On a starved machine the run sees the stall too, but cannot blame the cluster for it.
    let is_excused = stall.starts_with("inconclusive: the machine was starved");
    assert!(code == 1 || code == 3 && is_excused, "{said}");
}

#[test]
fn transactions_stay_atomic_through_kills_and_partitions() {
    let (code, said) = three_nodes(8, "--workload txn --http --faults kill,partition --interval 2");
    assert_eq!(code, 0, "{said}");
    let unchecked = said.lines().find(|line| line.starts_with("not checked")).unwrap_or_default();
    for anomaly in ["precommitted-read", "G0", "G1c"] {
        assert!(!unchecked.contains(anomaly), "{said}");
    }
}

// CI has this in `a_torn_transaction_is_named_so` and `a_known_bug_is_found`.
#[test]
fn soak_a_torn_commit_is_found() {
    let (code, said) = three_nodes(5, "--mutant CommitTorn --workload txn --faults none");
    assert!(code == 1 && said.contains("torn transaction"), "{said}");
}

// CI has this in `clients_leave_a_node_that_is_isolated_or_accepts_no_peers` and
// `kcat_and_java_leave_an_isolated_node_for_the_majority`.
#[test]
fn soak_an_isolated_minority_misleads_and_strands_no_client() {
    let (code, said) = three_nodes(3, "--faults isolated-minority --workload queue");
    assert!(code == 0 && said.contains("faults: isolated-minority"), "{said}");
}

#[test]
fn a_secure_cluster_relays_around_broken_links() {
    let (code, said) = three_nodes(6, "--faults links --secure --workload txn --interval 1");
    assert!(code == 0 && said.contains("keys writable after"), "{said}");
}

#[test]
fn every_replica_shows_one_history_after_an_old_copy_returns() {
    // This seed draws every feature, and the shortest waits.
    let seed = crate::seed::get(35);
    let flags = format!("--workload state --faults live-rollback --interval 2 --seed {seed}");
    let (code, said) = three_nodes(6, &flags);
    assert!(code == 0 && said.contains("faults: live-rollback"), "{said}");
    assert!(has_reached(&said, "audit passed"), "{said}");
    let has_aged = has_reached(&said, "restored records outlasted their retention")
        || has_reached(&said, "restored records expired");
    assert_eq!(has_aged, has_drawn(&said, "Backups"), "{said}");
}

#[test]
fn a_mirror_holds_the_same_history() {
    let (code, said) = three_nodes(6, "--mirror --workload state --faults kill --interval 3");
    assert!(code == 0 && said.contains("1  standby promoted"), "{said}");
    let has_kept = has_reached(&said, "protected copy kept deleted records");
    assert_eq!(has_kept, has_drawn(&said, "DeleteRecords"), "{said}");
}

#[test]
fn tiered_topics_stay_writable_and_whole_through_a_bucket_fault() {
    let (code, said) = three_nodes(5, "--tiered --workload state --faults bucket");
    assert!(code == 0 && said.contains("faults: bucket"), "{said}");
    for state in ["remote records read", "uploads caught up"] {
        assert!(has_reached(&said, state), "{said}");
    }
}

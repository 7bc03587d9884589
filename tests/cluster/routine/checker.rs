//! `purlin torture --faults routine`.

use crate::common::{purlin_within, scratch};

/// Runs `purlin torture`, which bounds its own waits. Returns its exit code and output.
fn torture(flags: &str) -> (Option<i32>, String) {
    let folder = scratch("routine-");
    let mut command = purlin_within(&[]);
    command.arg("torture").args(flags.split(' ')).arg("--dir").arg(folder.path());
    let output = command.output().expect("the binary runs");
    let text = [output.stderr, output.stdout].concat();
    (output.status.code(), String::from_utf8_lossy(&text).into_owned())
}

#[test]
fn chores_cost_the_applications_nothing() {
    // An overloaded machine must cause neither a stall nor a failover.
    let (code, text) = torture(
        "--faults routine --http --chores drain,configs,lagging-stop --follower-lag 7 --time 0 --rate 40 --seed 1 --stall-max 120 \
         --set broker.session.timeout.ms=20000 --set purlin.metadata.election.timeout.ms=2000 \
         --set offsets.topic.num.partitions=1 --set transaction.state.log.num.partitions=1",
    );
    assert_eq!(code, Some(0), "{text}");
    assert!(text.contains("faults: configs 1, drain 1, lagging-stop 1"), "{text}");
}

#[test]
#[ignore = "tests/tier long"]
fn routine_does_not_mix_with_faults() {
    for (flags, cause) in [
        ("--faults routine,kill", "stands alone"),
        ("--faults routine --workload queue", "leave --workload out"),
        ("--faults routine --nodes 2", "takes 3 nodes"),
        ("--chores drain", "only with --faults routine"),
        ("--follower-lag 5", "only with --faults routine"),
    ] {
        let (code, text) = torture(flags);
        assert!(code == Some(2) && text.contains(cause), "{flags}: {text}");
    }
}

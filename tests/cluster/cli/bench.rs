//! `purlin bench`: what it counts, and whom it charges with a pause.

use super::{finish, purlin, well_text};
use crate::common::broker::Broker;
use crate::common::commands::bench;
use crate::common::send_signal;
use crate::common::wait::Wait;
use rustix::process::Signal;
use serde_json::Value;
use std::process::Stdio;
use std::time::Duration;

fn pid(broker: &Broker) -> String {
    let lock = std::fs::read_to_string(broker.data().join("lock")).expect("the node's lock");
    lock.split_whitespace().nth(1).expect("its process").to_owned()
}

/// Waits until the benchmark has written something, however long it takes to start.
fn wait_for_records(broker: &Broker) {
    let deadline = Wait::up_to(Duration::from_secs(60)).every_ms(50).start();
    loop {
        let topics = well_text(&mut purlin(broker, &["topic", "list"]));
        if let Some(topic) = topics.split_whitespace().find(|word| word.starts_with("bench-")) {
            well_text(&mut purlin(
                broker,
                &["consume", topic, "--from-beginning", "-n", "1", "-f", "%o"],
            ));
            return;
        }
        deadline.pause(|| "the benchmark creates no topic");
    }
}

#[test]
fn everything_that_was_acknowledged_is_read_by_every_group() {
    let broker = Broker::start();
    let scratch = crate::common::scratch("bench-");
    let folder = scratch.path().join("results");
    let words = ["--rate", "500", "--time", "2", "--warm-up", "1", "-p", "3", "--groups", "2"];
    let mut command = bench(&broker, &folder, &words);
    let text = well_text(command.args(["--consumers", "2", "--pid", &pid(&broker)]));
    let outcome: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!((&outcome["missing"], &outcome["failed"]), (&0.into(), &0.into()), "{text}");
    let count = |name: &str| outcome[name]["records"].as_u64().expect("a number");
    assert!(count("written") > 0 && count("read") > 0, "{text}");
    assert!(outcome["acknowledged"]["count"].as_u64() > Some(0), "{text}");
    assert!(outcome["brokers"][0]["resident_mb_max"].as_f64() > Some(1.0), "{text}");
    let page = std::fs::read_to_string(folder.join("report.html")).expect("a page");
    assert!(page.contains("<svg") && folder.join("outcome.json").exists());
    let topics = well_text(&mut purlin(&broker, &["topic", "list"]));
    assert!(!topics.contains("bench-"), "its topic is gone: {topics}");
}

// CI has this in `whoever_never_answers_again_was_silent_to_the_end` and `a_refusal_is_no_fast_answer`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_cluster_that_dies_leaves_results_that_say_so() {
    let mut broker = Broker::start();
    let scratch = crate::common::scratch("bench-");
    let words = ["--rate", "200", "--time", "20", "--warm-up", "0", "--timeout", "3"];
    let command = &mut bench(&broker, scratch.path(), &words);
    let child = command.stdout(Stdio::piped()).stderr(Stdio::piped()).spawn().expect("it starts");
    wait_for_records(&broker);
    std::thread::sleep(Duration::from_secs(1));
    broker.kill_nine();
    let output = child.wait_with_output().expect("it ends");
    let text = String::from_utf8(output.stdout).expect("text");
    let outcome: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("JSON: {text}"));
    assert!(!output.status.success() && outcome["failed"].as_u64() > Some(0), "{text}");
    assert!(outcome["silence_ms_max"].as_f64() > Some(2_000.0), "{text}");
    assert!(scratch.path().join("report.html").exists());
}

/// Without the moments at which records were due, only those that were under way would have waited.
// CI has this in `what_was_due_before_a_pause_is_charged_with_it` and
// `everything_that_was_acknowledged_is_read_by_every_group`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_broker_that_stands_still_is_charged_with_all_that_waited() {
    let broker = Broker::start();
    let scratch = crate::common::scratch("bench-");
    let words = ["--rate", "200", "--time", "6", "--warm-up", "0", "--groups", "0"];
    let mut command = bench(&broker, scratch.path(), &words);
    let child = command.stdout(Stdio::piped()).spawn().expect("it starts");
    wait_for_records(&broker);
    let pid = pid(&broker).parse().expect("a process id");
    send_signal(pid, Signal::STOP);
    std::thread::sleep(Duration::from_secs(2));
    send_signal(pid, Signal::CONT);
    let output = child.wait_with_output().expect("it ends");
    let text = String::from_utf8(output.stdout).expect("text");
    let outcome: Value = serde_json::from_str(&text).unwrap_or_else(|_| panic!("JSON: {text}"));
    assert!(outcome["silence_ms_max"].as_f64() > Some(1_900.0), "{text}");
    // A sixth of all records were due in the first half of the pause.
    assert!(outcome["acknowledged"]["p99_ms"].as_f64() > Some(1_000.0), "{text}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_backlog_is_written_first_and_read_to_its_end() {
    let broker = Broker::start();
    let scratch = crate::common::scratch("bench-");
    let words = ["--backlog", "2000000", "--size", "1000", "-p", "2", "--time", "100"];
    let text = well_text(&mut bench(&broker, scratch.path(), &words));
    let outcome: Value = serde_json::from_str(&text).expect("JSON");
    assert_eq!(outcome["read"]["records"], 2000, "{text}");
    assert_eq!(outcome["caught_up"], true, "{text}");
    let page = std::fs::read_to_string(scratch.path().join("report.html")).expect("a page");
    assert!(page.contains("backlog      read in "), "{page}");
    let is_short = outcome["seconds"].as_f64() < Some(1.0);
    assert_eq!(text.contains("too short to be reliable"), is_short, "{text}");

    // What a topic held before is not read.
    well_text(&mut purlin(&broker, &["topic", "create", "old", "-p", "2"]));
    let words = ["old", "--backlog", "1000000", "--size", "1000", "--time", "100"];
    for folder in ["second", "third"] {
        let text = well_text(&mut bench(&broker, &scratch.path().join(folder), &words));
        let outcome: Value = serde_json::from_str(&text).expect("JSON");
        assert_eq!((&outcome["read"]["records"], &outcome["repeated"]), (&1000.into(), &0.into()));
    }

    let output = finish(&mut bench(&broker, &scratch.path().join("third"), &words));
    let said = output.all();
    assert!(!output.success && said.contains("results are there already"), "{said}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_refusal_is_no_fast_answer() {
    let broker = Broker::start();
    let scratch = crate::common::scratch("bench-");
    let words = ["--size", "2000000", "--rate", "50", "--time", "2", "--warm-up", "0"];
    let output = finish(&mut bench(&broker, scratch.path(), &words));
    let outcome = std::fs::read_to_string(scratch.path().join("outcome.json")).expect("results");
    let outcome: Value = serde_json::from_str(&outcome).expect("JSON");
    assert!(output.code == 1 && outcome["failed"].as_u64() > Some(0), "{}", output.all());
    assert_eq!(outcome["acknowledged"], Value::Null, "{outcome}");
}

#[test]
#[ignore = "tests/tier long"]
fn wrong_uses_are_refused() {
    let broker = Broker::start();
    let scratch = crate::common::scratch("bench-");
    let empty = crate::common::scratch("bench-");
    let empty = empty.path().to_str().expect("text");
    for (words, code, expected) in [
        (&["--pid", "4000000000"][..], 2, "no process 4000000000"),
        (&["-c", "cleanup"], 2, "KEY=VALUE"),
        (&["--cold", "."], 2, "without --backlog"),
        (&["--backlog", "1000", "--cold", "/nowhere"], 2, "--cold /nowhere"),
        (&["--pid", "1,1"], 2, "named twice"),
        (&["--backlog", "1000", "--cold", empty], 2, "it is empty"),
        (&["nowhere"], 1, "does not exist"),
        (&["--backlog", "1000", "--groups", "0"], 2, "no consumer reads it"),
        (&["--backlog", "4000000", "--size", "2000000"], 1, "MESSAGE_TOO_LARGE"),
        (&["--size", "2000000", "--time", "5"], 1, "MESSAGE_TOO_LARGE"),
    ] {
        let output = finish(&mut bench(&broker, scratch.path(), words));
        let said = output.all();
        assert!(
            output.code == code && said.contains(expected),
            "{words:?}: {} {said}",
            output.code
        );
    }
}

//! `consume --filter`, `--until`, and the flags that search.

use super::{fed, finish, purlin, well};
use crate::common::broker::Broker;
use crate::common::shell::Guard;
use serde_json::{Value, json};
use std::io::{BufRead as _, BufReader};
use std::process::Stdio;

fn fill(broker: &Broker, records: impl IntoIterator<Item = Value>) {
    well(&mut purlin(broker, &["topic", "create", "t", "-p", "1", "-c", "retention.ms=-1"]));
    let lines: String = records.into_iter().map(|record| format!("{record}\n")).collect();
    fed(purlin(broker, &["produce", "t", "-i", "jsonl"]), lines.as_bytes());
}

/// The offsets that are printed, and stderr.
fn offsets(broker: &Broker, more: &[&str]) -> (Vec<usize>, String) {
    let output = finish(&mut purlin(broker, &[&["consume", "t", "-f", "%o\\n"], more].concat()));
    let is_incomplete = output.all().contains("error: the filter failed");
    assert_eq!(output.code, i32::from(is_incomplete), "{more:?}: {}", output.all());
    let offsets = output.text().lines().map(|line| line.parse().expect("an offset")).collect();
    (offsets, String::from_utf8(output.stderr).expect("UTF-8"))
}

#[test]
fn a_filter_sees_every_field_and_failures_are_counted() {
    let broker = Broker::start();
    let header = |key: &str, value: &str| json!({ "key": key, "value": value });
    fill(
        &broker,
        [
            json!({ "key": "a", "value": r#"{"n":1}"#, "timestamp": 1_700_000_000_000_i64 }),
            json!({ "key": "7", "value": "plain\u{1b}[2J", "timestamp": 1_700_000_001_000_i64 }),
            json!({ "key": "007", "value": null, "timestamp": 1_700_000_002_000_i64 }),
            json!({ "value": r#"{"n":5}"#, "timestamp": 1_700_000_003_000_i64,
                "headers": [header("h", "old"), header("h", "new"), header("tries", "3")] }),
            json!({ "value": "/wA=", "value_encoding": "base64", "timestamp": 1_700_000_004_000_i64 }),
        ],
    );
    for (filter, expected) in [
        (".key == 7", &[1][..]),
        (".key == \"007\" and .value == null", &[2]),
        (".headers == {h: \"new\", tries: 3}", &[3]),
        ("select(.partition == 0 and .offset > 2)", &[3, 4]),
        (".timestamp == 1700000001000", &[1]),
        (".value | strings | startswith(\"plain\")", &[1]),
        ("false, null, .offset == 4", &[4]),
        ("(.value.n > 2)?", &[3]),
        ("env.PURLIN_BOOTSTRAP", &[]),
    ] {
        let found = offsets(&broker, &["-e", "--filter", filter]);
        assert_eq!(found, (expected.to_vec(), String::new()), "{filter}");
    }
    let (found, said) = offsets(&broker, &["-e", "--filter", ".value.n > 2"]);
    assert_eq!(found, [3]);
    assert!(said.contains("failed on 2 records") && said.contains("t-0 at offset 1"), "{said}");
    assert!(!said.contains('\u{1b}'), "{said:?}");

    assert_eq!(offsets(&broker, &["-e", "-n", "1", "--filter", ".offset > 1"]).0, [2]);
    assert_eq!(offsets(&broker, &["--offset", "1", "--until", "3"]).0, [1, 2]);
    assert_eq!(offsets(&broker, &["--until", "@1700000001500"]).0, [0, 1]);
    assert_eq!(offsets(&broker, &["--offset", "3", "--until", "99"]).0, [3, 4]);
    for (flag, value, cause) in [
        ("--filter", ".value |", "does not compile: expected term"),
        ("--filter", "nosuch(1)", "undefined filter `nosuch`"),
        ("--filter", &" ".repeat(20_000), "exceeds"),
        ("--until", "latest", "neither an offset nor"),
    ] {
        let output = finish(&mut purlin(&broker, &["consume", "t", flag, value]));
        assert!(output.code == 2 && output.all().contains(cause), "{}", output.all());
    }
}

/// A record is rejected without jq where possible, but never by a filter with a definition.
// CI has this in `jq_neither_matches_nor_fails_on_a_rejected_record` and
// `a_filter_sees_every_field_and_failures_are_counted`.
#[test]
#[ignore = "tests/tier long"]
fn soak_a_shortcut_has_the_same_outcome_as_jq() {
    let values = [
        r#"{"a":7}"#,
        r#" { "b" : [1, {"a": 7}], "a" : 8 } "#,
        r#"{"a":7.0}"#,
        r#"{"a":70e-1}"#,
        r#"{"a":-7}"#,
        r#"{"a":"7"}"#,
        r#"{"a":"x"}"#,
        r#"{"a":"\u0078"}"#,
        r#"{"\u0061":7}"#,
        r#"{"a":7,"a":8}"#,
        r#"{"a":8,"a":7}"#,
        r#"{"a":{"b":"x"}}"#,
        r#"{"a":{"b":"y"}}"#,
        r#"{"a":null}"#,
        r#"{"a":[]}"#,
        r#"{"a":true}"#,
        "{}",
        "[]",
        "null",
        " 7 ",
        "7",
        "x",
        r#""x""#,
        "",
        "-0",
        "0",
        "1e2",
        r#"{"a":8,"long":"0123456789 \" \\ \ud83d\ude00 é"}"#,
        // Not JSON.
        r#"{"a":8"#,
        r#"{"a":8,}"#,
        r#"{"a":8} x"#,
        r#"{"a":07}"#,
        r#"{"a":NaN}"#,
        "{a:8}",
        r#"{"a":8,"b":"\ud83d"}"#,
        r#"{"a":8,"b":"\x41"}"#,
        "{\"a\":8,\"b\":\"0123456789\n\"}",
        r#"{"a":8,"b":1.}"#,
        r#"{"a":8,"b":tru}"#,
        "007",
        "+7",
        "7 # seven",
        "[1 2]",
    ];
    let broker = Broker::start();
    let record =
        |text| json!({ "key": text, "value": text, "headers": [{ "key": "h", "value": text }] });
    fill(&broker, values.map(record).into_iter().chain([json!({ "value": null })]));
    for filter in [
        ".value.a == 7",
        ".value.a == \"x\"",
        ".value.a.b == \"x\"",
        ".value.a? == 7",
        ".key == 7",
        "0 == .key",
        ".key == \"x\" or .headers.h.a == 7",
        ".headers.h == \"007\"",
        "select(.value.a == 8) | .value.b",
        ".value.a == 7 and error",
        ".value.a | startswith(\"x\")",
        ".value.a * 2 > 15",
        "any(.value.b[]?; .a? >= 7)",
    ] {
        let direct = offsets(&broker, &["-e", "--filter", filter]);
        assert_eq!(
            direct,
            offsets(&broker, &["-e", "--filter", &format!("def f: .; {filter}")]),
            "{filter}"
        );
        assert!(!direct.0.is_empty() || filter.ends_with("error"), "{filter}");
    }
    let is_text = |offset: &usize| {
        serde_json::from_str::<Value>(values[*offset]).ok().is_none_or(|value| value.is_string())
    };
    let expected: Vec<usize> = (0..values.len()).filter(is_text).collect();
    assert_eq!(offsets(&broker, &["-e", "--filter", ".value | strings"]).0, expected);
}

#[test]
#[ignore = "tests/tier long"]
fn a_record_that_ends_the_jq_process_is_skipped() {
    let broker = Broker::start();
    fill(
        &broker,
        ["fine", "deep", "huge", "fine", "endless", "fine"].map(|text| json!({ "value": text })),
    );
    let filter = r#"if .value == "deep" then def f: 1 + f; f
        elif .value == "huge" then "x" * 4000000000
        elif .value == "endless" then last(repeat(1)) else true end"#;
    let (found, said) = offsets(&broker, &["-e", "--filter", filter]);
    assert_eq!(found, [0, 3, 5]);
    assert!(said.contains("failed on 3 records") && said.contains("at offset 1"), "{said}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_group_commits_only_what_the_filter_has_judged() {
    let broker = Broker::start();
    fill(&broker, (0..10).map(|number| json!({ "value": number.to_string() })));
    let some = ["-g", "g", "-n", "2", "--filter", ".value % 2 == 1"];
    assert_eq!(offsets(&broker, &some).0, [1, 3]);
    let failing = ["-g", "h", "-e", "--filter", ".offset != 2 or error"];
    let (found, said) = offsets(&broker, &failing);
    assert!(found == [0, 1] && said.contains("stays before t-0 at offset 2"), "{found:?} {said}");
    assert_eq!(offsets(&broker, &["-g", "h", "-n", "1"]).0, [2]);

    // An interrupt finds the filter stuck on a record from offset 5 on.
    let stuck = ".offset == 4 or last(repeat(1))";
    let mut command = purlin(&broker, &["consume", "t", "-g", "g", "--filter", stuck]);
    command.env("PURLIN_LOG", "purlin::jq=debug").stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = Guard(command.spawn().expect("started"));
    let log = BufReader::new(child.0.stderr.take().expect("a pipe"));
    let mut log = log.lines().map(|line| line.expect("a line"));
    assert!(log.any(|line| line.contains("the jq process ended")));
    crate::common::send_signal(child.0.id(), rustix::process::Signal::INT);
    assert!(child.0.wait().expect("ended").success());
    let rest = offsets(&broker, &["-g", "g", "-e"]).0;
    assert!(rest.ends_with(&[9]) && !rest.contains(&3), "{rest:?}");
}

#[test]
fn a_search_tests_each_record_and_a_position_does_not() {
    const FIRST_MS: i64 = 1_700_000_000_000;
    let broker = Broker::start();
    // The record at offset 2 is older than those before it.
    let record = |(key, ms): (&str, i64)| {
        json!({ "key": key, "value": format!("Value {ms}"), "timestamp": FIRST_MS + ms,
            "headers": [{ "key": "h", "value": key }] })
    };
    fill(&broker, [("1", 10), ("1.0", 11), ("-x", 0), ("1", 13), ("b", 14)].map(record));
    let [early, middle, late] = [5, 11, 14].map(|ms| format!("@{}", FIRST_MS + ms));
    let cases: [(&[&str], &[usize]); 11] = [
        (&["-e", "--key", "1"], &[0, 3]),
        (&["-e", "--key", "-x"], &[2]),
        (&["-e", "--text", "vALUE 1", "--header", "h=1"], &[0, 3]),
        (&["-e", "--key", "1", "--filter", ".offset > 0", "-n", "1"], &[3]),
        (&["--before", &early], &[2]),
        (&["--since", &middle, "--before", &late], &[1, 3]),
        (&["--offset", &middle, "--until", &late], &[1, 2, 3]),
        (&["--since", "3", "--before", "99"], &[3, 4]),
        (&["-e", "--since", "99"], &[]),
        (&["--offset", "0:1", "--until", "0:3"], &[1, 2]),
        (&["--until", "@2099-01-01", "--key", "b"], &[4]),
    ];
    for (flags, expected) in cases {
        assert_eq!(offsets(&broker, flags), (expected.to_vec(), String::new()), "{flags:?}");
    }
    for flags in [&["--until", &early][..], &["--until", &middle, "--key", "-x"]] {
        let (found, said) = offsets(&broker, flags);
        assert!(found.is_empty() && said.contains("--since and --before"), "{flags:?}: {said}");
    }

    let long = "x".repeat(257);
    let refusals: [(&[&str], i32, &str); 10] = [
        (&["--since", "@-1h", "--before", "@-2h"], 2, "--before is earlier than --since"),
        (&["--since", "-1h"], 2, "neither an offset nor @TIMESTAMP"),
        (&["--text", &long], 2, "--text must be at most 256 bytes"),
        (&["--key", "x", "--key-format", "int"], 2, "--key: expected a whole number"),
        (&["--since", "latest"], 2, "neither an offset nor"),
        (&["--key", "1", "--share", "workers"], 2, "cannot be used with"),
        (&["--offset", "0:1", "--group", "readers"], 2, "a group chooses its own partitions"),
        (&["--offset", "0:1", "--until", "1:3"], 2, "the same partitions"),
        (&["--offset", "0:1,0:2"], 2, "each partition one offset"),
        (&["--offset", "0:99", "-e"], 1, "99"),
    ];
    for (flags, code, cause) in refusals {
        let output = finish(&mut purlin(&broker, &[&["consume", "t"], flags].concat()));
        assert!(output.code == code && output.all().contains(cause), "{flags:?}: {}", output.all());
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_search_by_time_explains_a_long_read_past_its_range() {
    let broker = Broker::start();
    fill(&broker, [json!({ "value": "old", "timestamp": 1_700_000_000_000_i64 })]);
    let flags = ["--before", "@2024-01-01", "-n", "1"];
    assert_eq!(offsets(&broker, &flags), (vec![0], String::new()));
    fed(purlin(&broker, &["produce", "t"]), "x\n".repeat(1_000_000).as_bytes());
    let (found, said) = offsets(&broker, &flags);
    assert!(found == [0] && said.contains("also reads the 1000000 offsets"), "{said}");
}

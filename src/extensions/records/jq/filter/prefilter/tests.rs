//! Tests the prefilter against the plain evaluation of the same filters.

use super::Prefilter;
use crate::jq::filter::worker;
use crate::jq::{frame, program};
use crate::typed::Numbers;
use bytes::Bytes;
use purlin_base::env::rng::Seeded;
use purlin_base::protocol::records::{Header, TimestampKind};
use purlin_base::types::{LeaderEpoch, Offset, TimestampMs};
use purlin_client_core::consumer::ConsumerRecord;

const VALUES: &str = r#"null true false 0 -0 7 -7 7.0 70e-1 0.1 -0.0 1e999 9007199254740993
    9223372036854775807 -9223372036854775808 99999999999999999999 "" "7" "07" "1e1" "x" "X" "\u0078"
    "x\n" "ax.b" "é" "\u212a" "\ud83d\ude00" [] [7] [null,"x",0] [[7],{"a":7}] {} {"a":7} {"a":7,"a":"x"}
    {"\u0061":7} {"b":null} x 007 NaN {"a":7 "\ud83d""#;

const LEAVES: &str = r#". . .a .a? .b .a.a .[] .[]? .[0] .[1]? .a[]? null true false 0 1 7 7.0 0.1
    9007199254740992.0 9223372036854775807 "" "x" "7" "number" empty error not type length tostring
    tonumber ascii_downcase ascii_upcase numbers strings arrays objects has("a") has("b") keys
    startswith("x") endswith("x") contains("x") contains("") test("^x$") test("x\\.b|^7")
    test("X$|k";"i") test("x.") test("(")"#;

const SHAPES: &str = "#|#~#|#~#|#~#,#~#//#~# or #~# and #~# or # and #~# and # and #~#==#~#!=#~#<#~\
    #<=#~#>#~#>=#~#+#~#-#~#*0.1~(#|numbers)*7~#/#~#%#~-#~select(#)~any(#)~all(#)~any(#;#)~all(#;#)~\
    try # catch #~#?~#.a~if # then # else # end~if # then # end~def not: #; #";

const ROOTS: &str =
    ". .value .value .value.a .value.a? .value.b .key .key[]? .headers .headers.a .offset";

fn record(value: &[u8], other: Option<&[u8]>) -> ConsumerRecord {
    let other = other.map(Bytes::copy_from_slice);
    ConsumerRecord {
        topic: "t".into(),
        partition: 0,
        offset: Offset(7),
        timestamp: TimestampMs(0),
        timestamp_kind: TimestampKind::LogAppendTime,
        leader_epoch: LeaderEpoch::NONE,
        key: other.clone(),
        value: Some(Bytes::copy_from_slice(value)),
        headers: [None, other].map(|value| Header { key: "a".into(), value }).into(),
    }
}

/// As the parent process gets it.
fn shortcut(code: &str) -> Option<Prefilter> {
    serde_json::from_slice(&serde_json::to_vec(&Prefilter::of(code)).unwrap()).unwrap()
}

fn pick<'a>(random: &mut Seeded, choices: impl Iterator<Item = &'a str>) -> &'a str {
    let choices: Vec<_> = choices.collect();
    choices[random.below(choices.len() as u64) as usize]
}

fn term(random: &mut Seeded, depth: u64) -> String {
    if depth == 0 || random.chance(20) {
        return format!("({})", pick(random, LEAVES.split_whitespace()));
    }
    let shape = pick(random, SHAPES.split('~'));
    let fill = |character: char| {
        if character == '#' { term(random, depth - 1) } else { String::from(character) }
    };
    format!("({})", shape.chars().map(fill).collect::<String>())
}

#[test]
#[ignore = "tests/tier long"]
fn jq_neither_matches_nor_fails_on_a_rejected_record() {
    let mut records = vec![record(b"", None)];
    for value in VALUES.split_whitespace().map(str::as_bytes).chain([&b"\xffx"[..], b"\"\xff\""]) {
        let object = [b" { \"a\" : ", value, b", \"b\": [ ", value, b" , 1 ] }"].concat();
        records.extend([record(value, Some(&object)), record(&object, Some(value))]);
    }
    let seed = purlin_base::testing::seed::get(1);
    let mut random = Seeded::new(seed);
    let mut rejected = 0;
    for round in 0..1_000 {
        let root = pick(&mut random, ROOTS.split(' '));
        let test = pick(&mut random, [".", "not", "false", ". != 7", ". > 1"].into_iter());
        let code = format!("{root} | {} | {test}", term(&mut random, round % 4));
        let Some(shortcut) = shortcut(&code) else { continue };
        let filter = program::compile(&code, &[]).expect(&code);
        let typed = Numbers { key: Vec::new(), value: vec![5, 17] };
        let decoded = record(br#"{"a":"7.00","b":["0.5"]}"#, None);
        let all =
            records.iter().map(|record| (record, Numbers::default())).chain([(&decoded, typed)]);
        for (record, numbers) in
            all.filter(|(record, numbers)| shortcut.rejects(record, numbers, true))
        {
            let mut request = Vec::new();
            worker::encode(record, &numbers, &mut request);
            let input = worker::input(&mut frame::Fields::new(request.into()), true).unwrap();
            assert_eq!(
                (worker::evaluate(&filter, &input), input.warning()),
                (Ok(false), None),
                "{code} on {record:?}\nagain: PURLIN_TEST_SEED={seed} cargo test --lib shortcut -- --include-ignored"
            );
            rejected += 1;
        }
    }
    assert!(rejected > 20_000, "only {rejected} were compared");
}

#[test]
fn common_filters_take_the_shortcut() {
    let order = record(
        br#"{"id": 8, "a": {"b": "y"}, "total": 1.5, "cell": "12.30", "items": [{"n": 1}]}"#,
        None,
    );
    for code in [
        ".value.id == 7",
        ".value.cell > 100 or .value.cell == 7",
        "select(\"x\" == .value.a.b) | .value",
        ".value.id == 7 and (.value | keys)",
        ".key == \"k\" or .headers.h == 1",
        ".value.a.b | startswith(\"x\")",
        ".value.a.b | test(\"^x|z\"; \"i\")",
        ".value.total * 2 > 100 or .offset % 2 == 0",
        "any(.value.items[]; .n >= 2)",
        ".value.items | length != 1",
        &[".value.id == 7"; 50].join(" or "),
    ] {
        assert!(shortcut(code).unwrap().rejects(&order, &Numbers::default(), true), "{code}");
    }
}

#[test]
fn a_costly_filter_is_left_to_the_jq_process() {
    for code in [
        format!("{}false", "(1,1,1,1,1,1,1,1) | ".repeat(12)),
        format!("{}false{}", "any(".repeat(50), ")".repeat(50)),
        format!(".key{}", ".a".repeat(5_000)),
    ] {
        assert!(
            !shortcut(&code).unwrap().rejects(
                &record(&[b'x'; 100_000], None),
                &Numbers::default(),
                true
            ),
            "{code}"
        );
    }
}

//! The rule for numbers, program by program.

use super::{Subject, TextOptions, parse_declared};
use crate::jq::program::{compile, evaluate};
use bytes::Bytes;

/// The fields before `a` are declared numeric.
const RECORD: &str = r#"{"net":"100","tax":"20","total":"12.30","big":"9007199254740993","nan":"NaN","a":"9","b":"10","half":".5","code":"007","na":"N/A","note":"","gap":"","n":3,"x":0.1}"#;

/// The results, or the error, and the warning.
fn run(code: &str, has_cells: bool) -> (String, Option<String>) {
    let offsets: Vec<u32> =
        RECORD.match_indices(":\"").take(5).map(|(at, _)| at as u32 + 1).collect();
    let record = parse_declared(&Bytes::from(RECORD), &offsets).unwrap();
    let subject =
        Subject::new(record, TextOptions { has_declared: true, has_cells, wants_warning: true });
    let filter = compile(&format!("{code} | tojson"), &[]).expect(code);
    let results: Result<Vec<_>, _> = evaluate(&filter, subject.record(), &[], &subject).collect();
    let text = |value: &jaq_json::Val| serde_json::from_str::<String>(&value.to_string()).unwrap();
    let text = results.map(|all| all.iter().map(text).collect::<Vec<_>>().join(" "));
    (text.unwrap_or_else(|error| error), subject.warning().map(str::to_owned))
}

#[track_caller]
fn assert_quietly(cases: &[(&str, &str)], has_cells: bool) {
    let wrong: Vec<_> = cases
        .iter()
        .map(|(code, expected)| (code, run(code, has_cells), (expected.to_string(), None)))
        .filter(|(_, found, expected)| found != expected)
        .collect();
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
fn a_declared_field_is_an_exact_number_with_its_printed_form() {
    assert_quietly(
        &[
            (".net + .tax, ([.net, .tax] | add), (.net += .tax | .net)", "120 120 120"),
            (
                ".big + 1, .big > 9007199254740992, .total * 3 + .x * .total",
                "9007199254740994 true 38.130",
            ),
            (".total, [.total], {(.net): 1}", r#""12.30" ["12.30"] {"100":1}"#),
            (".total | type, isnumber, [numbers], [strings]", r#""number" true ["12.30"] []"#),
            (
                r#".total | . == "12.30", . == "12.3", . == 12.3, . > "100""#,
                "true false true false",
            ),
            (
                r#".total | length, test("^12"), ltrimstr("1"), split("."), . / ".""#,
                r#"5 true "2.30" ["12","30"] ["12","30"]"#,
            ),
            (
                r#".total + " EUR", "0" * 2 + .net, "\(.net)-\([.tax])""#,
                r#""12.30 EUR" "00100" "100-[\"20\"]""#,
            ),
            (
                r#"([.net, .tax] | join("")), (.net | @base64), (.big[:2] | type)"#,
                r#""10020" "MTAw" "string""#,
            ),
            ("[.net, .tax, .total] | sort, min, max", r#"["12.30","20","100"] "12.30" "100""#),
            (
                "(.total | floor, ceil, -., tonumber), (.net | sqrt), pow(.tax; 2)",
                "12 13 -12.30 12.30 10.0 400.0",
            ),
            (r#"(.net | tostring) + .tax, .big[:2] + .tax, .big[:.n]"#, r#""10020" "9020" "900""#),
            (
                "[.x * 3, .total + 1 + .x, .x * 3], .total / 3 * 3",
                "[0.30000000000000004,13.40,0.30000000000000004] 12.3",
            ),
            (r#". as {net: $n} | {"100": 5} as {($n + ""): $v} | $v"#, "5"),
            (".tax as $i | [range(30)] | .[$i], nth($i), has($i), getpath([$i])", "20 20 true 20"),
            (".all = [range(30) | {v: .}] | .all[.tax].v += .n | .all[.tax]", r#"{"v":23}"#),
            (
                r#".all = {"20": [7, 8]} | .all[.tax][.n - 2], path(.all[.tax])"#,
                r#"8 ["all","20"]"#,
            ),
            (".all = [range(21)] | del(.all[.tax]) | .all[-1], [.n[.tax]?]", "19 []"),
            (".nan | isnan, . < 0", "true true"),
            ("[.net, 100, .tax] | unique", r#"["20","100"]"#),
        ],
        false,
    );
}

#[test]
fn text_that_meets_a_number_is_converted_wherever_it_came_from() {
    assert_quietly(
        &[
            (".a < 10, .b > 9, .half < 1, .code < 8, .a < .net", "true true true true true"),
            (".a + 1, .a * 2, .b - .a, .b / 4, .b % .a, -.half", "10 18 1 2.5 1 -0.5"),
            (
                r#"(.total | tostring) < 100, ("1e-" + "05") < 1, (.half | tonumber)"#,
                "true true 0.5",
            ),
            ("[.b, .a, .n] | sort, max, add", r#"[3,"9","10"] "10" 22"#),
            ("[{v: .b}, {v: 9.5}] | sort_by(.v), (.[0] > .[1])", r#"[{"v":9.5},{"v":"10"}] true"#),
            (".half + .x + .x + .x", "0.8"),
        ],
        false,
    );
}

#[test]
fn ordinary_programs_are_as_in_jq() {
    assert_quietly(
        &[
            (
                ".x + 0.2, .n / 2, .missing < 1, .missing + .a",
                r#"0.30000000000000004 1.5 true "9""#,
            ),
            (r#".a + "-" + .b, .a + "." + .b, .na + .a, .na > .a"#, r#""9-10" "9.10" "N/A9" true"#),
            (
                r#".a == "9", .a == 10, .na == 1, .a == .b, "ab" * 2"#,
                r#"true false false false "abab""#,
            ),
            (r#"def pad($c): $c * (3 - length) + .; .a | pad(" "), 2 * "0""#, r#""  9" "00""#),
            (r#".b >= "09", .b[:1] + .a"#, r#"true "19""#),
            ("[.na, 1, .a, .b, null] | unique", r#"[null,1,"10","9","N/A"]"#),
            (
                "[1, 2, 3] | (.[1:] = [7]), (.[:2][] += 1), path(.[1:]), . - [2]",
                r#"[1,7] [2,3,3] [{"start":1}] [1,3]"#,
            ),
            (
                r#"{a: [5]} | setpath(["a", 0]; 6), delpaths([["a", 0]]), getpath(["b", "c"])"#,
                r#"{"a":[6]} {"a":[]} null"#,
            ),
            (
                "[0, 1] as $i | [[1, 2], [3, 4]] | [.[$i[]][$i[]]], [.[0, 1][1:]]",
                "[1,2,3,4] [[2],[4]]",
            ),
            ("([] | min, max, add), [.note | tonumber], (.na > 1)? // 5", "null null null [] 5"),
            ("module {a: \";\"}; def log: 1; .a | log", "1"),
        ],
        false,
    );
}

#[test]
fn text_that_spells_no_number_fails_with_its_field() {
    for (code, field) in [
        (".na > 100", ".na is 'N/A'"),
        (".note != 1 and 100 <= .gap", ".gap is ''"),
        (".na * 2", ".na is"),
        (".net > .na", ".na is"),
        (".net + .na", ".na is 'N/A'"),
        (".gap + .net", ".gap is ''"),
        ("[.net, .na] | add", ".na is"),
        ("{net, na} | add", ".na is"),
        (". as {net: $n, na: $x} | $n + $x", ".na is"),
        (r#"{bad: (.na == "N/A"), sum: ([.net, .na] | add)}"#, ".na is"),
        (".gap | floor", ".gap is"),
        ("[.n, .na] | max", ".na is"),
        ("[.n, .gap] | add", ".gap is"),
    ] {
        let (error, _) = run(code, false);
        assert!(error.contains(field) && error.contains("not a number"), "{code}: {error}");
    }
}

#[test]
fn two_numeric_texts_get_a_warning() {
    for (code, result, words) in [
        (".a + .b", r#""910""#, ".a is '9', and is joined"),
        ("[.a, .b] | add", r#""910""#, "joined"),
        (".a > .b", "true", ".a is '9', and is ordered"),
        (r#""100" > .a"#, "false", "ordered"),
        ("[.a, .b] | max", r#""9""#, "ordered"),
        ("[{v: .a}, {v: .b}] | sort_by(.v)[0].v", r#""10""#, "ordered"),
        (r#""id-" as $tag | $tag + .net"#, r#""id-100""#, "so a numeric field is joined"),
        (r#"def pad($c): $c * (3 - length) + .; .a | pad("0")"#, r#""009""#, "joined"),
        (r#".note as $unused | reduce .net as $x (""; . + $x)"#, r#""100""#, "is joined"),
        (".code + .net", "107", "is added"),
        (".a + .net", "109", "is added"),
        (".a == 9", "false", ".a is '9', and text never equals"),
    ] {
        let (found, warning) = run(code, false);
        assert!(
            found == result && warning.as_ref().unwrap().contains(words),
            "{code}: {warning:?}"
        );
    }
}

#[test]
fn the_cells_of_a_file_source_keep_their_released_results() {
    assert_quietly(
        &[(r#".a == 9, .a < .b, ([.a, .b] | max), .a + .half"#, r#"true true "10" 9.5"#)],
        true,
    );
    let (found, _) = run(r#".a + .b, .code == 7, .b < "2", ([.a] | contains([9]))"#, true);
    assert_eq!(found, r#""910" false true true"#);
}

#[test]
fn every_converted_function_exists() {
    let all: String = super::rewrite::CONVERSIONS.map(|(_, functions)| functions).join(" ");
    assert_eq!(compile(&format!(". # {all}"), &[]).err(), None);
}

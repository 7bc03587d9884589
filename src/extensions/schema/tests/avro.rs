//! Avro: stored text, compatibility and payloads.

use super::{body, check_change, fails, parse, parse_with, round_trip, source, stored};
use crate::Format::Avro;
use crate::{Schema, imports};

fn record(fields: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{fields}]}}"#)
}

fn logical(base: &str, name: &str) -> String {
    format!(r#"{{"type":"{base}","logicalType":"{name}"}}"#)
}

const DECIMAL: &str = r#"{"type":"bytes","logicalType":"decimal","precision":38,"scale":2}"#;

#[test]
fn the_text_is_printed_as_java_prints_it() {
    assert_eq!(stored(Avro, r#"{ "type": "string" }"#, false), r#""string""#);
    let text = r#"{"z":1,"fields":[
        {"x":1e10,"default":1,"doc":"d","type":{"type":"double"},"name":"a","order":"ascending"},
        {"name":"b","type":{"symbols":["A"],"default":"A","name":"p.q.E","type":"enum"}},
        {"name":"c","type":["null","p.q.E","p.q.R"],"aliases":["d"],"order":"ignore"}
    ],"aliases":["p.q.Old"],"name":"p.q.R","type":"record"}"#;
    let expected = concat!(
        r#"{"type":"record","name":"R","namespace":"p.q","fields":["#,
        r#"{"name":"a","type":"double","doc":"d","default":1,"x":1.0E10},"#,
        r#"{"name":"b","type":{"type":"enum","name":"E","symbols":["A"],"default":"A"}},"#,
        r#"{"name":"c","type":["null","E","R"],"order":"ignore","aliases":["d"]}],"#,
        r#""z":1,"aliases":["Old"]}"#
    );
    assert_eq!(stored(Avro, text, false), expected);
    assert_eq!(parse(Avro, text).record_name(&[]).as_deref(), Some("p.q.R"));
}

#[test]
fn scenario_05_reordered_properties_are_equal_only_when_normalised() {
    let one = r#"{"type":"bytes","logicalType":"decimal","scale":2,"precision":4}"#;
    let other = r#"{"precision":4,"scale":2,"logicalType":"decimal","type":"bytes"}"#;
    assert_ne!(stored(Avro, one, false), stored(Avro, other, false));
    assert_eq!(stored(Avro, one, true), stored(Avro, other, true));
    // The order of fields is the order of the data.
    let a = r#"{"name":"a","type":"int"}"#;
    let b = r#"{"name":"b","type":"int"}"#;
    let normalised = |x, y| stored(Avro, &record(&format!("{x},{y}")), true);
    assert_ne!(normalised(a, b), normalised(b, a));
}

#[test]
fn an_invalid_schema_is_refused_with_the_line_and_the_cause() {
    for (field, words) in [
        (r#"{"name":"a","type":"integer"}"#, "line 2, column 20: unknown type \"integer\""),
        (r#"{"name":"a","type":"array"}"#, "write it as an object"),
        (r#"{"name":"a-b","type":"int"}"#, "line 2, column 1: invalid field name \"a-b\""),
        (r#"{"name":"a","type":"String"}"#, "write it in lower case"),
        (r#"{"name":"a","type":{"type":"fixed","name":"é","size":1}}"#, "column 43: invalid name"),
        (r#"{"name":"a"}"#, "line 2, column 1: a field needs \"type\""),
        (r#"{"name":"a","type":["int","int"]}"#, "the union has \"int\" twice"),
        (r#"{"name":"a","type":"int","default":"1"}"#, "column 36: invalid default for the field"),
        (r#"{"name":"a","type":"int","default":2147483648}"#, "invalid default"),
        (r#"{"name":"a","type":"string","default":null}"#, "invalid default"),
        (r#"{"name":"a","type":"R","default":{}}"#, "nested more than"),
        (r#"{"name":"a","type":{"type":"fixed","name":"R","size":1}}"#, "defined twice"),
        (r#"{"name":"a","type":{"type":"enum","name":"E","symbols":["A","A"]}}"#, "line 2"),
    ] {
        fails(parse_with(Avro, &record(&format!("\n{field}")), &[]), words);
    }
}

#[test]
fn what_an_older_registry_accepted_stays_readable() {
    let text = r#"{"type":"record","name":"my-db.Row","fields":[{"name":"a","type":"int","default":null}]}"#;
    fails(parse_with(Avro, text, &[]), "my-db.Row");
    let schema = Schema::parse_registered(&source(Avro, text), &|_| None).expect("tolerated");
    assert_eq!(round_trip(&schema, r#"{"a":1}"#), r#"{"a":1}"#);
}

#[test]
fn referenced_types_are_used_by_name() {
    let address =
        r#"{"type":"record","name":"geo.Address","fields":[{"name":"zip","type":"int"}]}"#;
    let text =
        record(r#"{"name":"home","type":"geo.Address"},{"name":"next","type":["null","R"]}"#);
    assert_eq!(imports(Avro, &text), ["geo.Address"]);
    let schema = parse_with(Avro, &text, &[("geo.Address", address)]).expect("resolves");
    assert_eq!(*schema.stored(false).text, text);
    assert_eq!(round_trip(&schema, r#"{"home":{"zip":1}}"#), r#"{"home":{"zip":1},"next":null}"#);
}

#[test]
fn changes_follow_the_resolution_rules() {
    let a = r#"{"name":"a","type":"int"}"#;
    let with = |field: &str| record(&format!("{a},{field}"));
    let fixed =
        |name: &str, size: u8| format!(r#"{{"type":"fixed","name":"{name}","size":{size}}}"#);
    let renamed = record(a).replace("\"R\"", "\"S\"");
    for (old, new, refusal) in [
        (with(r#"{"name":"b","type":"int"}"#), record(a), ""),
        (record(a), with(r#"{"name":"b","type":"int","default":0}"#), ""),
        (record(a), with(r#"{"name":"b","type":"int"}"#), "b: the field has no default"),
        (record(a), record(r#"{"name":"z","type":"int","aliases":["a"]}"#), ""),
        (record(a), renamed.replace("\"S\"", r#""S","aliases":["R"]"#), ""),
        (record(a), renamed, "record S in the new schema cannot read record R"),
        (fixed("F", 4), fixed("G", 4), "add an alias"),
        (fixed("F", 4), fixed("F", 8), "has 8 bytes in the new schema, but 4"),
        (DECIMAL.to_owned(), DECIMAL.replace("38", "10"), ""),
    ] {
        check_change(Avro, &old, &new, refusal);
    }
    let numbers = [r#""int""#, r#""long""#, r#""float""#, r#""double""#];
    for (from, old) in numbers.iter().enumerate() {
        for (to, new) in numbers.iter().enumerate() {
            check_change(Avro, old, new, if to >= from { "" } else { "cannot read" });
        }
    }
    for (old, new, refusal) in [
        (r#""string""#, r#""bytes""#, ""),
        (r#""bytes""#, r#""string""#, ""),
        (r#"["null","int"]"#, r#"["string","long","null"]"#, ""),
        (r#""int""#, r#"["null","int"]"#, ""),
        (r#"["null","int","string"]"#, r#"["null","int"]"#, "has no branch for string"),
        (r#"["null","int"]"#, r#""int""#, "cannot read null"),
        (r#"{"type":"map","values":"long"}"#, r#"{"type":"map","values":"int"}"#, "[]: int in"),
    ] {
        check_change(Avro, old, new, refusal);
    }
}

#[test]
fn scenario_09_an_enum_may_lose_a_symbol_only_with_a_default() {
    let symbols = |rest: &str| format!(r#"{{"type":"enum","name":"E","symbols":{rest}}}"#);
    let old = symbols(r#"["A","B"]"#);
    check_change(Avro, &old, &symbols(r#"["B","C","A"]"#), "");
    check_change(Avro, &old, &symbols(r#"["A"]"#), "enum E in the new schema lacks \"B\"");
    check_change(Avro, &old, &symbols(r#"["A"],"default":"A""#), "");
}

#[test]
fn values_survive_a_round_trip() {
    let fixed =
        |size: u8, rest: &str| format!(r#"{{"type":"fixed","name":"F","size":{size},{rest}}}"#);
    let uuid = r#""123e4567-e89b-12d3-a456-426614174000""#;
    let cases: [(String, &[&str]); 20] = [
        (r#""long""#.into(), &["9223372036854775807", "-9223372036854775808", "9007199254740993"]),
        (r#""double""#.into(), &["0.1", "-0.0", "1e300", r#""NaN""#, r#""-Infinity""#]),
        (r#""float""#.into(), &["0.1", "3.4028235e38"]),
        (r#""bytes""#.into(), &[r#""AP+A""#, r#""""#]),
        (r#""string""#.into(), &[r#""é😀\n\u0000""#]),
        (DECIMAL.into(), &[r#""123456789012345678901234567890123456.70""#, r#""-0.05""#]),
        (fixed(8, r#""logicalType":"decimal","precision":9"#), &[r#""-129""#, r#""128""#]),
        (logical("bytes", "big-decimal"), &[r#""1.500""#, r#""-7e3""#]),
        (logical("int", "date"), &[r#""1969-12-31""#, r#""2024-02-29""#, "2147483647"]),
        (logical("int", "date"), &[r#""0001-01-01""#, r#""9999-12-31""#, "2932897"]),
        (logical("long", "timestamp-micros"), &[r#""9999-12-31T23:59:59.999999Z""#]),
        (logical("int", "time-millis"), &[r#""23:59:59.999""#, "-1"]),
        (logical("long", "time-micros"), &[r#""00:00:00.000001""#]),
        (
            logical("long", "timestamp-millis"),
            &[r#""1969-12-31T23:59:59.999Z""#, "9223372036854775807"],
        ),
        (logical("long", "timestamp-nanos"), &[r#""2026-01-31T13:45:00.123456789Z""#]),
        (logical("long", "local-timestamp-micros"), &[r#""2026-01-31T13:45:00.000001""#]),
        (logical("string", "uuid"), &[uuid]),
        (fixed(16, r#""logicalType":"uuid""#), &[uuid]),
        (fixed(12, r#""logicalType":"duration""#), &[r#"{"months":1,"days":2,"milliseconds":3}"#]),
        (
            r#"{"type":"map","values":{"type":"array","items":"null"}}"#.into(),
            &[r#"{"b":[null],"a":[]}"#],
        ),
    ];
    for (text, values) in cases {
        let schema = parse(Avro, &text);
        values.iter().for_each(|value| assert_eq!(round_trip(&schema, value), *value));
    }
}

#[test]
fn a_union_is_bare_unless_that_would_select_another_branch() {
    let point = |name: &str, field: &str| {
        record(&format!(r#"{{"name":"{field}","type":"int"}}"#)).replace('R', name)
    };
    let records = format!("[{},{},{}]", point("a.P", "x"), point("a.Q", "x"), point("a.S", "y"));
    let cases: [(&str, &[&str]); 6] = [
        (r#"["null","string","long"]"#, &["null", r#""7""#, "7"]),
        (r#"["double","int","long"]"#, &["1.5", "1", "9007199254740993", r#"{"long":1}"#, "1.0"]),
        (r#"["bytes","string"]"#, &[r#""test""#, r#"{"bytes":"test"}"#]),
        (r#"["float","double"]"#, &["0.1", r#"{"float":0.1}"#]),
        (&records, &[r#"{"x":1}"#, r#"{"a.Q":{"x":1}}"#, r#"{"y":1}"#]),
        (r#"["int",{"type":"map","values":"int"}]"#, &[r#"{"a":1}"#, r#"{"map":{"int":1}}"#]),
    ];
    for (text, values) in cases {
        let schema = parse(Avro, text);
        values.iter().for_each(|value| assert_eq!(round_trip(&schema, value), *value));
    }
    assert_eq!(round_trip(&parse(Avro, cases[0].0), r#"{"string":"a"}"#), r#""a""#);
    assert_eq!(round_trip(&parse(Avro, &records), r#"{"Q":{"x":1}}"#), r#"{"a.Q":{"x":1}}"#);
}

#[test]
fn natural_json_is_accepted_and_no_digit_is_lost_silently() {
    let millis = logical("long", "timestamp-millis");
    let defaults = record(&format!(
        r#"{{"name":"a","type":"bytes","default":"\u00ff"}},{{"name":"b","type":{millis},"default":0}}"#
    ));
    for (text, given, printed) in [
        (r#""long""#, r#""9007199254740993""#, "9007199254740993"),
        (r#""int""#, "1.0e2", "100"),
        (DECIMAL, "12345678901234567890.1", r#""12345678901234567890.10""#),
        (&millis, "1500", r#""1970-01-01T00:00:01.5Z""#),
        (&millis, r#""1970-01-01 02:00:00+02:00""#, r#""1970-01-01T00:00:00Z""#),
        (&defaults, "\u{feff}{}\r", r#"{"a":"/w==","b":"1970-01-01T00:00:00Z"}"#),
    ] {
        assert_eq!(round_trip(&parse(Avro, text), given), printed);
    }
    let nested = record(
        r#"{"name":"a","type":["null",{"type":"array","items":"R"}]},{"name":"n","type":"int"}"#,
    );
    for (text, given, words) in [
        (r#""long""#, "9223372036854775808", "expected a long"),
        (r#""int""#, "1.5", "expected an int, found 1.5"),
        (r#""float""#, "1e39", "expected a float"),
        (r#""bytes""#, r#""a b""#, "base64"),
        (DECIMAL, "1.005", "36 digits before the point and 2 after"),
        (DECIMAL, r#""1,5""#, "a decimal such as"),
        (&millis, r#""2026-01-31T13:45:00""#, "with an offset"),
        (&millis, r#""2026-01-31T13:45:00.0001Z""#, "whole milliseconds"),
        (&logical("int", "date"), r#""2026-01-31T13:45:00""#, "a date such as"),
        (&logical("long", "local-timestamp-millis"), r#""2026-01-31T13:45:00+02:00""#, "local"),
        (&nested, r#"{"n":1,"a":[{"n":1},{}]}"#, "field a[1].n: it is missing"),
        (&nested, r#"{"N":1}"#, "no field \"N\"; did you mean \"n\"?"),
    ] {
        fails(parse(Avro, text).encode(given.as_bytes(), &[]), words);
    }
}

#[test]
fn data_is_read_as_the_specification_defines_it() {
    // The specification's examples of a record, and of an array, here also with a block's size.
    let schema = parse(Avro, &record(r#"{"name":"a","type":"long"},{"name":"b","type":"string"}"#));
    assert_eq!(schema.encode(br#"{"b":"foo","a":27}"#, &[]), Ok(b"\x36\x06foo".to_vec()));
    let array = parse(Avro, r#"{"type":"array","items":"long"}"#);
    for payload in [&[4, 6, 0x36, 0][..], &[1, 2, 6, 2, 0x36, 0]] {
        assert_eq!(array.decode(&body(payload)), Ok("[3,27]".to_owned()));
    }
    assert_eq!(parse(Avro, DECIMAL).encode(b"-1.29", &[]), Ok(vec![4, 0xff, 0x7f]));
    fails(schema.validate(&body(b"\x36\x06fo")), "field b: it needs 3 bytes, but 2 are left");
    fails(schema.validate(&body(b"\x36\x06foo!")), "1 bytes follow");
    fails(schema.validate(&body(b"\x36\x02\xff")), "not UTF-8");
    fails(parse(Avro, r#"["null","int"]"#).validate(&body(&[4])), "has index 2");
}

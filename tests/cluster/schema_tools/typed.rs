//! The same value in `produce`, `consume`, filters, the console and pipelines.

use super::{ACTIONS, RegistryNode, Shell};
use serde_json::{Value, json};

const MONEY: &str = r#"{"type":"bytes","logicalType":"decimal","precision":30,"scale":2}"#;

/// Registers `TOPIC-value` or `TOPIC-key`.
fn register(shell: &Shell, subject: &str, schema: &str) {
    shell.write("schema", schema);
    shell.run(&format!("purlin schema register {subject} schema"));
}

fn with_field(kind: &str) -> String {
    format!(r#"{{"type":"record","name":"R","fields":[{{"name":"v","type":{kind}}}]}}"#)
}

fn with_proto_field(kind: &str) -> String {
    format!(
        "syntax = 'proto3'; import 'google/protobuf/wrappers.proto'; message M {{ {kind} v = 1; }}"
    )
}

#[test]
#[ignore = "tests/tier long"]
fn declared_numbers_are_numbers_and_print_as_strings() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    let fields = format!(
        r#",{{"name":"total","type":{MONEY}}},{{"name":"all","type":{{"type":"array","items":{MONEY}}}}},{{"name":"code","type":"string"}}"#
    );
    register(&shell, "t-value", &super::record("Order", &fields));
    register(&shell, "t-key", &with_proto_field("uint64"));
    shell.write("in", r#"{"v":9}|{"id":0,"total":"12.30","all":["9.00","10.00"],"code":"12.30"}
{"v":18446744073709551615}|{"id":1,"total":"100000000000000000000.01","all":["0.10","0.20"],"code":"x"}"#);
    shell.run("purlin topic create t -p 1; purlin produce t -K '|' --schema t-value --key-schema t-key in");
    for (filter, expected) in [
        (".value.total > 100", "1"),
        ("100 >= .value.total", "0"),
        (".value.total == 12.3", "0"),
        (".value.total > 100000000000000000000", "1"),
        (".value.total > .value.all[0]", "01"),
        (".value.total * 2 == 24.6", "0"),
        ("-.value.total > -13", "0"),
        (".value.total += 1 | .value.total == 13.3", "0"),
        (".value.total | floor == 12", "0"),
        (".value.all | add == 0.3", "1"),
        (r#".value.all | max == "10.00" and sort[0] == "9.00""#, "0"),
        (".value.all | contains([9]) and index(10) == 1 and . == [9, 10]", "0"),
        ("def big: . > 5; any(.value.all[]; big)", "0"),
        (".key.v < 10 and .key == {v: 9}", "0"),
        (".key.v > 18446744073709551614", "1"),
        (r#".value.total == "12.30" and .value.total != "12.3""#, "0"),
        (r#".value.total | startswith("12.") and length == 5 and type == "number""#, "0"),
        (r#".value.total + " EUR" == "12.30 EUR""#, "0"),
        (".value.total | tonumber < 100", "0"),
        ("(.value.total | tostring) > 100", "1"),
        (".offset == 0 and .value.code < 100", "0"),
        (".value.total | . + 1 - 1 == .", "01"),
        (".value.all[0] | . + . + 0.1 == 0.3", "1"),
        (".value.total | ceil - floor == 1", "01"),
        (r#".key.v | . + . == 18 and . + "x" == "9x""#, "0"),
        ("[limit(20; range(.key.v))] | length == 9", "0"),
        (".value.all | . - [9] == [10] and bsearch(10) == 1", "0"),
    ] {
        assert_eq!(
            shell.run(&format!("purlin consume t -e --decode -f %o --filter '{filter}'")),
            expected,
            "{filter}"
        );
        let (found, progress) = site.search("t", &json!({ "filter": filter }));
        assert_eq!(
            (
                &*found.iter().map(|it| it["offset"].to_string()).collect::<String>(),
                &progress["failed"]
            ),
            (expected, &json!(0)),
            "{filter}"
        );
    }
    assert_eq!(site.search("t", &json!({ "key": r#"{"v": 9}"# })).0.len(), 1);
    shell.run(&shell.pipeline("small", "type = 'topic'\ntopic = 't'\n[decode]\n[transform]\njq = 'select(.total < 100) | [.total, $input.total * 3]'"));
    assert_eq!(shell.run("purlin consume small -e"), "[\"12.30\",36.90]\n");
}

#[test]
#[ignore = "tests/tier long"]
fn a_value_survives_exactly_or_is_refused() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    let address = r#"["null",{"type":"record","name":"address","fields":[{"name":"address","type":"string"},{"name":"zip","type":"string"}]}]"#;
    let optional = |name| format!(r#",{{"name":"{name}","type":["null","string"]}}"#);
    let events = |last: &str| {
        with_field(&format!(
            "[{},{}]",
            super::record("Created", &optional("note")),
            super::record("Deleted", last)
        ))
    };
    let cases = [
        (
            with_field(address),
            r#"{"address":"1 Elm Row","zip":"1010"}"#,
            Ok(r#"{"address":"1 Elm Row","zip":"1010"}"#),
        ),
        (
            with_field(r#"["null",{"type":"map","values":"int"}]"#),
            r#"{"map":1}"#,
            Ok(r#"{"map":1}"#),
        ),
        (events(""), r#"{"id":1}"#, Ok(r#"{"Deleted":{"id":1}}"#)),
        (events(&optional("why")), r#"{"id":1}"#, Err("ambiguous")),
        (with_field(r#""float""#), "16777217", Err("holds exactly")),
        (with_field(r#""float""#), "123456789.0", Err("holds exactly")),
        (with_field(r#""double""#), "1e-400", Err("range")),
        (with_proto_field("google.protobuf.DoubleValue"), r#""Infinity""#, Ok(r#""Infinity""#)),
        (with_proto_field("google.protobuf.FloatValue"), "0.1", Ok("0.1")),
        (with_proto_field("uint64"), "18446744073709551616", Err("out of range")),
        (with_proto_field("int64"), "-9223372036854775809", Err("out of range")),
        (with_proto_field("int64"), "9007199254740993.0", Ok(r#""9007199254740993""#)),
        (with_proto_field("int32"), "1.00000000000000000001", Err("whole number")),
        (with_proto_field("double"), "-0.0", Ok("-0.0")),
        (with_proto_field("float"), r#""1e39""#, Err("range")),
        (with_proto_field("map<int32, int32>"), r#"{"1":1,"01":2}"#, Err("also given")),
    ];
    let mut wrong = Vec::new();
    for (index, (schema, value, expected)) in cases.into_iter().enumerate() {
        register(&shell, &format!("t{index}-value"), &schema);
        let output = shell.output(&format!(r#"echo '{{"v":{value}}}' | purlin produce t{index} -q --create --schema t{index}-value; purlin consume t{index} -e --decode"#));
        let is_right = match expected {
            Ok(value) => output.text() == format!("{{\"v\":{value}}}\n"),
            Err(cause) => {
                output.code == 1 && output.all().contains("field v") && output.all().contains(cause)
            }
        };
        wrong.extend((!is_right).then(|| format!("{schema} {value}: {}", output.all())));
    }
    assert!(wrong.is_empty(), "{wrong:#?}");
}

#[test]
#[ignore = "tests/tier long"]
fn a_schema_or_value_that_misleads_gets_a_warning() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    let logical =
        |kind, name| with_field(&format!(r#"{{"type":"{kind}","logicalType":"{name}"}}"#));
    for (schema, words) in [
        (
            with_field(r#""bytes","logicalType":"decimal","precision":10,"scale":2"#),
            "move it into the type",
        ),
        (with_field(&MONEY.replace(":2", r#":"2""#)), "without quotes"),
        (MONEY.replace("30", r#""12""#), "without quotes"),
        (logical("long", "date"), "does not define it for this long"),
    ] {
        shell.write("s.avsc", schema);
        shell.ends(
            "purlin schema register s s.avsc; purlin schema delete s",
            0,
            &["warning", "no effect", words],
        );
    }
    for (kind, name, value, words) in [
        ("long", "timestamp-millis", 1_772_366_400_i64, "looks like seconds"),
        ("long", "timestamp-micros", 1_772_366_400_000, "looks like milliseconds"),
        ("int", "date", 20_260_301, "days since 1970"),
    ] {
        register(&shell, name, &logical(kind, name));
        shell.ends(
            &format!(r#"echo '{{"v":{value}}}' | purlin produce t --create --schema {name}"#),
            0,
            &["line 1: field v", words],
        );
    }
    for (old, new, words) in [
        (
            with_field(MONEY),
            with_field(&MONEY.replace(":2", ":3")),
            "v: a decimal of scale 2 in the old schema is read as a decimal of scale 3",
        ),
        (logical("long", "timestamp-millis"), logical("long", "timestamp-micros"), "microseconds"),
        (with_proto_field("int64"), with_proto_field("int32"), "numbers outside"),
    ] {
        register(&shell, "e", &old);
        shell.write("new", new);
        for command in ["check e new", "register e new; purlin schema delete e"] {
            shell.ends(&format!("purlin schema {command}"), 0, &["alters values", words]);
        }
    }
}

#[test]
#[ignore = "tests/tier long"]
fn input_that_would_be_misread_names_its_cause() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.write("bom", "\u{feff}{\"id\":1}\n{\"id\":2}\n");
    shell.ends(
        "purlin topic create t -p 1; purlin produce t bom",
        0,
        &["line 1", "byte order mark"],
    );
    assert_eq!(shell.run("purlin consume t -e --filter '.value.id == 1'"), "\u{feff}{\"id\":1}\n");
    shell.run(&shell.pipeline("text", "type = 'file'\npaths = ['bom']\n[transform]\ninput = 'text'\noutput = 'text'\njq = 'select(startswith(\"{\"))'"));
    assert_eq!(shell.run("purlin consume text -e"), "{\"id\":1}\n{\"id\":2}\n");
    shell.ends(
        "purlin consume t --share g --from-beginning -e --filter '.value.id == 3' --drop-unmatched",
        0,
        &["finished 2 jobs unprocessed"],
    );
    for flags in ["", "--transactional-id x"] {
        shell.ends(
            &format!(r#"echo '{{"partition":1,"value":"v"}}' | purlin produce t -i jsonl {flags}"#),
            1,
            &["--ignore-partition"],
        );
    }
    for path in ["hdfs://host/out", "file:/out", r"C:\out", "ann@host:out"] {
        shell.write("out.toml", format!("name = 'out'\n[source]\ntype = 'topic'\ntopic = 't'\n[sink]\ntype = 'file'\npath = '{path}'"));
        shell.ends("purlin connect run out.toml --exit-at-end", 2, &["local path"]);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn a_search_sees_through_escapes_and_counts_what_it_cannot_decode() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.write(
        "in",
        [
            r#"{"name": "M\u00fcller", "city": "\u6771\u4eac"}"#,
            r#"["AT\u0026T \ud83d\ude00 a\/b \"c\" \\u00e9"]"#,
            "\0\0\0\0\x09x",
        ]
        .join("\n"),
    );
    shell.run("purlin topic create t -p 1; purlin produce t in");
    for (text, count) in [
        ("müller", 1),
        ("東京", 1),
        ("AT&T", 1),
        ("😀", 1),
        ("a/b \"c\"", 1),
        (r"\u00fc", 1),
        ("é", 0),
    ] {
        assert_eq!(site.search("t", &json!({ "text": text })).0.len(), count, "{text}");
    }
    for cause in ["has no schemas", "no schema with id 9"] {
        let (_, progress) = site.search("t", &json!({ "text": "absent" }));
        assert!(
            progress["undecoded"] == 1
                && progress["first_undecoded"].as_str().unwrap().contains(cause),
            "{progress}"
        );
        register(&shell, "other", r#""int""#);
    }
}

#[test]
#[ignore = "tests/tier long"]
fn the_console_writes_the_bytes_that_produce_writes() {
    let site = RegistryNode::start(&ACTIONS);
    let shell = site.shell();
    register(&shell, "t-key", r#""string""#);
    register(&shell, "t-value", &with_field(MONEY));
    shell.run(r#"purlin topic create t -p 5; echo 'ada:{"v":1.5}' | purlin produce t -K : --key-schema t-key --schema t-value"#);
    let produce = |mut record: Value| {
        record["topic"] = "t".into();
        site.post("actions/produce", &record)
    };
    assert_eq!(produce(json!({ "key": "ada", "value": r#"{"v":"1.50"}"# })).0, 200);
    assert_eq!(produce(json!({ "key": "ada", "value": null })).0, 200);
    let all = shell.json("purlin consume t -e");
    assert_eq!((&all[1]["key"], &all[1]["value"]), (&all[0]["key"], &all[0]["value"]));
    assert_eq!(
        (&all[2]["key"], &all[2]["partition"], &all[2]["value"]),
        (&all[0]["key"], &all[0]["partition"], &Value::Null)
    );
    let (status, error) = produce(json!({ "value": r#"{"v":"1.505"}"# }));
    assert!(status == 400 && error[0].to_string().contains("field v"), "{error:?}");
    assert_eq!(produce(json!({ "value": "raw", "value_encoding": "utf8" })).0, 200);
}

#[test]
#[ignore = "tests/tier long"]
fn binary_numbers_are_written_shown_and_searched() {
    let site = RegistryNode::start(&ACTIONS);
    let shell = site.shell().with("AS", "--key-format long --value-format double");
    shell.run("purlin topic create t -p 1; purlin topic create copy -p 1; echo 9007199254740993:1.5 | purlin produce t -K : $AS");
    let record = json!({ "topic": "t", "key": "-1", "key_format": "long", "value": "-Infinity", "value_format": "double" });
    assert_eq!(site.post("actions/produce", &record).0, 200);
    shell.run("purlin consume t -e $AS -o jsonl | purlin produce copy -i jsonl");
    let formats = "key_format = 'long'\nvalue_format = 'double'";
    shell.run(&shell.pipeline("piped", &format!("type = 'topic'\ntopic = 't'\n[decode]\n{formats}\n[transform]\njq = 'select(. < 2)'\n[encode]\n{formats}")));
    let bytes = [
        9_007_199_254_740_993_i64.to_be_bytes(),
        1.5_f64.to_be_bytes(),
        [0xff; 8],
        f64::NEG_INFINITY.to_be_bytes(),
    ]
    .concat();
    for topic in ["t", "copy", "piped"] {
        assert_eq!(
            shell.output(&format!("purlin consume {topic} -e -f %k%s")).stdout,
            bytes,
            "{topic}"
        );
    }
    assert_eq!(
        shell.run("purlin consume t -e $AS -K : --filter '.value > 1'"),
        "9007199254740993:1.5\n"
    );
    let (found, _) =
        site.search("t", &json!({ "key": "-1", "key_format": "long", "value_format": "double" }));
    assert_eq!(found[0]["value"]["decoded"]["data"], r#""-Infinity""#);
    shell.ends(
        "purlin consume t -e --key-format int",
        0,
        &["it has 8 bytes", "2 records could not be decoded"],
    );
    shell.ends(
        "echo 2147483648 | purlin produce t --value-format int",
        1,
        &["line 1", "to 2147483647"],
    );
}

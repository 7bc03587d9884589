//! `produce --schema` and `consume --decode`.

use super::{RegistryNode, Shell, record};
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

const AVRO_FIELDS: &str = r#",
    {"name":"price","type":{"type":"bytes","logicalType":"decimal","precision":30,"scale":4}},
    {"name":"blob","type":"bytes"},
    {"name":"either","type":["null","int","long","string"]},
    {"name":"at","type":{"type":"long","logicalType":"timestamp-micros"}}"#;

const AVRO_LINES: &str = r#"{"id":9223372036854775807,"price":"-12345678901234567890123456.7890","blob":"AP+A","either":null,"at":"2026-03-01T12:00:00.123456Z"}
{"id":-9223372036854775808,"price":"0.0001","blob":"","either":{"long":7},"at":"1969-12-31T23:59:59.999999Z"}
{"id":9007199254740993,"price":"1.5000","blob":"AA==","either":"grün\n","at":"2026-03-01T12:00:00Z"}
"#;

const PROTO: &str = r#"syntax = "proto3";
import "google/protobuf/timestamp.proto";
message First { string name = 1; }
message Event { uint64 big_id = 1; bytes blob = 2; oneof kind { sint64 n = 3; string s = 4; } google.protobuf.Timestamp at = 5; }
"#;

const PROTO_LINES: &str = r#"{"big_id":"18446744073709551615","blob":"AP+A","n":"-9007199254740993","at":"2026-03-01T12:00:00.123456789Z"}
"#;

const JSON_LINES: &str = "{\"z\":9007199254740993,\"a\":0.10000000000000000001}\n";

fn stored(shell: &Shell, topic: &str) -> String {
    shell.run(&format!("purlin consume {topic} -e --framing keyed-length | base64"))
}

#[test]
fn values_survive_produce_and_consume() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell();
    shell.write("avro", record("Row", AVRO_FIELDS));
    shell.write("proto", PROTO);
    shell.write("json", r#"{"type":"object","properties":{"z":{"type":"integer"}}}"#);
    for (name, flag, lines) in [
        ("avro", "", AVRO_LINES),
        ("proto", "--message Event", PROTO_LINES),
        ("json", "", JSON_LINES),
    ] {
        shell.write("lines", lines);
        let produce = format!("--create --schema {name} {flag}");
        let printed = shell.run(&format!(
            "purlin schema register {name} {name} > /dev/null
             purlin produce {name} {produce} lines
             purlin consume {name} -e --decode -o jsonl | purlin produce {name}-copy {produce} -i jsonl
             purlin consume {name} -e --decode"
        ));
        assert_eq!(printed, lines);
        assert_eq!(stored(&shell, &format!("{name}-copy")), stored(&shell, name));
    }
    let found =
        shell.json(r#"purlin consume avro -e --decode --filter '.value.price == "1.5000"'"#);
    assert_eq!(found.as_array().unwrap().len(), 1);
    assert_eq!(found[0]["value"]["id"], 9_007_199_254_740_993_i64);
    assert_eq!(found[0]["value_schema_id"], 1);

    keys_tombstones_and_windows_files(&shell);
    bad_lines_are_named(&shell);
    other_records_are_left_as_they_are(&shell, &site);
}

fn keys_tombstones_and_windows_files(shell: &Shell) {
    shell.write("key.avsc", record("Key", ""));
    shell.write("lines", "\u{feff}{\"id\":1}:{\"id\":2}\r\n\r\n{\"id\":3}:{\"id\":4}");
    let printed = shell.run(
        r#"purlin schema register id key.avsc > /dev/null
           echo '["null","string"]' | purlin schema register text - > /dev/null
           purlin produce keyed --create -K : --key-schema id --schema id lines
           printf '7:null\nada:\n' | purlin produce keyed -Z -K : --key-schema text --schema text
           echo '{"value":"{\"id\":5}"}' | purlin produce keyed -i jsonl --schema id
           purlin consume keyed -e --decode -Z -K ' '"#,
    );
    let expected = r#"{"id":1} {"id":2}|{"id":3} {"id":4}|"7" null|"ada" NULL|NULL {"id":5}|"#;
    assert_eq!(printed.replace('\n', "|"), expected);
    // An Avro null stays a value, and a tombstone a tombstone.
    let copy = shell.run(
        "purlin consume keyed -e --offset 2 -n 2 --decode -o jsonl |
           purlin produce nulls --create -i jsonl --key-schema text --schema text
         purlin consume nulls -e -f '%S '",
    );
    assert_eq!(copy, "6 -1 ");
}

fn bad_lines_are_named(shell: &Shell) {
    let produce = "purlin produce bad --schema id lines";
    shell.run("purlin topic create bad");
    for (lines, expected) in [
        ("{\"id\":1}\n\n{\"id\":\"x\"}\n{\"id\":4}\n", &["lines, line 3", "id"][..]),
        ("{\n  \"id\": 1\n}\n", &["line 1", "jq -c ."]),
        ("[{\"id\":1}]", &["line 1", "jq -c '.[]'"]),
        ("{'id':1}", &["line 1", "not JSON", "column 2"]),
    ] {
        shell.write("lines", lines);
        shell.ends(produce, 1, expected);
    }
    assert_eq!(shell.run("purlin consume bad -e --decode"), "");
    shell.ends("purlin produce bad --schema avr", 1, &["did you mean 'avro'"]);
    shell.ends("purlin produce bad --schema proto --message Evnt", 1, &["Event"]);
}

fn other_records_are_left_as_they_are(shell: &Shell, site: &RegistryNode) {
    let id = shell.json("purlin schema show id")["id"].as_u64().unwrap() as u8;
    let (_, body) = crate::common::http_get(&site.address, &format!("/schemas/ids/{id}"));
    let guid = serde_json::from_str::<Value>(&body).unwrap()["guid"].as_str().unwrap().to_owned();
    let guid_bytes = u128::from_str_radix(&guid.replace('-', ""), 16).unwrap().to_be_bytes();
    let header = STANDARD.encode([&[1], &guid_bytes[..]].concat());
    let binary =
        |bytes: &[u8]| json!({ "value": STANDARD.encode(bytes), "value_encoding": "base64" });
    let mut by_header = binary(&[14]);
    by_header["headers"] =
        json!([{ "key": "__value_schema_id", "value": header, "value_encoding": "base64" }]);
    let records = [
        by_header,
        json!({ "value": "plain text" }),
        binary(&7_i64.to_be_bytes()),
        binary(&[0, 0, 0, 3, 231, 2]),
        binary(&[0, 0, 0, 0, id, 0xff]),
    ];
    shell.write("lines", records.map(|record| format!("{record}\n")).concat());
    shell.run("purlin produce mixed --create -i jsonl lines");
    let output = shell.output("purlin consume mixed -e --decode -o json");
    let said = String::from_utf8_lossy(&output.stderr);
    assert!(output.success, "{said}");
    assert!(said.contains("offset 3") && said.contains("no schema with id 999"), "{said}");
    assert!(said.contains("2 records could not be decoded"), "{said}");
    let decoded: Vec<Value> = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(decoded[0]["value"], json!({ "id": 7 }));
    assert_eq!(
        (&decoded[0]["value_schema_id"], &decoded[0]["headers"]),
        (&json!(guid), &json!([]))
    );
    assert_eq!(decoded[1..], shell.json("purlin consume mixed -e").as_array().unwrap()[1..]);
}

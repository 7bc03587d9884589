//! Protobuf files, valid and not. The registry accepts those that protoc accepts, and both its
//! descriptor and its stored text mean what protoc's descriptor means.

use super::registry::Registry;
use super::{assert_none, query};
use crate::common::data::Chance;
use crate::common::{setting, tools};
use serde_json::{Value, json};
use std::process::Command;

const HEAD: &str = "package p.q; import 'google/protobuf/timestamp.proto';";

/// Members of a message, for either syntax. `#` is a number, `@` the label of a singular field.
const MEMBERS: &[&str] = &[
    "@ int32 f# = #;",
    "@ sfixed64 snake_case_# = # [deprecated = true, json_name = 'j#'];",
    "optional string f# = #;",
    "repeated E f# = # [packed = false];",
    "@ .p.q.Other f# = #;",
    "repeated q.Other.Inner f# = #;",
    "@ google.protobuf.Timestamp f# = #;",
    "map<string, Other> f# = #;",
    "map<sint64, E> map_of_# = #;",
    "oneof o# { bytes f# = #; M g# = 10#; }",
    "message N# { @ M m = 1; message M {} enum K { V = 0; W = -1; } }",
    "enum K# { option allow_alias = true; A# = 0; B# = 0 [deprecated = true]; reserved 5 to max; }",
    "reserved #, 20# to 20#; reserved 'r#';",
    "/* ; */ ; // }\n",
];

const PROTO2_MEMBERS: &[&str] = &[
    "required double f# = # [default = -1.5e3];",
    "optional bytes f# = # [default = '\\x00\\377\"'];",
    "optional string f# = # [default = 'é' \"\\n\"];",
    "optional E f# = # [default = ONE];",
    "optional uint64 f# = # [default = 0xffffffffffffffff];",
    "optional float f# = # [default = -inf];",
    "repeated group G# = # { optional int32 a = 1; }",
    "oneof o# { group G# = # {} }",
    "extensions 30# to 30#; extend M { optional int32 x# = 30#; }",
];

/// Files in proto3, unless they start with `2`.
const FILES: &[&str] = &[
    "service S { option deprecated = true; rpc A (M) returns (stream M); rpc B (stream M) returns (M) { option deprecated = true; } } message M {}",
    "option java_package = 'a.b'; option optimize_for = CODE_SIZE; import public 'google/protobuf/any.proto';",
    "import 'google/protobuf/descriptor.proto'; message O { repeated int32 n = 1; string s = 2; } extend google.protobuf.MessageOptions { O o = 5000; } message M { option (o) = { s: 'x' n: [1, 2] }; }",
    "message message { message message = 1; int32 option = 0x10; int32 map = 017; }",
    "message M { int32 a = 536870911; }",
    "message M { int32 a = 536870912; }",
    "message M { int32 a = 0; }",
    "message M { int32 a = 19000; }",
    "message M { int32 a = 1; int32 b = 1; }",
    "message M { int32 a = 1; string a = 2; }",
    "message M { int32 a_b = 1; int32 aB = 2; }",
    "message M { reserved 1; int32 a = 1; }",
    "message M { reserved 'a'; int32 a = 1; }",
    "message M { reserved 1 to 3, 2; }",
    "message M { reserved 3 to 1; }",
    "message M { required int32 a = 1; }",
    "message M { int32 a = 1 [default = 1]; }",
    "message M { string a = 1 [packed = true]; }",
    "message M { repeated string a = 1 [packed = true]; }",
    "message M { int32 a = 1 [unknown = true]; }",
    "message M { map<float, M> a = 1; }",
    "message M { map<M, M> a = 1; }",
    "message M { repeated map<string, M> a = 1; }",
    "message M { oneof o { repeated int32 a = 1; } }",
    "message M { oneof o {} }",
    "message M { extensions 1 to 5; }",
    "message M { Missing a = 1; }",
    "message M { google.protobuf.Any a = 1; }",
    "message M {} message M {}",
    "message M { int32 a = 1 }",
    "enum E { A = 1; }",
    "enum E {}",
    "enum E { A = 0; B = 0; }",
    "enum E { option allow_alias = true; A = 0; }",
    "enum E { A = 0; } enum F { A = 0; }",
    "enum E { A = 0; reserved 0; }",
    "enum E { A = 0; reserved 'A'; }",
    "enum E { A = 0; } service S { rpc R (E) returns (E); }",
    "package a; package b;",
    "2 message M { int32 a = 1; }",
    "2 message M { optional int32 a = 1 [default = 'x']; }",
    "2 message M { optional int32 a = 1; extensions 1; }",
    "2 message M {} extend M { optional int32 a = 1; }",
    "2 message M { extensions 1 to 5, 5; }",
];

/// Files that protoc accepts and the registry refuses. The docs list them.
const KNOWN_DIFFERENCES: &[&str] = &[
    "edition = '2023'; message M { int32 a = 1; }",
    "syntax = 'proto2'; message M { optional int32 a_b = 1; optional int32 aB = 2; }",
];

fn generate(chance: &mut Chance) -> String {
    let (syntax, label, members) = match chance.below(2) {
        0 => (2, "optional", [MEMBERS, PROTO2_MEMBERS].concat()),
        _ => (3, "", MEMBERS.to_vec()),
    };
    let mut body = String::new();
    for _ in 0..=chance.below(7) {
        // Numbers sometimes collide, which makes the file invalid.
        let number = (1 + chance.below(60)).to_string();
        let member = members[chance.below(members.len() as u64) as usize];
        body += &format!("  {}\n", member.replace('#', &number).replace('@', label));
    }
    let rest = "enum E { ZERO = 0; ONE = 1; } message Other { message Inner {} }";
    format!("syntax = 'proto{syntax}'; {HEAD}\nmessage M {{\n{body}}}\n{rest}")
}

pub(super) fn protoc(cases: &[Value]) -> Vec<Value> {
    let mut python = Command::new(tools::kafka_python().unwrap());
    python.arg(concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/interop/clients/schema_oracles/protoc.py"
    ));
    serde_json::from_str(&query(python, &json!(cases).to_string())).unwrap()
}

#[test]
fn protobuf_parsing_agrees_with_protoc() {
    let seed = crate::seed::get(1);
    let mut chance = Chance::new(seed);
    let listed = FILES.iter().map(|file| match file.strip_prefix("2 ") {
        Some(body) => format!("syntax = 'proto2'; {body}"),
        None => format!("syntax = 'proto3'; {file}"),
    });
    let generated = (0..setting("PURLIN_ORACLE_CASES", 30)).map(|_| generate(&mut chance));
    let files: Vec<String> = listed
        .chain(KNOWN_DIFFERENCES.iter().map(|file| (*file).to_owned()))
        .chain(generated)
        .collect();
    let expected = protoc(&files.iter().map(|text| json!({ "text": text })).collect::<Vec<_>>());

    let registry = Registry::start();
    let (mut differences, mut ours, mut origins) = (Vec::new(), Vec::new(), Vec::new());
    for (index, (file, expected)) in files.iter().zip(&expected).enumerate() {
        let subject = format!("text-{index}");
        match (registry.register(&subject, "PROTOBUF", file), expected["descriptor"].as_str()) {
            (ours, theirs) if KNOWN_DIFFERENCES.contains(&file.as_str()) => {
                assert!(ours.is_err() && theirs.is_some(), "no longer a difference: {file}");
            }
            (Err(_), None) => {}
            (Ok(stored), Some(descriptor)) => {
                let other =
                    registry.register(&format!("descriptor-{index}"), "PROTOBUF", descriptor);
                let other =
                    other.unwrap_or_else(|cause| panic!("the descriptor of {file}: {cause}"));
                ours.push(json!({ "descriptor": registry.serialized(&subject) }));
                ours.push(json!({ "text": stored }));
                // protoc refuses a text that declares the entry of a map.
                ours.push(match other.contains("option map_entry") {
                    true => {
                        json!({ "descriptor": registry.serialized(&format!("descriptor-{index}")) })
                    }
                    false => json!({ "text": other }),
                });
                origins.extend([(file, &expected["canonical"]); 3]);
            }
            (Ok(_), None) => differences.push(format!("only protoc refuses {file}")),
            (Err(cause), _) => differences.push(format!("only protoc accepts {file}\n  {cause}")),
        }
    }
    for ((case, found), (file, expected)) in ours.iter().zip(protoc(&ours)).zip(origins) {
        if found["canonical"] != *expected {
            let found = &found["canonical"];
            differences
                .push(format!("{file}\n  became {case}\n  ours: {found}\n  protoc: {expected}"));
        }
    }
    assert_none(&differences, seed);
    println!("{} valid and {} invalid files agree", ours.len() / 3, files.len() - ours.len() / 3);
    assert!(ours.len() > files.len(), "too few files are valid");
}

//! Schemas and payloads that are meant to exhaust the stack, memory or time. A test thread has the
//! same 2 MiB of stack as a node's threads.

use super::{body, fails, parse, parse_with, reasons, reference, round_trip, source};
use crate::Format::{Avro, Json, Protobuf};
use crate::json::graph::SUBSCHEMA_CHAIN_MAX;
use crate::limits::{DEPTH_MAX, TEXT_BYTES_MAX};
use crate::{Error, Format, Level, Policy, Schema, Source};

fn nested(open: &str, inner: &str, close: &str, depth: usize) -> String {
    format!("{}{inner}{}", open.repeat(depth), close.repeat(depth))
}

/// Definitions 0 to `count`, where `link` makes each from the `$ref` to the next.
fn definitions(count: usize, link: impl Fn(&str) -> String) -> String {
    let target = |index| format!(r##"{{"$ref":"#/definitions/{index}"}}"##);
    let all: Vec<String> =
        (0..count).map(|n| format!(r#""{n}":{}"#, link(&target(n + 1)))).collect();
    format!(
        r#"{{"allOf":[{}],"definitions":{{{},"{count}":{{"type":"null"}}}}}}"#,
        target(0),
        all.join(",")
    )
}

/// A union of records, each with two fields of the one before it.
fn doubling(count: usize, leaf: &str) -> Vec<String> {
    let record = |n| {
        let kind = if n == 0 { leaf.to_owned() } else { format!("R{}", n - 1) };
        let fields = ["a", "b"].map(|name| format!(r#"{{"name":"{name}","type":"{kind}"}}"#));
        format!(r#"{{"type":"record","name":"R{n}","fields":[{}]}}"#, fields.join(","))
    };
    (0..count).map(record).collect()
}

fn backward(new: &Schema, old: &Schema) -> String {
    reasons(new, old, Level::Backward, Policy::Strict).join("\n")
}

#[test]
fn scenario_14_a_missing_or_cyclic_reference_is_refused() {
    for format in Format::ALL {
        let referring =
            |name: &str| Source { references: vec![reference(name)], ..source(format, "{}") };
        let parse = |lookup: &dyn Fn(&str) -> Option<Source>| {
            Schema::parse(&referring("a"), &|wanted| lookup(&wanted.name))
        };
        assert_eq!(parse(&|_| None).err(), Some(Error::MissingReference(reference("a"))));
        fails(
            parse(&|name| Some(referring(if name == "a" { "b" } else { "a" }))),
            "refers to itself",
        );
        fails(parse(&|name| Some(referring(&format!("{name}a")))), "nested more than");
        let other = if format == Avro { Json } else { Avro };
        fails(parse(&|_| Some(source(other, "{}"))), "has the type");
        let large = " ".repeat(TEXT_BYTES_MAX + 1);
        assert!(matches!(parse_with(format, &large, &[]), Err(Error::TooLarge(_))));
    }
    let cycle = [("a", "import 'b';"), ("b", "import 'a';")];
    fails(parse_with(Protobuf, "import 'a';", &cycle), "is cyclic");
    fails(parse_with(Json, r##"{"anyOf":[{"$ref":"#"}]}"##, &[]), "form a cycle");
}

#[test]
fn scenario_14_a_reference_reaches_neither_a_server_nor_a_file() {
    let server = std::net::TcpListener::bind("127.0.0.1:0").expect("binds");
    server.set_nonblocking(true).expect("is a socket");
    let folder = tempfile::tempdir().expect("is created");
    let json = folder.path().join("a.json");
    let proto = folder.path().join("a.proto");
    std::fs::write(&json, "{}").and(std::fs::write(&proto, "message A {}")).expect("is written");
    let url = format!("http://{}/a.json", server.local_addr().expect("is bound"));
    for address in [&url, &format!("file://{}", json.display()), &json.display().to_string()] {
        fails(parse_with(Json, &format!(r#"{{"$ref":"{address}"}}"#), &[]), "is not declared");
    }
    parse(Json, &format!(r#"{{"$schema":"{url}"}}"#));
    fails(parse_with(Protobuf, &format!("import '{}';", proto.display()), &[]), "import");
    assert_eq!(
        server.accept().map(drop).map_err(|e| e.kind()),
        Err(std::io::ErrorKind::WouldBlock)
    );
}

#[test]
fn scenario_14_very_deep_schemas_are_refused() {
    let meta = "import 'google/protobuf/descriptor.proto'; message R { optional R r = 1; } \
                extend google.protobuf.FileOptions { optional R r = 5000; }";
    for (format, text, words) in [
        (Avro, nested(r#"{"type":"array","items":"#, r#""int""#, "}", 20_000), "nested more than"),
        (Json, nested(r#"{"not":"#, "{}", "}", 50_000), "nested more than"),
        (Json, definitions(2_000, str::to_owned), "a chain of more than"),
        (
            Json,
            definitions(14, |to| format!(r#"{{"allOf":[{to},{to},{to}]}}"#)),
            "apply to one value",
        ),
        (Protobuf, nested("message M {", "", "}", 20_000), "recursion limit"),
        (
            Protobuf,
            format!("{meta} option (r) = {{ {} }};", nested("r {", "", "}", 20_000)),
            "nested",
        ),
        (Protobuf, format!("{meta} option (r){} = {{}};", ".r".repeat(20_000)), "nested"),
        (Protobuf, format!("package {}; message M {{}}", "p".repeat(100_000)), "exceeds"),
    ] {
        fails(parse_with(format, &text, &[]), words);
    }
}

#[test]
fn the_deepest_allowed_schemas_and_payloads_fit_the_stack() {
    let depth = DEPTH_MAX - 1;
    let arrays = nested("[", "", "]", depth);
    let options = "{\"anyOf\":[{\"type\":\"null\"},".repeat(SUBSCHEMA_CHAIN_MAX - 2);
    let chain =
        format!(r##"{options}{{"items":{{"$ref":"#"}}}}{}"##, "]}".repeat(SUBSCHEMA_CHAIN_MAX - 2));
    let list = r#"{"type":"record","name":"L","fields":[{"name":"m","type":["null","L"]}]}"#;
    let objects = nested(r#"{"m":"#, "null", "}", depth);
    for (format, text, value) in [
        (Avro, nested(r#"{"type":"array","items":"#, r#""int""#, "}", depth), &arrays),
        (Avro, list.to_owned(), &objects),
        (Json, nested(r#"{"items":"#, "{}", "}", depth), &arrays),
        (Json, chain, &nested("[", "", "]", 15)),
        (
            Protobuf,
            format!("message M {{ optional M m = 1; {} }}", nested("message N {", "", "}", 30)),
            &objects,
        ),
    ] {
        let schema = parse(format, &text);
        assert_eq!(backward(&schema, &schema), "");
        round_trip(&schema, value);
        fails(schema.encode(nested("[", "", "]", 100_000).as_bytes(), &[]), "nested more than");
    }
    fails(parse(Avro, list).validate(&body(&[2; 100_000])), "nested more than");
}

#[test]
fn nested_any_messages_do_not_reset_the_depth() {
    let text =
        "import 'google/protobuf/any.proto'; message M { optional google.protobuf.Any a = 1; }";
    let field = |tag: u8, bytes: &[u8]| {
        let mut out = vec![tag];
        prost_reflect::prost::encoding::encode_varint(bytes.len() as u64, &mut out);
        [&out, bytes].concat()
    };
    let wrap = |inner: Vec<u8>, _| field(0x0a, &[field(0x0a, b"/M"), field(0x12, &inner)].concat());
    let payload = (0..2_000).fold(Vec::new(), wrap);
    fails(parse(Protobuf, text).decode(&body(&payload)), "nested more than");
}

#[test]
fn comparisons_are_neither_exponential_nor_endless() {
    let union = |leaf| parse(Avro, &format!("[{}]", doubling(60, leaf).join(",")));
    assert_eq!(backward(&union("long"), &union("int")), "");
    assert!(backward(&union("int"), &union("long")).contains("a: int in the new schema"));
    let pairs = definitions(60, |to| format!(r#"{{"properties":{{"a":{to},"b":{to}}}}}"#));
    assert_eq!(backward(&parse(Json, &pairs), &parse(Json, &pairs)), "");
    let long = parse(Json, &definitions(3_000, |to| format!(r#"{{"items":{to}}}"#)));
    assert!(backward(&long, &long).contains("too deeply nested to compare"));
}

#[test]
fn a_small_payload_cannot_cause_much_work() {
    let huge = [0xfe, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x7f];
    fails(parse(Avro, r#"{"type":"array","items":"null"}"#).decode(&body(&huge)), "too many empty");
    fails(parse(Avro, r#""bytes""#).decode(&body(&huge)), "but 0 are left");
    let empty = parse(Avro, &format!("[{}]", doubling(60, "null").join(",")));
    fails(empty.validate(&body(&[118])), "too many empty");
    let decimal = parse(Avro, r#"{"type":"bytes","logicalType":"decimal","precision":9}"#);
    fails(decimal.decode(&body(&[&[0x80, 0x80, 0x08][..], &[1; 65_536]].concat())), "digits");
    fails(decimal.encode(b"1e999999999", &[]), "a decimal");

    // Both branches fit at every level, and fail only at the last.
    let twins = r#"{"type":"record","name":"A","fields":[{"name":"x","type":["A",
        {"type":"record","name":"B","fields":[{"name":"x","type":["A","B"]}]}]}]}"#;
    fails(parse(Avro, twins).encode(nested(r#"{"x":"#, "1", "}", 60).as_bytes(), &[]), "too many");
    let branch = r##"{"type":"array","items":{"$ref":"#"}}"##;
    let twins = parse(Json, &format!(r#"{{"anyOf":[{branch},{branch}]}}"#));
    fails(twins.validate(&body(nested("[", "1", "]", 60).as_bytes())), "too complex");
    fails(twins.validate(&body(b"[[1]]")), "anyOf");
    let pattern = parse(Json, r#"{"pattern":"^(a+)+\\1$"}"#);
    assert!(pattern.validate(&body(format!("\"{}b\"", "a".repeat(60)).as_bytes())).is_err());
}

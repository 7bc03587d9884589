//! Protobuf: stored text, descriptors, compatibility and payloads.

use super::{body, check_change, fails, parse, parse_with, reasons, round_trip, stored};
use crate::Format::Protobuf;
use crate::{Level, Policy, imports};

fn proto3(body: &str) -> String {
    format!("syntax = 'proto3'; package p; {body}")
}

fn message(fields: &str) -> String {
    proto3(&format!("message M {{ {fields} }} message N {{}} message O {{}} enum E {{ Z = 0; }}"))
}

pub(super) const ORDER: &str = r#"syntax = "proto3";
package shop;

import "google/protobuf/timestamp.proto";
import "confluent/meta.proto";
import "google/type/money.proto";

option java_package = "com.shop";
option go_package = "shop/v1";

message Order {
  reserved 8 to 9;
  reserved "old";

  int64 id = 1 [(confluent.field_meta) = {
    doc: "a \"key\""
  }];
  google.protobuf.Timestamp at = 2;
  map<string, Line> lines = 3;
  optional bytes note = 4 [
    deprecated = true,
    json_name = "remark"
  ];

  oneof payment {
    google.type.Money cash = 5;
    string card = 6;
  }

  message Line {
    repeated State states = 1;
  }
}
enum State {
  NEW = 0;
  PAID = 1;
}
"#;

#[test]
fn the_text_is_printed_in_one_layout() {
    assert_eq!(stored(Protobuf, ORDER, false), ORDER);
    let dense =
        format!("// A comment.\n{}", ORDER.split_whitespace().collect::<Vec<_>>().join(" "));
    assert_eq!(stored(Protobuf, &dense, false), ORDER);
    assert_eq!(parse(Protobuf, ORDER).record_name(&[]).as_deref(), Some("shop.Order"));
}

#[test]
fn scenario_05_reordered_fields_are_equal_only_when_normalised() {
    let file = |imports: [&str; 2], options: [&str; 2], fields: [&str; 2]| {
        let imports =
            imports.map(|name| format!("import 'google/protobuf/{name}.proto';")).concat();
        let options = options.map(|name| format!("option {name}_package = 'x';")).concat();
        proto3(&format!("{imports}{options} message Z {{ {} }} message A {{}}", fields.concat()))
    };
    let one = file(["any", "empty"], ["go", "java"], ["A a = 1;", "int32 b = 2;"]);
    for other in [
        file(["empty", "any"], ["go", "java"], ["A a = 1;", "int32 b = 2;"]),
        file(["any", "empty"], ["java", "go"], ["A a = 1;", "int32 b = 2;"]),
        file(["any", "empty"], ["go", "java"], ["int32 b = 2;", "A a = 1;"]),
        file(["any", "empty"], ["go", "java"], ["p.A a = 1;", "int32 b = 2;"]),
    ] {
        assert_ne!(stored(Protobuf, &one, false), stored(Protobuf, &other, false));
        assert_eq!(stored(Protobuf, &one, true), stored(Protobuf, &other, true));
    }
    assert!(stored(Protobuf, &one, true).ends_with("}\nmessage A {}\n"));
}

#[test]
fn scenario_06_text_and_descriptor_convert_both_ways() {
    let from_text = parse(Protobuf, ORDER);
    let descriptor = from_text.serialized().expect("Protobuf");
    let from_descriptor = parse(Protobuf, &descriptor);
    assert_eq!(from_descriptor.serialized(), Some(descriptor.clone()));
    assert_eq!(from_descriptor.stored(true), from_text.stored(true));
    assert!(stored(Protobuf, &descriptor, false).contains("doc: \"a \\\"key\\\"\""));
    assert_eq!(imports(Protobuf, &descriptor), [""; 0]);
    for name in
        "calendar_period color date datetime dayofweek decimal expr fraction interval latlng \
                 localized_text money month phone_number postal_address quaternion timeofday"
            .split(' ')
    {
        parse(Protobuf, &format!("import 'google/type/{name}.proto';"));
    }
    for name in ["type/decimal", "types/decimal"] {
        let text = format!(
            "import 'confluent/{name}.proto'; message M {{ confluent.type.Decimal d = 1; }}"
        );
        parse(Protobuf, &proto3(&text));
    }
}

#[test]
fn messages_keep_their_indexes_among_maps_and_groups() {
    let text = "message M { message A {} map<int32, A> z = 3; message B {} optional group G = 2 {} \
                message C {} map<int32, A> y = 1; message D {} }";
    for normalize in [false, true] {
        let schema = parse(Protobuf, &stored(Protobuf, text, normalize));
        let paths = ["A", "B", "C", "D"].map(|name| schema.message_path(name).expect("exists"));
        assert_eq!(paths, [[0, 0], [0, 2], [0, 4], [0, 6]]);
    }
    // Java can count without the entries of maps.
    assert_eq!(parse(Protobuf, ORDER).record_name(&[0, 0]).as_deref(), Some("shop.Order.Line"));
    fails(
        parse(Protobuf, ORDER).message_path("Item"),
        "its messages are shop.Order, shop.Order.Line",
    );
}

#[test]
fn an_invalid_file_is_refused_with_the_line_and_the_cause() {
    for (text, words) in [
        ("message M {\n int32 a = 1\n}", "line 3, column 1: expected"),
        ("message M {\n Other a = 1;\n}", "line 2, column 2: name 'Other' is not defined"),
        ("message M { int32 a = 1;\n int32 b = 1; }", "line 2"),
        (
            "message M { reserved 'a';\n int32 a = 1; }",
            "line 2, column 2: the field's name is reserved",
        ),
        ("\nimport 'other.proto';", "line 2, column 1: the import \"other.proto\" is not built in"),
        ("\nimport \u{201c}a\u{201d};", "line 2, column 8"),
    ] {
        fails(parse_with(Protobuf, &proto3(text), &[]), words);
    }
    fails(parse_with(Protobuf, "edition = \"2023\";", &[]), "editions are not supported");
    let broken = [("a.proto", "message {")];
    fails(
        parse_with(Protobuf, "import 'a.proto';", &broken),
        "in the reference \"a.proto\": line 1",
    );
}

#[test]
fn types_may_change_within_their_encoding() {
    let groups = [
        "int32 int64 uint32 uint64 bool E",
        "sint32 sint64",
        "string bytes",
        "fixed32 sfixed32",
        "fixed64 sfixed64",
        "float",
        "double",
        "N",
        "O",
    ];
    let types = groups.iter().flat_map(|group| group.split(' ').map(move |name| (group, name)));
    let schemas: Vec<_> = types
        .map(|(group, name)| (group, parse(Protobuf, &message(&format!("{name} a = 1;")))))
        .collect();
    for (old_group, old) in &schemas {
        for (new_group, new) in &schemas {
            let messages = reasons(new, old, Level::Backward, Policy::Strict);
            assert_eq!(messages.is_empty(), old_group == new_group, "{old:?} {new:?}");
        }
    }
}

#[test]
fn fields_correspond_by_number() {
    let a = "int32 a = 1;";
    let b = "int32 b = 2;";
    let both = format!("oneof o {{ {a} {b} }}");
    for (old, new, refusal) in [
        (a, &*format!("{a} {b}"), ""),
        (&*format!("{a} {b}"), a, ""),
        (a, "int32 renamed = 1;", ""),
        (a, "string a = 1;", "p.M: field 1 (a) is string in the new schema, but int32 in the old"),
        (a, "optional int32 a = 1;", ""),
        ("optional int32 a = 1;", "repeated int32 a = 1;", "is repeated in the new schema"),
        ("repeated int32 a = 1;", "optional int32 a = 1;", "is optional in the new schema"),
        ("optional string a = 1;", "repeated string a = 1;", ""),
        (a, &both, ""),
        (&format!("oneof o {{ {a} }}"), &both, ""),
        (&both, &format!("{a} oneof o {{ {b} }}"), ""),
        (&both, "", ""),
        (&both, &format!("oneof o {{ {a} }}"), "the oneof o in the new schema lacks field 2 (b)"),
        (&format!("{a} {b}"), &both, "a and b share the oneof o"),
        (&format!("{a} oneof o {{ {b} }}"), &both, "share the oneof"),
    ] {
        check_change(Protobuf, &message(old), &message(new), refusal);
    }
    for (old, new, refusal) in [
        ("enum E { A = 0; B = 1; }", "enum E { C = 0; }", ""),
        ("enum E { A = 0; }", "", ""),
        ("message A {} message B {}", "message C {} message B {} message A {}", ""),
        ("message A { message B {} }", "message A {}", "lacks the message A.B"),
        ("package a;", "package b;", "the package is \"b\" in the new schema"),
        ("message A {}", "message A { required int32 a = 1; }", "required in the new schema"),
        ("message A { required int32 a = 1; }", "message A {}", "required in the old schema"),
        ("message A { required bool a = 1; }", "message A { optional bool a = 1; }", "required"),
    ] {
        check_change(Protobuf, &format!("{old};"), &format!("{new};"), refusal);
    }
}

#[test]
fn scenario_07_a_map_may_be_removed_or_renamed() {
    let old = message("map<string, int32> counts = 1;");
    check_change(Protobuf, &old, &message(""), "");
    check_change(Protobuf, &old, &message("map<string, int64> sums = 1;"), "");
    check_change(Protobuf, &old, &message("map<string, N> counts = 1;"), "field 2 (value) is p.N");
}

#[test]
fn a_change_within_a_reference_is_found() {
    let text = proto3("import 'q.proto'; message M { Q q = 1; }");
    assert_eq!(imports(Protobuf, &text), ["q.proto"]);
    let with = |kind: &str| {
        let import = proto3(&format!("message Q {{ {kind} a = 1; }}"));
        parse_with(Protobuf, &text, &[("q.proto", &import)]).expect("resolves")
    };
    let check = |kind| reasons(&with(kind), &with("int32"), Level::Backward, Policy::Strict).len();
    assert_eq!((check("int64"), check("string")), (0, 1));
}

#[test]
fn values_survive_a_round_trip() {
    let schema = parse(Protobuf, ORDER);
    let order = concat!(
        r#"{"id":"9223372036854775807","at":"2026-01-31T13:45:00.123456789Z","#,
        r#""lines":{"a":{"states":["PAID",7]},"b":{"states":[]}},"note":"AP+A","#,
        r#""cash":{"currency_code":"EUR","units":"-1","nanos":0}}"#
    );
    assert_eq!(round_trip(&schema, order), order);
    let natural = round_trip(&schema, r#"{"id":9007199254740993,"remark":"","at":null}"#);
    assert_eq!(natural, r#"{"id":"9007199254740993","lines":{},"note":""}"#);
    fails(
        schema.encode(br#"{"lines":{"a":{"states":["LOST"]}}}"#, &[]),
        "field lines.a.states[0]: ",
    );
    fails(schema.encode(br#"{"id":1,"nope":1}"#, &[]), "unrecognized field name 'nope'");
    fails(schema.encode(br#"{"id":1} {}"#, &[]), "line 1, column 10");
    fails(schema.validate(&body(&[0x1a, 9])), "it is not a shop.Order");

    let text = "import 'google/protobuf/any.proto'; message M { required double d = 1; \
                optional google.protobuf.Any any = 2; }";
    let schema = parse(Protobuf, text);
    let any = r#"{"d":"NaN","any":{"@type":"type.googleapis.com/M","d":0.1}}"#;
    assert_eq!(round_trip(&schema, any), any);
    let unknown = schema.decode(&body(b"\x12\x08\x0a\x03x/Y\x12\x01\xff"));
    assert_eq!(unknown.as_deref(), Ok(r#"{"any":{"@type":"x/Y","value":"/w=="}}"#));
    fails(schema.encode(b"{}", &[]), "field d: it is required");
    fails(schema.validate(&body(&[])), "field d: it is required");
}

#[test]
fn an_unknown_field_names_the_message_that_was_assumed() {
    let schema = parse(Protobuf, &proto3("message A {} message B { int32 n = 1; }"));
    fails(schema.encode(br#"{"n":1}"#, &[]), "no message was named, so the value is a p.A");
}

#[test]
fn an_imported_message_may_move_to_another_package() {
    let with = |package: &str, kind: &str| {
        let import = format!("syntax = 'proto3'; package {package}; message Q {{ {kind} a = 1; }}");
        parse_with(
            Protobuf,
            &proto3(&format!("import 'q.proto'; message M {{ {package}.Q q = 1; }}")),
            &[("q.proto", &import)],
        )
        .expect("resolves")
    };
    let check = |kind| {
        reasons(&with("v2", kind), &with("v1", "int32"), Level::Backward, Policy::Strict).len()
    };
    assert_eq!((check("int32"), check("string")), (0, 1));
}

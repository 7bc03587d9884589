//! Seeded mutations of schemas, payloads and JSON. Nothing panics, and what is accepted is stable.

use super::{body, parse, parse_with, protobuf::ORDER, reasons, round_trip, stored};
use crate::{Format, Framed, Level, Policy, imports, pretty, text_of_file};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;

const AVRO: &str = r#"{"type":"record","name":"a.R","aliases":["Q"],"fields":[
{"name":"u","type":["null","int","long","float","string","bytes","R",{"type":"map","values":"double"}]},
{"name":"e","type":{"type":"enum","name":"E","symbols":["A","B"],"default":"A"},"default":"B"},
{"name":"d","type":{"type":"bytes","logicalType":"decimal","precision":900,"scale":2}},
{"name":"t","type":{"type":"array","items":["boolean",{"type":"long","logicalType":"timestamp-micros"},
{"type":"int","logicalType":"date"},{"type":"fixed","name":"b.F","size":2},"E"]},"default":[15]}]}"#;

const PROTO2: &str = "package p; message M { required sint64 a = 1 [default = -5]; \
optional group G = 2 { repeated E e = 1 [packed = true]; } map<int32, M> m = 3; \
oneof o { bytes b = 4 [default = '\\377']; float f = 5; } extensions 10 to max; reserved 7; } \
enum E { option allow_alias = true; A = 1; B = 1; } extend M { optional string x = 10; } \
service S { rpc R(M) returns (stream M); }";

const JSON: &str = r##"{"type":"object","required":["a"],"properties":{"a":{"oneOf":[{"type":"null"},
{"$ref":"#/definitions/n"}]},"b":{"items":[{"enum":[1,"x"]}],"additionalItems":{"$ref":"#"}}},
"patternProperties":{"^x+":{"not":{"maxLength":2}}},"definitions":{"n":{"type":"integer","multipleOf":2,"minimum":0}}}"##;

fn samples() -> [(Format, String, &'static str); 3] {
    let avro = r#"{"u":{"u":{"k":1.5},"d":"-1.25"},"d":7,"t":[true,"2026-01-31","AAA=","A","2026-01-31T00:00:00Z"]}"#;
    [
        (Format::Avro, AVRO.into(), avro),
        (
            Format::Protobuf,
            PROTO2.into(),
            r#"{"a":"-9","g":{"e":["A"]},"m":{"1":{"a":1,"f":0.5}},"b":"AA==","[p.x]":"s"}"#,
        ),
        (Format::Json, JSON.into(), r#"{"a":4,"b":["x",{"a":null}],"xx":"long"}"#),
    ]
}

/// Copies of `sample` with a few bytes changed, inserted, removed or repeated.
fn mutations(sample: &[u8], count: usize) -> impl Iterator<Item = Vec<u8>> {
    // A pure module cannot use the generator in `env`.
    let mut state = purlin_base::testing::seed::get(44);
    let mut below = move |bound: usize| {
        state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
        (state >> 33) as usize % bound
    };
    (0..count).map(move |_| {
        let mut data = sample.to_vec();
        for _ in 0..=below(2) {
            let at = below(data.len());
            let from = below(data.len());
            match below(5) {
                0 => data[at] = below(256) as u8,
                1 => data[at] = data[from],
                2 => data[at] ^= 1 << below(3),
                3 => drop(data.splice(
                    at..at,
                    data[from..].iter().copied().take(below(12)).collect::<Vec<_>>(),
                )),
                _ => drop(data.remove(at)),
            }
        }
        data
    })
}

#[test]
fn a_mutated_schema_is_refused_or_prints_as_itself() {
    for (format, sample, value) in samples() {
        let original = parse(format, &sample);
        let mut accepted = 0;
        for text in mutations(sample.as_bytes(), 400).filter_map(|file| text_of_file(&file).ok()) {
            drop((Format::guess("", &text), pretty(format, &text), imports(format, &text)));
            let Ok(schema) = parse_with(format, &text, &[]) else { continue };
            accepted += 1;
            let normalised = parse(format, &stored(format, &text, true));
            assert_eq!(
                reasons(&schema, &normalised, Level::Full, Policy::Strict),
                [""; 0],
                "{text}"
            );
            reasons(&schema, &original, Level::Full, Policy::Lenient);
            if let Ok(payload) = schema.encode(value.as_bytes(), &[]) {
                assert!(normalised.decode(&body(&payload)).is_ok(), "{text}");
            }
        }
        assert!(accepted > 10, "{format}: only {accepted} were valid");
    }
}

#[test]
fn a_mutated_descriptor_is_refused_or_prints_as_itself() {
    for (sample, count) in [(PROTO2, 300), (ORDER, 15)] {
        let descriptor = parse(Format::Protobuf, sample).serialized().expect("Protobuf");
        for bytes in mutations(&STANDARD.decode(descriptor).expect("base64"), count) {
            if let Ok(schema) = parse_with(Format::Protobuf, &STANDARD.encode(bytes), &[]) {
                for normalize in [false, true] {
                    let text = schema.stored(normalize).text;
                    assert_eq!(stored(Format::Protobuf, &text, normalize), *text);
                }
            }
        }
    }
}

#[test]
fn a_mutated_payload_is_refused_or_survives_a_round_trip() {
    for (format, sample, value) in samples() {
        let schema = parse(format, &sample);
        let record = schema.encode_framed(1, value.as_bytes(), &[]).expect("fits");
        for data in mutations(&record, 3_000) {
            let Ok(body) = Framed::parse(None, &data).and_then(|f| f.body(schema.format())) else {
                continue;
            };
            let valid = schema.validate(&body);
            let decoded = schema.decode(&body);
            if schema.format() == crate::Format::Protobuf {
                // The walk and the library agree on what is well-formed.
                let is_malformed = |error: Option<&crate::Error>| {
                    error.is_some_and(|error| error.to_string().starts_with("it is not a"))
                };
                assert_eq!(
                    is_malformed(valid.as_ref().err()),
                    is_malformed(decoded.as_ref().err()),
                    "{valid:?} {decoded:?}"
                );
            }
            if valid.is_ok() && body.path.is_empty() {
                let json = decoded.expect("a valid payload decodes");
                assert_eq!(round_trip(&schema, &json), json);
            }
        }
        for json in mutations(value.as_bytes(), 3_000) {
            if schema.encode(&json, &[]).is_ok() {
                round_trip(&schema, &String::from_utf8_lossy(&json));
            }
        }
    }
}

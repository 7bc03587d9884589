//! Tests of the three formats, through the module's interface.

mod avro;
mod bounds;
mod files;
mod fuzz;
mod json;
mod protobuf;

use super::{
    Body, Error, Format, Level, Policy, Reference, Schema, Source, incompatibilities as reasons,
};

fn source(format: Format, text: &str) -> Source {
    Source { format, text: text.into(), references: Vec::new() }
}

fn reference(name: &str) -> Reference {
    Reference { name: name.to_owned(), subject: name.to_owned(), version: 1 }
}

/// Parses `text` with a reference to each of `others`, which are names and texts.
fn parse_with(format: Format, text: &str, others: &[(&str, &str)]) -> Result<Schema, Error> {
    let references = others.iter().map(|(name, _)| reference(name)).collect();
    Schema::parse(&Source { references, ..source(format, text) }, &|wanted| {
        others.iter().find(|(name, _)| *name == wanted.name).map(|found| source(format, found.1))
    })
}

#[track_caller]
fn parse(format: Format, text: &str) -> Schema {
    parse_with(format, text, &[]).unwrap_or_else(|error| panic!("{error}\n{text}"))
}

/// The stored text, which must print as itself.
#[track_caller]
fn stored(format: Format, text: &str, normalize: bool) -> String {
    let text = parse(format, text).stored(normalize).text;
    assert_eq!(parse(format, &text).stored(normalize).text, text);
    text.to_string()
}

#[track_caller]
fn fails<T: std::fmt::Debug>(result: Result<T, Error>, words: &str) {
    let message = result.expect_err(words).to_string();
    assert!(message.contains(words), "no `{words}` in: {message}");
}

/// Checks BACKWARD from `old` to `new`, and FORWARD the other way. `refusal` is part of the
/// message, or empty if the change is allowed.
#[track_caller]
fn check_change(format: Format, old: &str, new: &str, refusal: &str) {
    let before = parse(format, old);
    let after = parse(format, new);
    let messages = reasons(&after, &before, Level::Backward, Policy::Strict).join("\n");
    let expected = messages.is_empty() == refusal.is_empty() && messages.contains(refusal);
    assert!(expected, "{old}\n{new}\nexpected `{refusal}`, found `{messages}`");
    let forward = reasons(&before, &after, Level::Forward, Policy::Strict);
    assert_eq!(forward.is_empty(), refusal.is_empty(), "{old}\n{new}");
    assert_eq!(reasons(&after, &parse(format, new), Level::Full, Policy::Strict), [""; 0], "{new}");
}

fn body(payload: &[u8]) -> Body<'_> {
    Body { path: Vec::new(), payload }
}

/// Encodes, validates and decodes `json`. The result must encode to the same value.
#[track_caller]
fn round_trip(schema: &Schema, json: &str) -> String {
    let pass = |json: &str| {
        let payload = schema.encode(json.as_bytes(), &[]).unwrap_or_else(|e| panic!("{json}: {e}"));
        assert_eq!(schema.validate(&body(&payload)), Ok(()));
        (schema.decode(&body(&payload)).expect("decodes"), payload)
    };
    let (decoded, payload) = pass(json);
    let again = pass(&decoded);
    assert_eq!(again.0, decoded);
    // Protobuf writes the entries of a map in any order.
    assert!(again.1 == payload || schema.format() == Format::Protobuf, "{json} -> {decoded}");
    decoded
}

#[test]
fn each_level_checks_its_directions() {
    let int = parse(Format::Avro, "\"int\"");
    let long = parse(Format::Avro, "\"long\"");
    let json = parse(Format::Json, "{}");
    let passes =
        |new, old| Level::ALL.map(|level| reasons(new, old, level, Policy::Strict).is_empty());
    assert_eq!(passes(&long, &int), [true, true, true, false, false, false, false]);
    assert_eq!(passes(&int, &long), [true, false, false, true, true, false, false]);
    assert_eq!(passes(&json, &int), [true, false, false, false, false, false, false]);
    assert_eq!(
        Level::ALL.map(Level::is_transitive),
        [false, false, true, false, true, false, true]
    );
    assert_eq!(
        reasons(&long, &int, Level::Full, Policy::Strict),
        ["not forward compatible: int in the old schema cannot read long in the new schema"]
    );
    for level in Level::ALL {
        assert_eq!(serde_json::to_value(level).expect("a string"), level.name());
        assert_eq!(Level::from_name(&level.name().to_lowercase()), Some(level));
    }
}

#[test]
fn a_guid_is_the_digest_of_text_and_references() {
    // Both digests are from md5sum.
    let mut plain = source(Format::Avro, "\"string\"");
    assert_eq!(plain.guid().to_string(), "095d71cf-1255-6b9d-5e33-0ad575b3df5d");
    plain.references.push(reference("a"));
    assert_eq!(plain.guid().to_string(), "6d30f78f-ab3a-b171-c97a-a281f44f5e2a");
    assert_eq!(super::Guid::parse(&plain.guid().to_string().to_uppercase()), Some(plain.guid()));
    assert_eq!(super::Guid::parse("+0000000-0000-0000-0000-000000000000"), None);
}

#[test]
fn the_id_is_read_from_the_header_or_the_prefix() {
    use super::{Framed, Guid, SchemaId};
    let text =
        "syntax = 'proto3'; message A {} message B { message C {} message D { int32 n = 1; } }";
    let schema = parse(Format::Protobuf, text);
    let path = schema.message_path("D").expect("exists");
    let record = schema.encode_framed(258, br#"{"n":1}"#, &path).expect("fits");
    assert_eq!(record, [0, 0, 0, 1, 2, 4, 2, 2, 8, 1]);
    assert_eq!(schema.encode_framed(1, b"{}", &[0]), Ok(vec![0, 0, 0, 0, 1, 0]));
    let header = [&[1][..], &[7; 16], &[4, 2, 2]].concat();
    for (header, data, id) in [
        (None, &record[..], SchemaId::Id(258)),
        (Some(&record[..8]), &record[8..], SchemaId::Id(258)),
        (Some(&header[..]), &record[8..], SchemaId::Guid(Guid([7; 16]))),
    ] {
        let framed = Framed::parse(header, data).expect("framed");
        let body = framed.body(schema.format()).expect("has a path");
        assert_eq!((framed.id, schema.record_name(&body.path)), (id, Some("B.D".to_owned())));
        assert_eq!(schema.decode(&body), Ok(r#"{"n":1}"#.to_owned()));
    }
    fails(Framed::parse(None, &[0, 0, 0, 1]), "too short for a schema id: 4 bytes");
    fails(Framed::parse(None, b"{}"), "its first byte is 0x7b");
    fails(Framed::parse(Some(&header[..9]), &record), "the schema header is too short");
    for path in [&[][..], &[1], &[4, 2], &[0xfe, 0xff, 0xff, 0x7f]] {
        let data = [&record[..5], path].concat();
        fails(
            Framed::parse(None, &data).and_then(|framed| framed.body(schema.format())),
            "message path",
        );
    }
    fails(
        schema.validate(&Body { path: vec![1, 2], payload: &[] }),
        "no message at the path [1, 2]",
    );
}

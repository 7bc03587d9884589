//! `purlin schema import`.

use super::{NOTE, RegistryNode, Shell, record};
use crate::common::http_get;
use crate::common::rest::{Rest, framed};
use serde_json::{Value, json};

fn contents(site: &RegistryNode) -> Vec<Value> {
    let (status, body) = http_get(&site.address, "/schemas?deleted=true&subjectPrefix=:*:");
    assert_eq!(status, 200, "{body}");
    let mut all: Vec<Value> = serde_json::from_str(&body).unwrap();
    for entry in &mut all {
        entry.as_object_mut().unwrap().remove("ts");
    }
    all
}

fn fill(old: &Shell) {
    old.write("1.avsc", record("Part", ""));
    old.write("2.avsc", record("Part", NOTE));
    old.write("whole.avsc", record("Whole", r#",{"name":"part","type":"Part"}"#));
    // A gap in the ids, references against the order of names, and a schema that came back.
    old.run(
        r#"echo '"int"' | purlin schema register gone -; purlin schema delete gone --permanent
           purlin schema register z-part 1.avsc; purlin schema register z-part 2.avsc
           purlin schema register a-whole whole.avsc -r Part=z-part:2
           purlin schema register retired whole.avsc -r Part=z-part:1
           purlin schema delete retired; purlin schema delete z-part -v 1
           purlin schema register back 1.avsc; purlin schema delete back; purlin schema register back 1.avsc
           echo 'syntax = "proto3"; message M {}' | purlin schema register :.team:m -
           purlin schema compatibility --set full; purlin schema compatibility z-part --set none"#,
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_registry_is_copied_with_its_ids_and_can_be_copied_again() {
    let (source, target) = (RegistryNode::start(&[]), RegistryNode::start(&[]));
    let (old, new) = (source.shell(), target.shell().with("OLD", source.url()));
    fill(&old);
    let planned = new.json("purlin schema import $OLD --dry-run");
    assert_eq!(contents(&target), Vec::<Value>::new());
    let done = new.json("purlin schema import $OLD --keep-import-mode");
    assert_eq!((&done["copied"], &done["configs"]), (&planned["copied"], &json!(2)));
    assert!(contents(&source).len() >= 6);
    assert_eq!(contents(&target), contents(&source));
    assert_eq!(new.json("purlin schema compatibility")["compatibility"], "FULL");
    assert_eq!(new.json("purlin schema compatibility z-part")["compatibility"], "NONE");
    new.ends(r#"echo '"float"' | purlin schema register early -"#, 1, &["schema mode"]);

    old.run(r#"echo '"long"' | purlin schema register late -; purlin schema delete a-whole"#);
    let again = new.json("purlin schema import $OLD");
    let counts = ["copied", "deleted", "configs", "present"].map(|name| again[name].clone());
    assert_eq!(counts, [json!(1), json!(1), json!(0), done["copied"].clone()]);
    assert_eq!(contents(&target), contents(&source));

    // Both now give their next id to different schemas.
    let own = new.json(r#"echo '"float"' | purlin schema register own -"#);
    assert_eq!(old.json(r#"echo '"double"' | purlin schema register other -"#)["id"], own["id"]);
    old.run(r#"echo '"bytes"' | purlin schema register harmless -"#);
    let before = contents(&target);
    new.ends("purlin schema import $OLD", 1, &["nothing was copied", "'other'", "'own'"]);
    assert_eq!(contents(&target), before);
    assert_eq!(new.json("purlin schema mode")["mode"], "READWRITE");
}

#[test]
#[ignore = "tests/tier long"]
fn an_import_keeps_guids_and_the_configs_of_contexts() {
    let (source, target) = (RegistryNode::start(&[]), RegistryNode::start(&[]));
    let (old, new) = (source.shell(), target.shell().with("OLD", source.url()));
    old.write("m.proto", "package p; message M { optional int32 b = 2; optional int32 a = 1; }");
    old.run(
        "purlin schema register normal m.proto --normalize
         purlin schema register :.team:plain m.proto
         purlin schema compatibility :.team: --set none",
    );
    let again = "purlin schema show normal | purlin schema register normal - --type protobuf";
    assert_eq!(old.json(again)["created"], false);
    new.run("purlin schema compatibility --normalize true");
    assert_eq!(new.json("purlin schema import $OLD")["subjects"], 2);
    assert_eq!(contents(&target), contents(&source));
    assert_eq!(new.json("purlin schema compatibility :.team:plain")["compatibility"], "NONE");
}

#[test]
#[ignore = "tests/tier long"]
fn schemas_that_only_other_registries_accept_keep_their_ids_and_producers() {
    let (source, target) = (RegistryNode::start(&[]), RegistryNode::start(&[]));
    let (old, new) = (Rest(source.address.clone()), Rest(target.address.clone()));
    let schemas = [
        (
            "AVRO",
            r#"{"type": "record", "name": "User", "fields": [{"name": "note", "type": "string", "default": null}]}"#,
        ),
        ("PROTOBUF", r#"syntax = "proto3"; message User { string email = 1 [(pii) = true]; }"#),
        ("PROTOBUF", r#"edition = "2023"; message User { string email = 1; }"#),
        ("JSON", r#"{"type": "object", "required": true}"#),
        ("AVRO", r#""int""#),
    ];
    source.shell().run("purlin schema mode --set import");
    for (id, (format, text)) in (1..).zip(schemas) {
        old.call(
            &format!("POST /subjects/s{id}/versions?keepInvalid=true"),
            &json!({ "schemaType": format, "schema": text, "id": id }),
        )
        .ok();
    }
    old.purge("/subjects/s5");
    let shell = target.shell().with("OLD", source.url());
    for flags in ["--dry-run", ""] {
        shell.ends(
            &format!("purlin schema import $OLD {flags}"),
            0,
            &["4 versions", "cannot decode", "'s3'", "'s4'"],
        );
    }
    assert_eq!(contents(&target), contents(&source));
    for (id, (format, text)) in (1..5).zip(schemas) {
        let sent = json!({ "schemaType": format, "schema": text.replace(' ', "\n ") });
        assert_eq!(new.register(&format!("s{id}"), &sent).id(), id);
        assert_eq!(new.call(&format!("POST /subjects/s{id}"), &sent).id(), id);
        new.register("fresh", &sent).fails(42201);
    }
    assert_eq!(new.register("next", &json!({ "schema": "\"long\"" })).id(), 6);
    shell.write("in", framed(2, b"\0\x0a\x01a"));
    assert_eq!(
        shell.run("purlin produce t --create -D END in; purlin consume t -e --decode"),
        "{\"email\":\"a\"}\n"
    );
}

#[test]
#[ignore = "tests/tier long"]
fn a_dry_run_finds_what_would_stop_the_import() {
    let (source, target) = (RegistryNode::start(&[]), RegistryNode::start(&[]));
    let new = target.shell().with("OLD", source.url());
    source.shell().run(
        r#"echo '"int"' | purlin schema register a -; echo '"long"' | purlin schema register b -"#,
    );
    new.run(r#"echo '"bytes"' | purlin schema register x -; purlin schema delete x --permanent; purlin schema mode b --set readonly"#);
    for flags in ["--dry-run", ""] {
        new.ends(
            &format!("purlin schema import $OLD {flags}"),
            1,
            &["nothing was copied", "once was another schema", "'b' has its own mode"],
        );
    }
}

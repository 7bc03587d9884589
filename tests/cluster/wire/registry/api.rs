//! Registration, compatibility, references and the routes that read.

use super::rest::{JSON, exchange, record, simple};
use super::{referring, shared, typed, with};
use serde_json::{Value, json};

#[test]
fn scenario_01_serializers_find_no_associations_and_probes_respond() {
    let (rest, _) = shared();
    for login in ["", "authorization: Basic dTpw\r\n", "authorization: Bearer x\r\n"] {
        let line = "GET /associations/resources/-/orders?resourceType=topic";
        exchange(&mut rest.connect().unwrap(), line, login, "").unwrap().fails(404);
    }
    assert_eq!(rest.get("/").ok(), json!({}));
    assert_eq!(rest.get("/schemas/types").ok(), json!(["AVRO", "PROTOBUF", "JSON"]));
    assert!(rest.get("/v1/metadata/id").ok()["scope"]["clusters"]["kafka-cluster"].is_string());
}

#[test]
fn scenario_02_one_schema_has_one_id_and_one_version_per_subject() {
    let (rest, _) = shared();
    let id = rest.register("s02%2Fa", &simple("S02")).id();
    let spaced = simple("S02")["schema"].as_str().unwrap().replace(',', " ,\n ");
    assert_eq!(rest.register("s02%2Fa", &json!({ "schema": spaced })).id(), id);
    assert_eq!(rest.register("s02-b", &simple("S02")).id(), id);
    assert_eq!(rest.get("/subjects/s02%2Fa/versions").ok(), json!([1]));
    assert_eq!(rest.get(&format!("/schemas/ids/{id}/subjects")).ok(), json!(["s02-b", "s02/a"]));
    let pairs = rest.get(&format!("/schemas/ids/{id}/versions?limit=1&offset=1")).ok();
    assert_eq!(pairs, json!([{ "subject": "s02/a", "version": 1 }]));
    assert_eq!(rest.get("/subjects?subjectPrefix=s02").ok(), json!(["s02-b", "s02/a"]));

    let found = rest.call("POST /subjects/s02-b", &simple("S02")).ok();
    assert_eq!((&found["subject"], &found["version"]), (&json!("s02-b"), &json!(1)));
    for version in ["1", "latest", "-1"] {
        assert_eq!(rest.get(&format!("/subjects/s02-b/versions/{version}")).ok(), found);
    }
    assert_eq!(rest.get("/schemas?subjectPrefix=s02-&latestOnly=true").ok(), json!([found]));
    let by_guid = rest.get(&format!("/schemas/guids/{}", found["guid"].as_str().unwrap())).ok();
    assert_eq!(by_guid["schema"], found["schema"]);
    assert_eq!(rest.get("/subjects/s02-b/versions/1/schema").ok()["name"], "S02");

    let string = rest.register("s02c", &json!({ "schema": r#"{"type":"string"}"# })).ok();
    assert_eq!(string["schema"], "\"string\"");
}

#[test]
fn missing_things_and_bad_requests_have_their_codes() {
    let (rest, _) = shared();
    rest.register("codes", &simple("Codes")).ok();
    for (path, code) in [
        ("/subjects/none/versions", 40401),
        ("/subjects/none/versions/1", 40401),
        ("/subjects/codes/versions/2", 40402),
        ("/subjects/codes/versions/0", 42202),
        ("/subjects/codes/versions/x", 42202),
        ("/schemas/ids/999999", 40403),
        ("/schemas/guids/00000000-0000-0000-0000-000000000000", 40403),
        ("/config/codes", 40408),
        ("/mode/codes", 40409),
        ("/subjects?limit=x", 400),
    ] {
        rest.get(path).fails(code);
    }
    rest.call("POST /subjects/none", &simple("Codes")).fails(40401);
    rest.call("POST /subjects/codes", &simple("Other")).fails(40403);
    rest.call("PUT /config/codes", &json!({ "compatibility": "SIDEWAYS" })).fails(42203);
    rest.call("PUT /config/codes", &json!({ "normalize": true, "alias": "a" })).fails(42203);
    rest.call("PUT /mode/codes", &json!({ "mode": "OFF" })).fails(42204);
    rest.register("a%00b", &simple("Codes")).fails(42208);
    rest.register("codes", &typed("XML", "<a/>")).fails(42201);
    rest.register("codes", &json!({})).fails(42201);
    assert!(rest.register("codes", &typed("AVRO", "{\n\"type\":")).fails(42201).contains("line 2"));
    let bad_default = record("Codes", json!([{ "name": "n", "type": "long", "default": "x" }]));
    rest.register("codes", &bad_default).fails(42201);
    rest.register("codes", &typed("AVRO", &format!("\"{}\"", "x".repeat(2 << 20)))).fails(42209);
    let post = |headers: &str, body: &str| {
        let line = "POST /subjects/codes/versions";
        exchange(&mut rest.connect().unwrap(), line, headers, body).unwrap()
    };
    post(JSON, "{").fails(400);
    post(JSON, &" ".repeat(9 << 20)).fails(42209);
    assert_eq!(rest.get("/subjects/codes/versions").ok(), json!([1]));
}

#[test]
fn web_pages_cannot_change_the_registry() {
    let (rest, _) = shared();
    let post = |headers: &str| {
        let (line, body) = ("POST /subjects/pages/versions", simple("Pages").to_string());
        exchange(&mut rest.connect().unwrap(), line, headers, &body).unwrap()
    };
    post("content-type: text/plain\r\n").fails(415);
    post("origin: http://example.com\r\n").fails(40301);
    // A page whose name was pointed at this node counts as the same origin.
    post(&format!("{JSON}origin: http://x\r\nsec-fetch-site: same-origin\r\n")).fails(40301);
    rest.get("/subjects/pages/versions").fails(40401);
    post("content-type: application/json; charset=utf-8\r\n").ok();
}

#[test]
fn scenario_05_reordered_keys_keep_their_id_only_when_normalised() {
    let (rest, _) = shared();
    let pairs = [
        ("JSON", r#"{"type":"object","title":"S05"}"#, r#"{"title":"S05","type":"object"}"#),
        ("AVRO", r#"{"type":"long","b":1,"a":5}"#, r#"{"type":"long","a":5,"b":1}"#),
        (
            "PROTOBUF",
            r#"syntax = "proto3"; message S05 { int32 b = 2; int32 a = 1; }"#,
            r#"syntax = "proto3"; message S05 { int32 a = 1; int32 b = 2; }"#,
        ),
    ];
    for (format, one, other) in pairs {
        let id = |path: &str, text| {
            rest.call(&format!("POST /subjects/{path}"), &typed(format, text)).id()
        };
        let normalised = format!("s05-n-{format}/versions?normalize=true");
        assert_eq!(id(&normalised, one), id(&normalised, other), "{format}");
        let plain = format!("s05-p-{format}/versions");
        assert_ne!(id(&plain, one), id(&plain, other), "{format}");
        rest.call(&format!("PUT /config/s05-c-{format}"), &json!({ "normalize": true })).ok();
        let configured = format!("s05-c-{format}/versions");
        assert_eq!(id(&configured, one), id(&configured, other), "{format}");
    }
}

#[test]
fn scenario_06_protobuf_registers_and_returns_as_text_and_as_a_descriptor() {
    let (rest, _) = shared();
    let text = r#"syntax = "proto3";
        import "google/protobuf/timestamp.proto";
        import "confluent/meta.proto";
        message S06 { google.protobuf.Timestamp at = 1 [(confluent.field_meta).tags = "PII"]; }"#;
    let id = rest.register("s06-text", &typed("PROTOBUF", text)).id();
    let descriptor = rest.get(&format!("/schemas/ids/{id}?format=serialized")).ok();
    let descriptor = descriptor["schema"].as_str().unwrap();
    assert!(!descriptor.contains(' '), "{descriptor}");
    rest.register("s06-descriptor", &typed("PROTOBUF", descriptor)).ok();
    let shown = rest.get("/subjects/s06-descriptor/versions/1").ok();
    assert!(shown["schema"].as_str().unwrap().contains("message S06 {"), "{shown}");
    assert_eq!((&shown["schemaType"], &shown["references"]), (&json!("PROTOBUF"), &Value::Null));
    let again = rest.get("/subjects/s06-descriptor/versions/1?format=serialized").ok();
    assert!(!again["schema"].as_str().unwrap().contains(' '), "{again}");
}

#[test]
fn scenario_07_removing_a_protobuf_map_field_is_compatible() {
    let (rest, _) = shared();
    let message =
        |fields| typed("PROTOBUF", &format!("syntax = \"proto3\"; message S07 {{ {fields} }}"));
    rest.register("s07", &message("int32 a = 1; map<string, int32> m = 2;")).ok();
    assert_eq!(rest.register("s07", &message("int32 a = 1;")).ok()["version"], 2);
    rest.register("s07", &message("string a = 1;")).fails(40901);
}

#[test]
fn scenario_08_a_transitive_level_checks_every_undeleted_version() {
    let (rest, _) = shared();
    let first = record("S08", json!([]));
    let second = record("S08", json!([{ "name": "n", "type": "long", "default": 0 }]));
    let third = simple("S08");
    for subject in ["s08-latest", "s08-all"] {
        rest.register(subject, &first).ok();
        rest.register(subject, &second).ok();
    }
    rest.register("s08-latest", &third).ok();
    rest.set_level("s08-all", "backward_transitive");
    assert_eq!(
        rest.get("/config/s08-all").ok(),
        json!({"compatibilityLevel": "BACKWARD_TRANSITIVE"})
    );
    let check = |path: &str| rest.call(&format!("POST /compatibility/subjects/{path}"), &third);
    assert_eq!(check("s08-all/versions/latest").ok(), json!({ "is_compatible": true }));
    assert_eq!(check("s08-new/versions/latest").ok(), json!({ "is_compatible": true }));
    assert_eq!(check("s08-all/versions/1").ok(), json!({ "is_compatible": false }));
    check("s08-all/versions/9").fails(40402);
    let result = check("s08-all/versions?verbose=true").ok();
    assert!(result["messages"][0].as_str().unwrap().starts_with("version 1: "), "{result}");
    assert!(rest.register("s08-all", &third).fails(40901).contains("version 1"));
    rest.delete("/subjects/s08-all/versions/1").ok();
    assert_eq!(rest.register("s08-all", &third).ok()["version"], 3);
}

#[test]
fn every_level_checks_its_directions() {
    let (rest, _) = shared();
    let of = |kind: &str| record("Levels", json!([{ "name": "n", "type": kind }]));
    for (level, widens, narrows) in [
        ("NONE", true, true),
        ("BACKWARD", true, false),
        ("BACKWARD_TRANSITIVE", true, false),
        ("FORWARD", false, true),
        ("FORWARD_TRANSITIVE", false, true),
        ("FULL", false, false),
        ("FULL_TRANSITIVE", false, false),
    ] {
        for (kind, is_accepted) in [("double", widens), ("int", narrows)] {
            let subject = format!("levels-{level}-{kind}");
            rest.set_level(&subject, level);
            rest.register(&subject, &of("long")).ok();
            assert_eq!(rest.register(&subject, &of(kind)).0, if is_accepted { 200 } else { 409 });
        }
    }
}

#[test]
fn scenario_09_a_lost_symbol_and_a_property_in_an_open_schema_are_refused() {
    let (rest, _) = shared();
    let symbols =
        |list| typed("AVRO", &format!(r#"{{"type":"enum","name":"S09","symbols":{list}}}"#));
    rest.register("s09-avro", &symbols(r#"["A","B"]"#)).ok();
    rest.register("s09-avro", &symbols(r#"["A"]"#)).fails(40901);
    rest.register("s09-json", &typed("JSON", r#"{"type":"object","properties":{}}"#)).ok();
    let wider = typed("JSON", r#"{"type":"object","properties":{"a":{"type":"string"}}}"#);
    rest.register("s09-json", &wider).fails(40901);
    rest.register("s09-avro", &wider).fails(40901);
    rest.call("PUT /config/s09-json", &json!({ "compatibilityPolicy": "LENIENT" })).ok();
    rest.register("s09-json", &wider).ok();
}

#[test]
fn scenario_14_bad_references_and_deep_nesting_fail_without_reaching_out() {
    let (rest, _) = shared();
    let user = || record("User14", json!([{ "name": "a", "type": "Base14" }]));
    assert!(
        rest.register("s14", &referring(user(), "Base14", "s14-none", 1))
            .fails(42201)
            .contains("s14-none")
    );
    // A reference can only name an earlier version, so it cannot lead back.
    rest.register("s14", &referring(user(), "Base14", "s14", 1)).fails(42201);
    let cycle = typed("PROTOBUF", r#"syntax = "proto3"; import "a.proto"; message A {}"#);
    rest.register("s14", &referring(cycle, "a.proto", "s14", 1)).fails(42201);

    let mock = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let folder = tempfile::tempdir().unwrap();
    let file = |name: &str, text: &str| {
        std::fs::write(folder.path().join(name), text).unwrap();
        folder.path().join(name).display().to_string()
    };
    // Both files are valid, so reading one would make the registration succeed.
    let (json, proto) = (file("a.json", "{}"), file("a.proto", "syntax = \"proto3\";"));
    for target in
        [format!("http://{}/a.json", mock.local_addr().unwrap()), format!("file://{json}")]
    {
        rest.register("s14", &typed("JSON", &json!({ "$ref": target }).to_string())).fails(42201);
    }
    let import = format!("syntax = \"proto3\"; import \"{proto}\"; message A {{}}");
    rest.register("s14", &typed("PROTOBUF", &import)).fails(42201);
    mock.set_nonblocking(true).unwrap();
    assert_eq!(mock.accept().unwrap_err().kind(), std::io::ErrorKind::WouldBlock);

    let nest = |open: &str, core: &str| open.repeat(5_000) + core + &"}".repeat(5_000);
    rest.register("s14", &typed("AVRO", &nest(r#"{"type":"array","items":"#, "\"int\"")))
        .fails(42201);
    rest.register("s14", &typed("JSON", &nest(r#"{"items":"#, "{}"))).fails(42201);
    rest.register("s14", &typed("PROTOBUF", &nest("message A {", ""))).fails(42201);
    rest.get("/subjects/s14/versions").fails(40401);
}

#[test]
fn a_context_has_its_own_subjects_ids_and_settings() {
    let (rest, _) = shared();
    assert_eq!(rest.register(":.east:base", &simple("East")).id(), 1);
    assert_eq!(rest.call("POST /contexts/.west/subjects/base/versions", &simple("West")).id(), 1);
    let name = |path: &str| rest.get(path).ok()["schema"].as_str().unwrap().to_owned();
    assert!(name("/schemas/ids/1?subject=:.east:").contains("East"));
    assert!(name("/contexts/.west/schemas/ids/1").contains("West"));
    assert_eq!(rest.get("/contexts").ok(), json!([".", ".east", ".west"]));
    assert_eq!(rest.get("/subjects?subjectPrefix=:.east:").ok(), json!([":.east:base"]));

    let middle = record("Middle", json!([{ "name": "a", "type": "East" }]));
    rest.register(":.east:middle", &referring(middle, "East", "base", -1)).ok();
    let top = record("Top", json!([{ "name": "a", "type": "Middle" }]));
    rest.register(":.west:top", &referring(top, "Middle", ":.east:middle", 1)).ok();

    rest.set_level(":.east:", "NONE");
    assert_eq!(
        rest.get("/config/:.east:base?defaultToGlobal=true").ok()["compatibilityLevel"],
        "NONE"
    );
    rest.register(":.east:base", &simple("Renamed")).ok();
    rest.register(":.west:base", &simple("Renamed")).fails(40901);
}

#[test]
fn metadata_and_rules_are_kept_and_give_another_id() {
    let (rest, _) = shared();
    let plain = rest.register("rules", &with(simple("Rules"), json!({ "metadata": null }))).id();
    let more =
        json!({ "metadata": {"properties": {"owner": "a"}}, "ruleSet": {"domainRules": [{}]} });
    let id = rest.register("rules", &with(simple("Rules"), more.clone())).id();
    assert_ne!(id, plain);
    let shown = rest.get(&format!("/schemas/ids/{id}")).ok();
    assert_eq!((&shown["metadata"], &shown["ruleSet"]), (&more["metadata"], &more["ruleSet"]));
}

//! The subcommands of `purlin schema`.

use super::{NOTE, RegistryNode, Shell, record};
use crate::common::Node;
use serde_json::json;

#[test]
fn subjects_are_registered_compared_configured_and_deleted() {
    let site = RegistryNode::start(&[]);
    let shell = site.shell().with("S", "a/b %2F ü?");
    shell.write("1.avsc", record("A", ""));
    shell.write("2.avsc", record("A", NOTE));
    shell.write("3.avsc", record("A", r#",{"name":"due","type":"int"}"#));
    shell.ends(r#"purlin schema check "$S" 1.avsc"#, 0, &["new subject"]);
    let first = shell.json(r#"purlin schema register "$S" 1.avsc"#);
    assert_eq!((&first["version"], &first["created"]), (&json!(1), &json!(true)));
    shell.ends(r#"purlin schema diff "$S""#, 1, &["has only version 1"]);
    shell.ends(r#"purlin schema diff "$S" -f 1.avsc --exit-code"#, 0, &["are the same"]);
    shell.ends(r#"purlin schema diff "$S" -f 2.avsc --exit-code"#, 1, &["+++ 2.avsc", "note"]);
    shell.ends(r#"purlin schema check "$S" 3.avsc"#, 1, &["due", "incompatible"]);
    shell.ends(r#"purlin schema register "$S" 3.avsc"#, 1, &["due", "schema diff"]);
    shell.run(r#"purlin schema register "$S" 2.avsc"#);
    shell.ends(r#"purlin schema diff "$S" 2 1"#, 0, &["-      \"name\": \"note\""]);
    let again = r#"purlin schema show "$S" --version 1 | purlin schema register "$S" -"#;
    assert_eq!(shell.json(again)["id"], first["id"]);
    let by_id = shell.json(&format!("purlin schema show --id {}", first["id"]));
    assert_eq!(by_id["versions"], json!([{ "subject": "a/b %2F ü?", "version": 1 }]));
    shell.ends("purlin schema show 'a/b %2F u?'", 1, &["did you mean 'a/b %2F ü?'"]);
    shell.ends(r#"purlin schema show "$S" -v 9"#, 1, &["no such version"]);

    shell.run("purlin schema compatibility --set forward");
    shell.ends(r#"purlin schema compatibility "$S""#, 0, &["FORWARD", "registry"]);
    shell.ends(r#"purlin schema compatibility "$S" --set none"#, 0, &["NONE", "subject"]);
    shell.run(r#"purlin schema register "$S" 3.avsc"#);
    shell.ends(r#"purlin schema compatibility "$S" --reset"#, 0, &["FORWARD"]);
    shell.ends("purlin schema compatibility full", 0, &["did you mean --set full"]);
    shell.ends(r#"purlin schema mode "$S" --set read-only"#, 0, &["READONLY"]);
    shell.ends(r#"purlin schema delete "$S""#, 1, &["schema mode"]);
    shell.ends(r#"purlin schema mode "$S" --reset"#, 0, &["READWRITE"]);

    // `script` gives it a terminal.
    let declined = r#"echo n | script -qec 'purlin schema delete "$S"' /dev/null"#;
    shell.ends(declined, 1, &["with 3 versions?", "nothing was changed"]);
    shell.run(r#"purlin context add here -b "$PURLIN_BOOTSTRAP""#);
    shell.ends(r#"purlin schema delete "$S" -v latest"#, 0, &["context: here", "version 3"]);
    shell.ends(r#"purlin schema delete "$S" -v 3"#, 1, &["already deleted", "--permanent"]);
    assert_eq!(shell.json("purlin schema list")[0]["version"], 2);
    assert_eq!(shell.json(r#"purlin schema list "$S" --deleted"#)[2]["deleted"], true);
    assert_eq!(shell.json(r#"purlin schema delete "$S""#)["versions"], json!([1, 2]));
    assert_eq!(shell.json("purlin schema list"), json!([]));
    assert_eq!(shell.json("purlin schema list --deleted")[0]["deleted"], true);
    shell.run(r#"purlin schema delete "$S" --permanent"#);
    assert_eq!(shell.json("purlin schema list --deleted"), json!([]));

    references_are_found_by_name(&shell);
    references_stay_in_their_context(&shell);
    files_are_read_as_people_save_them(&shell);
}

fn references_are_found_by_name(shell: &Shell) {
    shell.write("part.avsc", record("shop.Part", ""));
    shell.write("part2.avsc", record("shop.Part", NOTE));
    let whole = |more| record("Whole", &format!(r#",{{"name":"part","type":"shop.Part"}}{more}"#));
    shell.write("whole.avsc", whole(""));
    shell.write("whole2.avsc", whole(NOTE));
    shell.ends("purlin schema register whole whole.avsc", 1, &["--reference shop.Part=SUBJECT"]);
    shell.run("purlin schema register parts part.avsc");
    shell.run("purlin schema register whole whole.avsc -r shop.Part=parts");
    shell.run("purlin schema register parts part2.avsc");
    let references = |line| shell.json(line)["references"].clone();
    let at = |version| json!([{ "name": "shop.Part", "subject": "parts", "version": version }]);
    assert_eq!(references("purlin schema register whole whole2.avsc"), at(1));
    assert_eq!(references("purlin schema register whole whole2.avsc -r shop.Part=parts:2"), at(2));
    shell.write("typo.avsc", whole(r#",{"name":"more","type":{"type":"array"}}"#));
    shell.ends("purlin schema register whole typo.avsc", 1, &["--reference shop.Part=parts"]);
    shell.ends("purlin schema delete parts", 1, &["refer to it"]);

    shell.write("name.json", r#"{"type":"string","maxLength":3}"#);
    shell.write("user.json", r#"{"type":"object","properties":{"name":{"$ref":"name.json"}}}"#);
    // The file beside it is not read.
    shell.ends("purlin schema register users user.json", 1, &["schema register name.json FILE"]);
    shell.run("purlin schema register name.json name.json --type json");
    assert_eq!(shell.json("purlin schema register users user.json")["format"], "JSON");
    shell.run("purlin schema compatibility name.json --set none");
    // Also valid Avro, so the subject decides.
    shell.write("name.json", r#"{"type":"string"}"#);
    assert_eq!(shell.json("purlin schema register name.json name.json")["format"], "JSON");
}

/// The default context has a subject `parts` too, with two versions and other fields.
fn references_stay_in_their_context(shell: &Shell) {
    shell.write("own.avsc", record("shop.Part", r#",{"name":"own","type":"int"}"#));
    shell.run("purlin schema register :.team:parts own.avsc");
    let whole = shell.json("purlin schema register :.team:whole whole.avsc -r shop.Part=parts");
    assert_eq!(whole["references"][0]["version"], 1);
    shell.run("purlin schema register :.team:shop.Part own.avsc");
    shell.run("purlin schema register :.team:by-name whole.avsc");
    shell.write("line.json", r#"{"id":1,"part":{"id":2,"own":3}}"#);
    for subject in [":.team:whole", ":.team:by-name"] {
        shell.run(&format!("purlin produce team --create --schema {subject} < line.json"));
    }
}

fn files_are_read_as_people_save_them(shell: &Shell) {
    let text = "syntax = \"proto3\";\nmessage M {\n  // Größe\n  int64 size = 1;\n}\n";
    let windows = format!("\u{feff}{}", text.replace('\n', "\r\n"));
    shell.write("m.proto", text);
    shell.write("M.PROTO", &windows);
    shell.write("m.txt", windows.encode_utf16().flat_map(u16::to_le_bytes).collect::<Vec<_>>());
    let id = |file: &str| shell.json(&format!("purlin schema register m {file}"))["id"].clone();
    let plain = id("m.proto");
    assert_eq!([id("M.PROTO"), id("m.txt")], [plain.clone(), plain]);
    shell.write("bad.proto", text.replace("= 1", "= one"));
    shell.ends("purlin schema register m bad.proto", 1, &["bad.proto", "line 4"]);
    shell.write("bad.avsc", "{\n\"type\": \"long\"\n\"doc\": \"\"\n}");
    shell.ends("purlin schema check new bad.avsc", 1, &["bad.avsc", "line 3"]);
    shell.run("purlin schema show m -o json > saved.json");
    shell.ends("purlin schema register new saved.json", 1, &["jq -r .schema"]);
    shell.write("quoted.avsc", json!(record("A", "")).to_string());
    shell.ends("purlin schema register new quoted.avsc", 1, &["jq -r .;"]);
}

#[test]
#[ignore = "tests/tier long"]
fn a_cluster_without_a_registry_says_how_to_get_one() {
    let node = Node::init(&[]);
    let shell = Shell::new(node.bootstrap());
    shell.run("purlin topic create t");
    for line in ["schema list", "consume t -e --decode", "produce t --schema s"] {
        shell.ends(&format!("purlin {line}"), 1, &["no schema registry", "--schema-registry"]);
    }
    shell.ends("purlin consume t --schema-registry localhost:1", 2, &["needs --decode"]);
    let admin = format!("purlin schema list --schema-registry {}", node.ready().admin);
    shell.ends(&admin, 2, &["check the URL"]);
}

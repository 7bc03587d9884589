//! Nested Protobuf messages beside a map, which clients number in two ways.

use super::RegistryNode;
use crate::common::rest::{Rest, framed};
use serde_json::{Value, json};

const ENTRY: &str = "repeated .shop.Event.TagsEntry tags = 1; message TagsEntry { option map_entry = true; string key = 1; string value = 2; }";
const MAP: &str = "map<string, string> tags = 1;";
const PAID: &str = "{\"paid_cents\":\"5\"}\n";
const REFUNDED: &str = "{\"refunded_cents\":\"5\"}\n";

fn event(tags: &str, refunded_number: u8) -> Value {
    let nested = format!(
        "message Paid {{ int64 paid_cents = 1; }} message Refunded {{ int64 refunded_cents = {refunded_number}; }}"
    );
    json!({ "schemaType": "PROTOBUF", "schema": format!("syntax = 'proto3'; package shop; message Event {{ {tags} {nested} }}") })
}

/// Java counts the declarations in the text.
fn java_index(served: &Value, name: &str) -> u8 {
    served["schema"]
        .as_str()
        .unwrap()
        .split("message ")
        .skip(2)
        .position(|rest| rest.starts_with(name))
        .unwrap() as u8
}

fn decode(site: &RegistryNode, served: &Value, index: u8, field: u8) -> String {
    let shell = site.shell();
    shell.write(
        "in",
        framed(served["id"].as_i64().unwrap() as i32, &[4, 0, 2 * index, field << 3, 5]),
    );
    shell.run("purlin produce t in; purlin consume t --offset -1 -e --decode")
}

#[test]
#[ignore = "tests/tier long"]
fn java_and_purlin_mean_the_same_nested_message() {
    let site = RegistryNode::start(&[]);
    let rest = Rest(site.address.clone());
    site.shell().run("purlin topic create t -p 1");
    // What version 0.1.1 stored for Java's text, and the paths that it wrote.
    let former = rest.register("s", &event(MAP, 1)).ok();
    assert_eq!([1, 2].map(|index| decode(&site, &former, index, 1)), [PAID, REFUNDED]);
    assert_eq!(rest.call("POST /subjects/s", &event(ENTRY, 1)).ok()["id"], former["id"]);

    let descriptor = json!({ "schemaType": "PROTOBUF", "schema": rest.get("/subjects/s/versions/1?format=serialized").ok()["schema"] });
    for (query, sent, own) in [
        ("", event(ENTRY, 1), [1, 2]),
        ("", descriptor, [1, 2]),
        ("?normalize=true", event(ENTRY, 1), [0, 1]),
    ] {
        let served = rest
            .call(
                &format!("POST /subjects/s{}/versions{query}", ["", "n"][usize::from(own[0] == 0)]),
                &sent,
            )
            .ok();
        assert_eq!(["Paid", "Refunded"].map(|name| java_index(&served, name)), own, "{served}");
        assert_eq!(own.map(|index| decode(&site, &served, index, 1)), [PAID, REFUNDED]);
    }

    let distinct = rest.register("d", &event(MAP, 2)).ok();
    assert_eq!(decode(&site, &distinct, java_index(&distinct, "Refunded"), 2), REFUNDED);
    site.shell().ends(
        "purlin schema show d | purlin schema check d -",
        0,
        &["declare them before the map"],
    );
}

//! What release 0.1.3 stored stays readable, although it would now be refused on arrival.

use crate::common::rest::Rest;
use crate::common::script::RegistryNode;
use crate::common::wire::{Client, eventually, now, patched, produce_request};
use bytes::Bytes;
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::records::{BatchBuilder, Compression};
use serde_json::json;

/// The tagged field of a restore's Produce requests, which store a batch as it is.
const RESTORE_TAG: u32 = 10_001;

fn without_end_mark(batch: &Bytes) -> Bytes {
    let truncated = batch.slice(..batch.len() - 4);
    patched(&truncated, 8, &(truncated.len() as i32 - 12).to_be_bytes())
}

#[test]
#[ignore = "tests/tier long"]
fn a_stored_lz4_batch_without_its_end_mark_is_read_compacted_and_restored() {
    let site = RegistryNode::start(&["--set=log.cleaner.backoff.ms=100"]);
    let shell = site.shell();
    let mut client = Client::connect(site.node.bootstrap().parse().expect("an address"));
    let (mut builder, start) = (BatchBuilder::new(Compression::Lz4), now().0 - 10_000);
    for (step, (key, value)) in (0..).zip([("a", "1"), ("b", "2"), ("a", "3")]) {
        let time = purlin_base::types::TimestampMs(start + step);
        builder.append(time, Some(key.as_bytes()), Some(value.as_bytes()), &[]);
    }
    let whole = builder.build();

    for codec in ["producer", "zstd"] {
        let topic = client.create_named(codec, 1, &[("compression.type", codec)]);
        let refusal = client.produce(&topic, without_end_mark(&whole));
        assert_eq!(refusal.error_code, ErrorCode::InvalidRecord, "{codec}");
        assert_eq!(client.produce(&topic, whole.clone()).error_code, ErrorCode::None);
    }

    let topic = client.create_named("old", 1, &[("purlin.restore", "0.1.3")]);
    let mut request = produce_request(&topic, Some(without_end_mark(&whole)), -1);
    request.unknown_tagged_fields.push(RESTORE_TAG, Bytes::from_static(b"0.1.3"));
    let response = client.call(&request, 13);
    assert_eq!(response.responses[0].partition_responses[0].error_code, ErrorCode::None);
    shell.run("purlin topic alter old -d purlin.restore --yes");

    assert_eq!(shell.run("purlin consume old -e"), "1\n2\n3\n");
    assert_eq!(shell.run(&format!("purlin consume old -e --offset @{}", start + 1)), "2\n3\n");
    assert_eq!(shell.run("purlin consume old --share g --from-beginning -e"), "1\n2\n3\n");
    shell.run("purlin cluster backup saved && purlin cluster restore saved -t old --as copy");
    assert_eq!(shell.run("purlin consume copy -e"), "1\n2\n3\n");
    shell
        .run("purlin topic alter old -c cleanup.policy=compact -c max.compaction.lag.ms=100 --yes");
    eventually(|| (shell.run("purlin consume old -e") == "2\n3\n").then_some(()));
}

#[test]
#[ignore = "tests/tier long"]
fn a_stored_json_schema_with_a_mistake_that_had_no_effect_still_validates_and_is_restored() {
    let (source, target) = (RegistryNode::start(&[]), RegistryNode::start(&[]));
    let schema = json!({
        "$schema": "https://json-schema.org/draft/2020-12/schema",
        "if": { "pattern": "(" },
        "properties": { "tags": { "$ref": "#/parts/tags" } },
        "parts": { "tags": { "type": "array", "uniqueItems": "yes" } },
    });
    let shell = source.shell();
    shell.write("old.json", schema.to_string());
    shell.ends("purlin schema register new old.json", 1, &[]);

    // An import stores a text as an earlier release did.
    let rest = Rest(source.address.clone());
    let entry =
        json!({ "schemaType": "JSON", "schema": schema.to_string(), "id": 7, "version": 1 });
    rest.call("PUT /mode/t-value", &json!({ "mode": "IMPORT" })).ok();
    rest.call("POST /subjects/t-value/versions?keepInvalid=true", &entry).ok();
    rest.call("PUT /mode/t-value", &json!({ "mode": "READWRITE" })).ok();
    shell.run("purlin topic create t -c confluent.value.schema.validation=true");
    let saved = shell.folder.path().join("saved").display().to_string();
    shell.run(r#"echo '{"tags":[1,1]}' | purlin produce t --schema t-value"#);
    shell.run(&format!("purlin cluster backup {saved}"));

    let shell = target.shell();
    shell.run(&format!("purlin cluster restore {saved}"));
    shell.run(r#"echo '{"tags":[]}' | purlin produce t --schema t-value"#);
    shell.ends(r#"echo '{"tags":1}' | purlin produce t --schema t-value"#, 1, &["array"]);
    assert_eq!(shell.run("purlin consume t -e --decode"), "{\"tags\":[1,1]}\n{\"tags\":[]}\n");
}

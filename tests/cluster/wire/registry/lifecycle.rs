//! Deletion, modes, compaction, and copies of a whole registry.

use super::rest::{record, simple};
use super::{SETTINGS, referring, rest_of, shared, through_kafka, with};
use crate::harness::{TestNode, Topic, batch, eventually};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::incremental_alter_configs::{
    AlterConfigsResource, AlterableConfig, IncrementalAlterConfigsRequest,
};
use purlin_base::types::TopicId;
use serde_json::{Value, json};

#[test]
fn scenario_10_a_soft_deleted_schema_resolves_and_returns_as_a_new_version() {
    let (rest, _) = shared();
    let id = rest.register("s10", &simple("S10")).id();
    assert_eq!(rest.delete("/subjects/s10").ok(), json!([1]));
    rest.get("/subjects/s10/versions").fails(40401);
    rest.call("POST /subjects/s10", &simple("S10")).fails(40401);
    assert_eq!(rest.get("/subjects?subjectPrefix=s10").ok(), json!([]));
    assert_eq!(rest.get("/subjects?subjectPrefix=s10&deleted=true").ok(), json!(["s10"]));
    assert_eq!(rest.call("POST /subjects/s10?deleted=True", &simple("S10")).ok()["deleted"], true);
    rest.get(&format!("/schemas/ids/{id}")).ok();
    assert_eq!(rest.register("s10", &simple("S10")).id(), id);
    assert_eq!(rest.get("/subjects/s10/versions").ok(), json!([2]));
    assert_eq!(rest.get("/subjects/s10/versions?deleted=true").ok(), json!([1, 2]));
}

#[test]
fn scenario_11_a_hard_deletion_needs_a_soft_one_and_no_referrer() {
    let (rest, _) = shared();
    rest.register("s11-base", &simple("Base11")).ok();
    rest.set_level("s11-base", "FULL");
    rest.delete("/subjects/s11-base?permanent=true").fails(40405);
    rest.delete("/subjects/s11-base/versions/1?permanent=true").fails(40407);
    let user = record("User11", json!([{ "name": "a", "type": "Base11" }]));
    let id = rest.register("s11-user", &referring(user, "Base11", "s11-base", 1)).id();
    assert_eq!(rest.get("/subjects/s11-base/versions/1/referencedby").ok(), json!([id]));
    rest.delete("/subjects/s11-base").fails(42206);
    rest.delete("/subjects/s11-base/versions/latest").fails(42206);

    assert_eq!(rest.delete("/subjects/s11-user/versions/latest").ok(), 1);
    rest.delete("/subjects/s11-user/versions/1").fails(40406);
    rest.delete("/subjects/s11-base").ok();
    rest.delete("/subjects/s11-base").fails(40404);
    rest.delete("/subjects/s11-base?permanent=true").fails(42206);
    rest.delete("/subjects/s11-user/versions/1?permanent=true").ok();
    assert_eq!(rest.delete("/subjects/s11-base?permanent=true").ok(), json!([1]));
    rest.delete("/subjects/s11-base").fails(40401);
    rest.get("/config/s11-base").fails(40408);
    rest.get(&format!("/schemas/ids/{id}")).fails(40403);
}

#[test]
fn scenario_12_a_hard_deleted_id_is_not_reused_after_compaction_and_a_restart() {
    let mut node = TestNode::start(&SETTINGS);
    let rest = rest_of(node.address());
    let kept = rest.register("kept", &simple("Kept")).id();
    let gone = rest.register("gone", &simple("Vanishing")).id();
    rest.purge("/subjects/gone");

    let topic = Topic { name: "__purlin_schemas".into(), id: TopicId([0; 16]) };
    let mut client = node.client();
    assert_eq!(client.produce(&topic, batch(&["x"])).error_code, ErrorCode::InvalidTopicException);
    let configs =
        [("segment.ms", "1"), ("delete.retention.ms", "0"), ("min.cleanable.dirty.ratio", "0")];
    let configs = configs.map(|(name, value)| AlterableConfig {
        name: name.into(),
        value: Some(value.into()),
        ..Default::default()
    });
    let resources = vec![AlterConfigsResource {
        resource_type: 2,
        resource_name: topic.name.clone(),
        configs: configs.into(),
        ..Default::default()
    }];
    let altered =
        client.call(&IncrementalAlterConfigsRequest { resources, ..Default::default() }, 1);
    assert_eq!(altered.responses[0].error_code, ErrorCode::None, "{altered:?}");
    let holds = |text: &str| {
        let files = std::fs::read_dir(node.partition_dir(&topic)).unwrap();
        let mut contents = files.filter_map(|file| std::fs::read(file.ok()?.path()).ok());
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
    };
    eventually(|| {
        // A write rolls the segment.
        rest.set_level("kept", "NONE");
        std::thread::sleep(std::time::Duration::from_millis(100));
        (holds("Kept") && !holds("Vanishing")).then_some(())
    });

    node.restart_with(&SETTINGS);
    let rest = rest_of(node.address());
    assert_eq!(rest.get("/subjects?deleted=true").ok(), json!(["kept"]));
    rest.get(&format!("/schemas/ids/{kept}")).ok();
    rest.get(&format!("/schemas/ids/{gone}")).fails(40403);
    assert_eq!(rest.register("next", &simple("Next")).id(), gone + 1);
    assert_eq!(rest.register("gone", &simple("Vanishing")).id(), gone + 2);
}

#[test]
fn scenario_13_an_import_keeps_its_ids_and_new_ones_are_higher() {
    let node = TestNode::start(&SETTINGS);
    let rest = rest_of(node.address());
    let mode = |path: &str, mode: &str| rest.call(&format!("PUT {path}"), &json!({ "mode": mode }));
    let import = |subject: &str, name: &str, id: i32, version: i32| {
        rest.register(subject, &with(simple(name), json!({ "id": id, "version": version })))
    };
    assert_eq!(rest.get("/mode").ok(), json!({ "mode": "READWRITE" }));
    assert_eq!(rest.get("/config").ok(), json!({ "compatibilityLevel": "BACKWARD" }));
    import("a", "A", 700, 3).fails(42205);
    assert_eq!(mode("/mode", "IMPORT").ok(), json!({ "mode": "IMPORT" }));
    rest.register("a", &simple("A")).fails(42205);
    assert_eq!(import("a", "A", 700, 3).id(), 700);
    assert_eq!(import("a", "A", 700, 3).id(), 700);
    assert_eq!(import("a", "Incompatible", 20, 9).id(), 20);
    assert!(import("b", "Another", 700, 1).fails(42205).contains("700"));
    import("a", "Another", 21, 3).fails(42205);
    assert_eq!(rest.get("/subjects/a/versions").ok(), json!([3, 9]));

    mode("/mode", "READWRITE").ok();
    assert_eq!(rest.register("b", &simple("B")).id(), 701);
    mode("/mode", "IMPORT").fails(42205);
    mode("/mode/a", "IMPORT").fails(42205);
    mode("/mode/empty", "IMPORT").ok();
    mode("/mode/a?force=true", "IMPORT").ok();
    assert_eq!(rest.delete("/mode/a").ok(), json!({ "mode": "IMPORT" }));

    mode("/mode", "READONLY").ok();
    rest.register("c", &simple("C")).fails(42205);
    rest.delete("/subjects/b").fails(42205);
    rest.call("PUT /config", &json!({ "compatibility": "NONE" })).fails(42205);
    assert_eq!(rest.register("b", &simple("B")).id(), 701, "serializers keep working");
    mode("/mode/c", "READWRITE").ok();
    rest.register("c", &simple("C")).ok();
}

#[test]
fn an_export_loads_into_a_cluster_without_the_port_and_a_conflict_is_refused() {
    let (source, target) = (TestNode::start(&SETTINGS), TestNode::start(&[]));
    let call =
        |node: &TestNode, line: &str, body: &Value| through_kafka(node.address(), line, body);
    let export = |node: &TestNode| call(node, "GET /purlin/v1/export?after=0", &Value::Null).ok();
    call(&target, "GET /subjects", &Value::Null).fails(50101);
    assert_eq!(export(&target), json!({ "entries": [], "next": null }));

    let rest = rest_of(source.address());
    rest.register("a", &simple("A")).ok();
    rest.set_level("a", "FULL");
    rest.register("soft", &simple("Soft")).ok();
    rest.delete("/subjects/soft").ok();
    let highest = rest.register("hard", &simple("Hard")).id();
    rest.purge("/subjects/hard");
    let page = export(&source);
    call(&target, "POST /purlin/v1/import?dryRun=true", &page).ok();
    call(&target, "GET /subjects", &Value::Null).fails(50101);
    assert_eq!(call(&target, "POST /purlin/v1/import", &page).ok()["present"], 0);
    assert_eq!(call(&target, "POST /purlin/v1/import", &page).ok()["imported"], 0);
    assert_eq!(export(&target), page);

    assert_eq!(call(&target, "POST /subjects/t/versions", &simple("Target")).id(), highest + 1);
    assert_eq!(rest.register("s", &simple("Source")).id(), highest + 1);
    for line in ["POST /purlin/v1/import?dryRun=true", "POST /purlin/v1/import"] {
        call(&target, line, &export(&source)).fails(42205);
    }
    assert_eq!(call(&target, "GET /subjects", &Value::Null).ok(), json!(["a", "t"]));
}

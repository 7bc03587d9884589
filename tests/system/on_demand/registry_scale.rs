//! A schema registry near its limit of 512 MiB. `tests/tier scale` runs it.

use crate::common::rest::Rest;
use crate::common::script::RegistryNode;
use serde_json::json;

#[test]
fn health_reports_a_registry_that_is_nearly_full() {
    let site = RegistryNode::start(&[]);
    let (rest, doc) = (Rest(site.address.clone()), "x".repeat(1_000_000));
    let register = |number: u32| {
        let schema = format!(r#"{{"type":"record","name":"r{number}","doc":"{doc}","fields":[]}}"#);
        rest.register(&format!("s{number}"), &json!({ "schema": schema })).id();
    };
    // 90% is 483.2 MB.
    (0..482).for_each(register);
    site.node.wait_for_no_code("schema_registry_full");
    (482..484).for_each(register);
    site.node.wait_for_code("schema_registry_full");
    ["/subjects/s0", "/subjects/s1"].into_iter().for_each(|subject| rest.purge(subject));
    site.node.wait_for_no_code("schema_registry_full");
}

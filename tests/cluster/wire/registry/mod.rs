//! The schema registry on one node. Failovers and security are in the `cluster` suite.

mod api;
mod lifecycle;
mod validation;

use crate::common::rest;
use crate::harness::{Client, TestNode};
use purlin_base::protocol::ErrorCode;
use purlin_base::protocol::messages::create_acls::{AclCreation, CreateAclsRequest};
use purlin_base::protocol::messages::describe_acls::DescribeAclsRequest;
use rest::{Rest, RestResponse};
use serde_json::{Value, json};
use std::net::SocketAddr;
use std::sync::OnceLock;

const SETTINGS: [(&str, &str); 2] =
    [("purlin.schema.registry.listener", "127.0.0.1:0"), ("log.cleaner.backoff.ms", "50")];

fn through_kafka(node: SocketAddr, line: &str, body: &Value) -> RestResponse {
    rest::response_in(&Client::connect(node).call(&rest::tunnelled(line, body), 1))
}

fn rest_of(node: SocketAddr) -> Rest {
    Rest::at(through_kafka(node, "GET /purlin/v1/url", &Value::Null))
}

/// The node of the tests that keep to their own subjects.
fn shared() -> (Rest, Client) {
    static NODE: OnceLock<SocketAddr> = OnceLock::new();
    let address = *NODE.get_or_init(|| {
        let node = TestNode::start(&SETTINGS);
        let address = node.address();
        // It lives as long as the process.
        std::mem::forget(node);
        address
    });
    (rest_of(address), Client::connect(address))
}

fn typed(format: &str, text: &str) -> Value {
    json!({ "schemaType": format, "schema": text })
}

/// `body` with further fields.
fn with(mut body: Value, more: Value) -> Value {
    body.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    body
}

fn referring(body: Value, name: &str, subject: &str, version: i32) -> Value {
    with(body, json!({ "references": [{ "name": name, "subject": subject, "version": version }] }))
}

#[test]
fn kafkas_tools_do_not_see_acls_on_subjects() {
    let settings = [("authorizer.class.name", "standard"), ("super.users", "User:ANONYMOUS")];
    let node = TestNode::start(&settings);
    let mut client = node.client();
    let creations = vec![AclCreation {
        resource_type: 100,
        resource_name: "orders-value".into(),
        resource_pattern_type: 3,
        principal: "User:app".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 3,
        ..Default::default()
    }];
    let created = client.call(&CreateAclsRequest { creations, ..Default::default() }, 3);
    assert_eq!(created.results[0].error_code, ErrorCode::None);
    let mut any = DescribeAclsRequest {
        resource_type_filter: 1,
        resource_name_filter: None,
        pattern_type_filter: 1,
        principal_filter: None,
        host_filter: None,
        operation: 1,
        permission_type: 1,
        ..Default::default()
    };
    assert_eq!(client.call(&any, 3).resources.len(), 0);
    any.unknown_tagged_fields.push(10_401, bytes::Bytes::new());
    assert_eq!(client.call(&any, 3).resources.len(), 1);
}

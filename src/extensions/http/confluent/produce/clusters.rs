//! Serves `GET /v3/clusters` of Confluent's REST API. Clients learn the cluster id there, which is
//! part of the URL to which they produce.

use crate::{Call, Error, Response, json};
use serde_json::{Value, json as value};
use std::future::{Ready, ready};

pub(crate) fn list(call: Call) -> Ready<Result<Response, Error>> {
    let metadata = value!({ "self": list_url(&call), "next": null });
    let list =
        value!({ "kind": "KafkaClusterList", "metadata": metadata, "data": [cluster(&call)] });
    ready(Ok(json(list.to_string())))
}

pub(crate) fn get(call: Call) -> Ready<Result<Response, Error>> {
    ready(check_id(&call).map(|()| json(cluster(&call).to_string())))
}

/// Fails if the path names another cluster.
pub(super) fn check_id(call: &Call) -> Result<(), Error> {
    match call.name(0) == call.host().cluster_id() {
        true => Ok(()),
        false => Err(Error::not_found("no such cluster; GET /v3/clusters gives the id")),
    }
}

/// The URL of the list of clusters, with the prefix `/kafka` if the request used it.
fn list_url(call: &Call) -> String {
    let prefix = if call.uri().path().starts_with("/kafka/") { "/kafka" } else { "" };
    format!("{}{prefix}/v3/clusters", call.base_url())
}

fn cluster(call: &Call) -> Value {
    let id = call.host().cluster_id();
    let url = format!("{}/{id}", list_url(call));
    let metadata = value!({ "self": url, "resource_name": format!("crn:///kafka={id}") });
    let mut cluster = value!({ "kind": "KafkaCluster", "metadata": metadata, "cluster_id": id });
    // These links lead to routes that are not served. They are included because generated clients
    // require the fields.
    for (name, path) in [
        ("acls", "acls"),
        ("brokers", "brokers"),
        ("broker_configs", "broker-configs"),
        ("consumer_groups", "consumer-groups"),
        ("topics", "topics"),
        ("partition_reassignments", "topics/-/partitions/-/reassignment"),
    ] {
        cluster[name] = value!({ "related": format!("{url}/{path}") });
    }
    cluster
}

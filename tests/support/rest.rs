//! A plain HTTP client for the registry, and the same requests through the Kafka port.

use purlin_base::protocol::messages::describe_cluster::{
    DescribeClusterRequest, DescribeClusterResponse,
};
use serde_json::{Value, json};
use std::io::{self, Read, Write};
use std::net::TcpStream;
use std::time::Duration;

const REGISTRY_TAG: u32 = 10_400;
pub const JSON: &str = "content-type: application/vnd.schemaregistry.v1+json\r\n";

/// A status and a body. A body that is not JSON becomes a string.
#[derive(Debug, Clone)]
pub struct RestResponse(pub u16, pub Value);

impl RestResponse {
    fn new(status: u16, body: &str) -> Self {
        Self(status, serde_json::from_str(body).unwrap_or_else(|_| body.into()))
    }

    #[track_caller]
    pub fn ok(self) -> Value {
        assert_eq!(self.0, 200, "{}", self.1);
        self.1
    }

    #[track_caller]
    pub fn id(self) -> i32 {
        i32::try_from(self.ok()["id"].as_i64().expect("an id")).unwrap()
    }

    /// Checks the code and the status that it implies, and returns the message.
    #[track_caller]
    pub fn fails(self, code: u32) -> String {
        assert_eq!(self.1["error_code"], code, "{self:?}");
        assert!(code.to_string().starts_with(&self.0.to_string()), "{self:?}");
        self.1["message"].as_str().expect("a message").to_owned()
    }
}

/// One request on a connection. `line` is the method and the path.
pub fn exchange(
    stream: &mut (impl Read + Write),
    line: &str,
    headers: &str,
    body: &str,
) -> io::Result<RestResponse> {
    let length = body.len();
    let head =
        format!("{line} HTTP/1.1\r\nhost: x\r\nconnection: close\r\ncontent-length: {length}");
    stream.write_all(format!("{head}\r\n{headers}\r\n{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    let status = response.get(9..12).and_then(|status| status.parse().ok());
    let parts = status.zip(response.split_once("\r\n\r\n"));
    let (status, (_, body)) = parts.ok_or_else(|| io::Error::other("no response"))?;
    Ok(RestResponse::new(status, body))
}

fn text(body: &Value) -> String {
    if body.is_null() { String::new() } else { body.to_string() }
}

/// A node's registry port, as `HOST:PORT`.
#[derive(Debug, Clone)]
pub struct Rest(pub String);

impl Rest {
    /// From the answer to `GET /purlin/v1/url`.
    pub fn at(response: RestResponse) -> Self {
        let url = response.ok()["url"].as_str().expect("a URL").to_owned();
        Self(url.split_once("://").expect("a scheme").1.to_owned())
    }

    pub fn connect(&self) -> io::Result<TcpStream> {
        let stream = TcpStream::connect(&self.0)?;
        stream.set_read_timeout(Some(Duration::from_secs(60)))?;
        Ok(stream)
    }

    pub fn try_call(&self, line: &str, body: &Value) -> io::Result<RestResponse> {
        exchange(&mut self.connect()?, line, JSON, &text(body))
    }

    /// Repeats a request that timed out, as clients do, since the machine may be starved.
    pub fn call(&self, line: &str, body: &Value) -> RestResponse {
        let mut responses = (0..5).map(|_| self.try_call(line, body).expect("a response"));
        responses.find(|response| response.1["error_code"] != 50002).expect("five timeouts")
    }

    pub fn get(&self, path: &str) -> RestResponse {
        self.call(&format!("GET {path}"), &Value::Null)
    }

    pub fn delete(&self, path: &str) -> RestResponse {
        self.call(&format!("DELETE {path}"), &Value::Null)
    }

    pub fn register(&self, subject: &str, schema: &Value) -> RestResponse {
        self.call(&format!("POST /subjects/{subject}/versions"), schema)
    }

    pub fn set_level(&self, subject: &str, level: &str) {
        self.call(&format!("PUT /config/{subject}"), &json!({ "compatibility": level })).ok();
    }

    /// Deletes softly, and then for good.
    pub fn purge(&self, path: &str) {
        self.delete(path).ok();
        self.delete(&format!("{path}?permanent=true")).ok();
    }
}

/// A registry request for the Kafka port.
pub fn tunnelled(line: &str, body: &Value) -> DescribeClusterRequest {
    let (method, path) = line.split_once(' ').expect("a method and a path");
    let json = json!({ "method": method, "path": path, "body": text(body) }).to_string();
    let mut request = DescribeClusterRequest { endpoint_type: 1, ..Default::default() };
    request.unknown_tagged_fields.push(REGISTRY_TAG, json.into());
    request
}

pub fn response_in(response: &DescribeClusterResponse) -> RestResponse {
    let [(REGISTRY_TAG, json)] = response.unknown_tagged_fields.as_slice() else {
        panic!("no answer of the registry: {response:?}")
    };
    let reply: Value = serde_json::from_slice(json).unwrap();
    let status = u16::try_from(reply["status"].as_u64().unwrap()).unwrap();
    RestResponse::new(status, reply["body"].as_str().unwrap())
}

/// The body for an Avro record with these fields.
pub fn record(name: &str, fields: Value) -> Value {
    json!({ "schema": json!({ "type": "record", "name": name, "fields": fields }).to_string() })
}

/// The body for an Avro record of one long.
pub fn simple(name: &str) -> Value {
    record(name, json!([{ "name": "n", "type": "long" }]))
}

/// A payload behind the prefix of an id.
pub fn framed(id: i32, payload: &[u8]) -> Vec<u8> {
    [&[0][..], &id.to_be_bytes(), payload].concat()
}

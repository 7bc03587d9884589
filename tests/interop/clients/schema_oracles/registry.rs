//! A node's registry, through its REST API.

use crate::common::Node;
use crate::common::ports::Ports;
use serde_json::{Value, json};

pub struct Registry {
    address: String,
    agent: ureq::Agent,
    _node: Node,
    _ports: Ports,
}

impl Registry {
    pub fn start() -> Self {
        let ports = Ports::reserve();
        let [address, ..] = ports.addresses("127.0.0.1");
        let node = Node::init(&["--schema-registry", &address]);
        let config = ureq::Agent::config_builder()
            .proxy(None)
            .http_status_as_error(false)
            .timeout_global(Some(std::time::Duration::from_secs(60)));
        Self { address, agent: config.build().into(), _node: node, _ports: ports }
    }

    /// The error is the message for an invalid schema. Any other failure panics.
    fn call(&self, path: &str, body: Option<Value>) -> Result<Value, String> {
        let url = format!("http://{}{path}", self.address);
        let response = match body {
            Some(body) => {
                self.agent.post(url).content_type("application/json").send(body.to_string())
            }
            None => self.agent.get(url).call(),
        };
        let json: Value =
            serde_json::from_reader(response.unwrap().body_mut().as_reader()).unwrap();
        match json["error_code"].as_u64() {
            None => Ok(json),
            Some(42201) => Err(json["message"].to_string()),
            Some(_) => panic!("{path}: {json}"),
        }
    }

    /// Registers a subject's only schema, and returns the stored text.
    pub fn register(&self, subject: &str, format: &str, text: &str) -> Result<String, String> {
        let body = json!({ "schemaType": format, "schema": text });
        self.call(&format!("/subjects/{subject}/versions"), Some(body))?;
        Ok(self.schema(subject, ""))
    }

    /// The descriptor of a subject's Protobuf schema, in base64.
    pub fn serialized(&self, subject: &str) -> String {
        self.schema(subject, "?format=serialized")
    }

    fn schema(&self, subject: &str, query: &str) -> String {
        let version = self.call(&format!("/subjects/{subject}/versions/1{query}"), None).unwrap();
        version["schema"].as_str().unwrap().to_owned()
    }

    /// Whether an Avro schema reads the data of a subject's schema.
    pub fn reads(&self, text: &str, subject: &str) -> bool {
        let path = format!("/compatibility/subjects/{subject}/versions/1");
        let result = self.call(&path, Some(json!({ "schema": text })));
        result.is_ok_and(|result| result["is_compatible"].as_bool().unwrap())
    }
}

//! A node with a registry, and shell scripts against it.

use crate::commands::finish;
use crate::ports::Ports;
use crate::shell::Output;
use crate::{Node, binary, command_of, scratch};
use serde_json::Value;
use std::io::{Read as _, Write as _};
use std::path::Path;
use std::process::{Command, Stdio};

pub const SMALL: [&str; 2] = ["--set", "offsets.topic.num.partitions=1"];

pub const ACTIONS: [&str; 2] = ["--set", "purlin.console.actions.enable=true"];

/// A node that runs the registry.
pub struct RegistryNode {
    pub node: Node,
    /// `HOST:PORT` of its REST API.
    pub address: String,
    _ports: Ports,
}

impl RegistryNode {
    pub fn start(extra: &[&str]) -> Self {
        let ports = Ports::reserve();
        let [address, ..] = ports.addresses("127.0.0.1");
        let node = Node::init(&[&["--schema-registry", &address], &SMALL[..], extra].concat());
        Self { node, address, _ports: ports }
    }

    pub fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    /// The status of a request to the console's API, and each line of its body.
    pub fn post(&self, path: &str, body: &Value) -> (u16, Vec<Value>) {
        let (body, mut response) = (body.to_string(), String::new());
        let mut stream = crate::rest::Rest(self.node.ready().admin.clone()).connect().unwrap();
        let head = format!(
            "POST /api/v1/{path} HTTP/1.0\r\nHost: localhost\r\nContent-Type: application/json"
        );
        stream
            .write_all(format!("{head}\r\nContent-Length: {}\r\n\r\n{body}", body.len()).as_bytes())
            .unwrap();
        stream.read_to_string(&mut response).unwrap();
        let lines = response.split_once("\r\n\r\n").unwrap().1.lines();
        (
            response[9..12].parse().unwrap(),
            lines.map(|line| serde_json::from_str(line).unwrap()).collect(),
        )
    }

    /// The matches of a search in the console, and its final progress.
    #[track_caller]
    pub fn search(&self, topic: &str, query: &Value) -> (Vec<Value>, Value) {
        let (status, lines) = self.post(&format!("topics/{topic}/search"), query);
        assert_eq!(status, 200, "{query}: {lines:?}");
        (
            lines.iter().filter_map(|line| line.get("record").cloned()).collect(),
            lines.last().unwrap()["progress"].clone(),
        )
    }

    pub fn shell(&self) -> Shell {
        Shell::new(self.node.bootstrap())
    }
}

/// Runs command lines as a user types them, in a scratch directory.
pub struct Shell {
    pub folder: tempfile::TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Shell {
    pub fn new(bootstrap: &str) -> Self {
        let variables = vec![("PURLIN_BOOTSTRAP", bootstrap.to_owned())];
        Self { folder: scratch("schemas-"), variables }
    }

    pub fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    pub fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.folder.path().join(name), content).unwrap();
    }

    /// Writes `NAME.toml`, and returns the command that runs it into the topic `NAME`. `rest` continues `[source]`.
    pub fn pipeline(&self, name: &str, rest: &str) -> String {
        let sink = format!("[sink]\ntype = 'topic'\ntopic = '{name}'\npartitions = 1");
        self.write(&format!("{name}.toml"), format!("name = '{name}'\n{sink}\n[source]\n{rest}\n"));
        format!("purlin connect run {name}.toml --exit-at-end >&2")
    }

    pub fn command(&self, script: &str) -> Command {
        let mut command = command_of(Path::new("bash"), &[]);
        let programs = binary().parent().unwrap().display().to_string();
        command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
        command.env("XDG_CONFIG_HOME", self.folder.path()).envs(self.variables.iter().cloned());
        command.args(["-ec", script]).current_dir(self.folder.path()).stdin(Stdio::null());
        command
    }

    pub fn output(&self, script: &str) -> Output {
        finish(&mut self.command(script))
    }

    /// The output of a script that must succeed.
    #[track_caller]
    pub fn run(&self, script: &str) -> String {
        let output = self.output(&format!("set -o pipefail; {script}"));
        assert!(output.success, "{script}\n{}", output.all());
        output.text()
    }

    #[track_caller]
    pub fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }

    /// Runs a script that must end with `code`, and mention each of `texts`.
    #[track_caller]
    pub fn ends(&self, script: &str, code: i32, texts: &[&str]) {
        let output = self.output(script);
        let said = output.all();
        let has_all = texts.iter().all(|text| said.contains(text));
        assert!(output.code == code && has_all, "{script}\nexit {}: {said}", output.code);
    }
}

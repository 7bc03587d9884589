//! `purlin schema`, and schemas and queues in `produce` and `consume`.

mod commands;
mod import;
mod outside;
mod page;
mod queue;
mod records;

use crate::common::commands::finish;
use crate::common::ports::Ports;
use crate::common::shell::Output;
use crate::common::{Node, binary, command_of, scratch};
use serde_json::Value;
use std::path::Path;
use std::process::{Command, Stdio};

const SMALL: [&str; 2] = ["--set", "offsets.topic.num.partitions=1"];

/// A node that runs the registry.
struct Site {
    node: Node,
    /// `HOST:PORT` of its REST API.
    address: String,
    _ports: Ports,
}

impl Site {
    fn start(extra: &[&str]) -> Self {
        let ports = Ports::reserve();
        let [address, ..] = ports.addresses("127.0.0.1");
        let node = Node::init(&[&["--schema-registry", &address], &SMALL[..], extra].concat());
        Self { node, address, _ports: ports }
    }

    fn url(&self) -> String {
        format!("http://{}", self.address)
    }

    fn shell(&self) -> Shell {
        Shell::new(self.node.bootstrap())
    }
}

/// Runs command lines as a user types them, in a scratch directory.
struct Shell {
    folder: tempfile::TempDir,
    variables: Vec<(&'static str, String)>,
}

impl Shell {
    fn new(bootstrap: &str) -> Self {
        let variables = vec![("PURLIN_BOOTSTRAP", bootstrap.to_owned())];
        Self { folder: scratch("schemas-"), variables }
    }

    fn with(mut self, name: &'static str, value: impl Into<String>) -> Self {
        self.variables.push((name, value.into()));
        self
    }

    fn write(&self, name: &str, content: impl AsRef<[u8]>) {
        std::fs::write(self.folder.path().join(name), content).unwrap();
    }

    fn command(&self, script: &str) -> Command {
        let mut command = command_of(Path::new("bash"), &[]);
        let programs = binary().parent().unwrap().display().to_string();
        command.env("PATH", format!("{programs}:{}", std::env::var("PATH").unwrap()));
        command.env("XDG_CONFIG_HOME", self.folder.path()).envs(self.variables.iter().cloned());
        command.args(["-ec", script]).current_dir(self.folder.path()).stdin(Stdio::null());
        command
    }

    fn output(&self, script: &str) -> Output {
        finish(&mut self.command(script))
    }

    /// The output of a script that must succeed.
    #[track_caller]
    fn run(&self, script: &str) -> String {
        let output = self.output(&format!("set -o pipefail; {script}"));
        assert!(output.success, "{script}\n{}", output.all());
        output.text()
    }

    #[track_caller]
    fn json(&self, line: &str) -> Value {
        serde_json::from_str(&self.run(&format!("{line} -o json"))).unwrap()
    }

    /// Runs a script that must end with `code`, and mention each of `texts`.
    #[track_caller]
    fn ends(&self, script: &str, code: i32, texts: &[&str]) {
        let output = self.output(script);
        let said = output.all();
        let has_all = texts.iter().all(|text| said.contains(text));
        assert!(output.code == code && has_all, "{script}\nexit {}: {said}", output.code);
    }
}

/// An Avro record with a required `id`, and these further fields.
fn record(name: &str, fields: &str) -> String {
    format!(
        r#"{{"type":"record","name":"{name}","fields":[{{"name":"id","type":"long"}}{fields}]}}"#
    )
}

const NOTE: &str = r#",{"name":"note","type":"string","default":""}"#;

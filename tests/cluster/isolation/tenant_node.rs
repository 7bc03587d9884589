//! A secure node with the tenant `eve`, who has all rights on the prefix `eve-` and no others.

use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::neighbours::{REGISTRY, connect};
use crate::common::wire::Client;
use crate::common::{Node, msg, scratch};
use crate::console::{connect_from, connect_securely, exchange, login_headers, posts, with_input};
use purlin_base::protocol::{ErrorCode, Str};
use serde_json::Value;
use std::io::{BufRead, BufReader, Read as _, Write as _};
use std::process::Command;

pub const PASSWORD: &str = "correct horse";
const LOOPBACK: [u8; 4] = [127, 0, 0, 1];

pub const TOPIC: i8 = 2;
pub const GROUP: i8 = 32;

pub struct TenantNode {
    pub node: Node,
    pub folder: tempfile::TempDir,
}

impl TenantNode {
    /// Also creates the super user `root`.
    pub fn start(more: &[&str]) -> Self {
        let settings = [
            "purlin.security.protocol=SASL_PLAINTEXT",
            "purlin.sasl.plain.without.tls.enable=true",
            "super.users=User:root",
            REGISTRY,
            "offsets.topic.num.partitions=1",
            "transaction.state.log.num.partitions=1",
            "share.coordinator.state.topic.num.partitions=1",
            "group.initial.rebalance.delay.ms=0",
        ];
        let extra =
            settings.iter().chain(more).flat_map(|it| ["--set", it]).map(String::from).collect();
        let folder = scratch("tenants-");
        let node =
            Node::in_dir(&folder.path().join("data")).flags(extra).start(&["init", "--secure"]);
        let site = Self { node, folder };
        site.feed("user create root --password-file -", PASSWORD);
        site.feed("user create eve --password-file -", PASSWORD);
        site.run("acl add --user eve --operation all --prefix --topic eve- --group eve- --transactional-id eve- --subject eve-");
        site
    }

    fn command(&self, line: &str) -> Command {
        let mut command = purlin_at(self.node.bootstrap(), &Vec::from_iter(line.split(' ')));
        command.arg("--command-config").arg(self.node.data().join("admin.properties"));
        command.args(["-X", "security.protocol=SASL_PLAINTEXT"]);
        command
    }

    /// Runs a command as the administrator, with this input.
    pub fn feed(&self, line: &str, input: &str) -> String {
        well_text(&mut with_input(self.command(line), input))
    }

    pub fn run(&self, line: &str) -> String {
        self.feed(line, "")
    }

    /// Waits until health shows a finding, and returns the status.
    pub fn status_with(&self, code: &str) -> Value {
        let health = || {
            Some(finish(&mut self.command("cluster health -o json")).text())
                .filter(|it| it.contains(code))
        };
        let wait = crate::common::wait::Wait::up_to(crate::common::wait::LIMIT).every_ms(300);
        serde_json::from_str::<Value>(&wait.eventually(code, health)).unwrap()["status"].take()
    }

    pub fn login(&self, user: &str) -> Client {
        let mut client = connect(self.node.bootstrap());
        client.call(&msg!(sasl_handshake::SaslHandshakeRequest { mechanism: "PLAIN".into() }), 1);
        let auth_bytes = format!("\0{user}\0{PASSWORD}").into();
        let response =
            client.call(&msg!(sasl_authenticate::SaslAuthenticateRequest { auth_bytes }), 2);
        assert!(response.error_code.is_ok(), "{response:?}");
        client
    }

    pub fn get(&self, user: &str, path: &str) -> (u16, String) {
        let headers = login_headers(&format!("{user}:{PASSWORD}"));
        let (status, _, body) =
            exchange(connect_from(&self.node, LOOPBACK), &format!("GET {path}"), &headers);
        (status, body)
    }

    /// Sends `METHOD PATH` to the HTTP port at `address`. Returns the status and the body.
    pub fn call(
        &self,
        address: &str,
        user: &str,
        line: &str,
        header: &str,
        body: &str,
    ) -> (u16, String) {
        let (login, length) = (login_headers(&format!("{user}:{PASSWORD}")), body.len());
        let head = format!("{line} HTTP/1.0\r\n{login}\r\n{header}\r\nContent-Length: {length}");
        let (mut stream, mut text) =
            (connect_securely(&self.node, LOOPBACK, address), String::new());
        stream.write_all(format!("{head}\r\n\r\n{body}").as_bytes()).unwrap();
        // TLS may end without its closing message.
        _ = stream.read_to_string(&mut text);
        (text[9..12].parse().unwrap(), text.split_once("\r\n\r\n").unwrap().1.to_owned())
    }

    /// The status, and the rest of the response.
    pub fn post(&self, user: &str, path: &str, body: &Value) -> (u16, impl BufRead + use<>) {
        let headers =
            login_headers(&format!("{user}:{PASSWORD}")) + "\r\nContent-Type: application/json";
        let mut stream = connect_from(&self.node, LOOPBACK);
        stream.write_all(posts::request(path, &headers, body).as_bytes()).unwrap();
        let (mut reader, mut line) = (BufReader::new(stream), String::new());
        reader.read_line(&mut line).unwrap();
        (line[9..12].parse().unwrap(), reader)
    }
}

pub fn set(
    client: &mut Client,
    resource_type: i8,
    resource: &str,
    name: &str,
    value: &str,
) -> ErrorCode {
    let configs = vec![msg!(incremental_alter_configs::AlterableConfig {
        name: name.into(),
        value: Some(Str::from(value))
    })];
    let resources = vec![msg!(incremental_alter_configs::AlterConfigsResource {
        resource_type,
        resource_name: resource.into(),
        configs
    })];
    client
        .call(&msg!(incremental_alter_configs::IncrementalAlterConfigsRequest { resources }), 1)
        .responses[0]
        .error_code
}

//! Runs the Python example of docs/using/SCHEMAS.md. Part of the `clients` tier.

use crate::common::commands::{LIMIT, purlin_at, well_text};
use crate::common::ports::Ports;
use crate::common::shell::run_well;
use crate::common::{Node, tools};
use std::process::Command;

const PAGE: &str = include_str!("../../../docs/using/SCHEMAS.md");

#[test]
fn the_serializer_example_writes_a_record_that_consume_decodes() {
    let python = tools::kafka_python().unwrap();
    let ports = Ports::reserve();
    let [address, ..] = ports.addresses("127.0.0.1");
    let node = Node::init(&["--schema-registry", &address]);
    let purlin = |words: &[&str]| well_text(&mut purlin_at(node.bootstrap(), words));
    purlin(&["topic", "create", "clicks"]);
    let example = PAGE.split("```").find_map(|block| block.strip_prefix("python\n")).unwrap();
    let mut command = Command::new(python);
    command.args(["-c", example]).env("NO_PROXY", "127.0.0.1");
    command.env("REGISTRY", format!("http://{address}")).env("PURLIN_BOOTSTRAP", node.bootstrap());
    run_well(&mut command, LIMIT).unwrap();
    assert_eq!(purlin(&["consume", "clicks", "-e", "--decode"]), "{\"page\":\"/\"}\n");
}

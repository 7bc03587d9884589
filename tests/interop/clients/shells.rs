//! Commands that Purlin suggests pass any name on unchanged, in bash, zsh and fish.

use crate::common::commands::{finish, purlin_at, well_text};
use crate::common::neighbours::{REGISTRY, connect, registry};
use crate::common::rest::simple;
use crate::common::tools::program;
use crate::common::{Node, scratch};
use std::process::Command;

const NAMES: [&str; 12] = [
    r"g\';touch x;#",
    "$(touch x)",
    "`touch x`",
    "(touch x)",
    r"a\\b\",
    "a\"b c'",
    "=ls",
    "%self",
    "~",
    "{a,b}*",
    "é\u{202e}%s",
    "a\n\x1b[2J'$(touch x)",
];

/// Checks the arguments that each shell makes of `words`.
fn assert_arguments(words: &str, expected: &[&str]) {
    assert!(!words.contains(char::is_control), "{words:?}");
    let folder = scratch("shells-");
    for shell in ["bash", "zsh", "fish"] {
        let mut command = Command::new(program(shell, shell).unwrap());
        command
            .current_dir(folder.path())
            .env("HOME", folder.path())
            .arg("-c")
            .arg(format!("printf '<%s>' {words}"));
        let printed = well_text(&mut command);
        assert!(
            printed.contains(&format!("<{}>", expected.join("><"))),
            "{shell}: {words} gave {printed:?}"
        );
        assert!(!folder.path().join("x").exists(), "{shell}: {words}");
    }
}

#[test]
fn the_console_quotes_every_name() {
    let (node, folder) = (Node::init(&[]), scratch("shells-"));
    let script = node.admin_get("/assets/format.js").1
        + "\nconsole.log(process.argv.slice(2).map(quoted).join(' '))";
    let file = folder.path().join("format.mjs");
    std::fs::write(&file, script).unwrap();
    let words = well_text(Command::new("node").arg(file).args(NAMES));
    assert_arguments(words.trim_end(), &NAMES);
}

#[test]
fn hints_quote_every_name() {
    assert_arguments(&NAMES.map(purlin_base::types::text::shell_word).join(" "), &NAMES);
    let node = Node::init(&["--set", REGISTRY]);
    for name in &NAMES[..4] {
        let encoded = String::from_iter(name.bytes().map(|byte| format!("%{byte:02X}")));
        registry(
            &mut connect(node.bootstrap()),
            &format!("POST /subjects/{encoded}/versions"),
            &simple("A"),
        )
        .id();
        let output =
            finish(&mut purlin_at(node.bootstrap(), &["schema", "show", name, "--version", "9"]))
                .all();
        let hint = output.lines().find_map(|line| line.trim().strip_prefix("try: "));
        assert_arguments(hint.unwrap_or_else(|| panic!("{output}")), &[name]);
    }
}

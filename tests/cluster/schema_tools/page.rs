//! Runs the commands of the pages on schemas, CSV and numbers, and compares their output.

use super::{RegistryNode, Shell};

const PAGE: &str = include_str!("../../../docs/using/SCHEMAS.md");

/// Runs the `sh` and `console` blocks, and returns their number.
fn follow(text: &str, shell: &Shell) -> usize {
    let mut count = 0;
    for block in text.split("```").skip(1).step_by(2) {
        match block.split_once('\n').unwrap() {
            ("sh", script) => drop(shell.run(script)),
            ("console", session) => {
                for step in format!("\n{session}").replace("\n> ", " ").split("\n$ ").skip(1) {
                    let (line, expected) = step.split_once('\n').unwrap_or((step, ""));
                    let output = shell.output(line);
                    let fails = expected.lines().any(|it| it.starts_with("error: "));
                    assert_eq!(output.success, !fails, "{line}\n{}", output.all());
                    let printed = if fails { output.all() } else { output.text() };
                    assert_eq!(printed.trim_end(), expected.trim_end(), "{line}");
                }
            }
            _ => continue,
        }
        count += 1;
    }
    count
}

#[test]
#[ignore = "tests/tier long"]
fn the_schemas_page_runs_as_written() {
    let (first, second) = (RegistryNode::start(&[]), RegistryNode::start(&[]));
    let (before, import) = PAGE.split_once("## Import a registry").unwrap();
    assert!(follow(before, &first.shell()) >= 9);
    assert_eq!(follow(import, &second.shell().with("OLD_REGISTRY", first.url())), 1);
}

#[test]
#[ignore = "tests/tier long"]
fn the_pages_on_csv_and_numbers_run_as_written() {
    let site = RegistryNode::start(&[]);
    assert_eq!(follow(include_str!("../../../docs/reference/CSV.md"), &site.shell()), 4);
    assert_eq!(follow(include_str!("../../../docs/reference/JQ.md"), &site.shell()), 1);
}

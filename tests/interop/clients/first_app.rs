//! Runs the programs of docs/using/FIRST_APPLICATION.md, and compares their output with the page's.

use crate::common::commands::{LIMIT, purlin_at, well_text};
use crate::common::shell::Guard;
use crate::common::wait::Wait;
use crate::common::{Node, scratch, send_signal, tools};
use rustix::process::Signal;
use std::fs::{self, File};
use std::path::Path;
use std::process::Command;

const PAGE: &str = include_str!("../../../docs/using/FIRST_APPLICATION.md");

/// The page's blocks in one language: the producer's, then the consumer's.
fn blocks(language: &str) -> [&'static str; 2] {
    let found: Vec<&str> = PAGE
        .split("```")
        .filter_map(|block| block.strip_prefix(language)?.strip_prefix('\n'))
        .collect();
    found.try_into().expect("the page has two such blocks")
}

/// Partitions are not ordered among each other.
fn sorted(text: &str) -> Vec<&str> {
    let mut lines: Vec<&str> = text.lines().collect();
    lines.sort_unstable();
    lines
}

/// Saves a language's programs as `names`, and runs them with the commands that `launcher` makes.
fn follow(language: &str, names: [&str; 2], launcher: impl Fn(&Path) -> Command) {
    let (node, folder) = (Node::init(&[]), scratch("first-app-"));
    let purlin = |line: &str| {
        let words: Vec<&str> = line.split(' ').collect();
        well_text(&mut purlin_at(node.bootstrap(), &words))
    };
    let [mut producer, mut consumer] = [0_usize, 1].map(|index| {
        let file = folder.path().join(names[index]);
        fs::write(&file, blocks(language)[index]).expect("the program is saved");
        let mut command = launcher(&file);
        command.env("KAFKA_BOOTSTRAP_SERVERS", node.bootstrap());
        command
    });
    let [stored, orders] = blocks("text").map(sorted);

    let create_topic = PAGE.lines().find_map(|line| line.strip_prefix("purlin "));
    purlin(create_topic.expect("the page creates a topic"));
    assert_eq!(sorted(&well_text(&mut producer)), stored);

    let output = folder.path().join("consumer.out");
    let printed = || fs::read_to_string(&output).expect("the output is readable");
    consumer.stdout(File::create(&output).expect("the output file is created"));
    let mut running = Guard(consumer.spawn().expect("the consumer starts"));
    Wait::up_to(LIMIT)
        .until("the consumer prints every order", || printed().lines().count() >= orders.len());
    send_signal(running.0.id(), Signal::TERM);
    Wait::up_to(LIMIT).until("the consumer exits", || matches!(running.0.try_wait(), Ok(Some(_))));
    assert_eq!(sorted(&printed()), orders);

    let unread = purlin("consume purchases --group kitchen --from-beginning --exit-at-end");
    assert_eq!(unread, "", "the consumer commits before it exits");
}

#[test]
fn the_python_programs_run_as_written() {
    let python = tools::kafka_python().unwrap();
    follow("python", ["producer.py", "consumer.py"], |file| {
        let mut command = Command::new(&python);
        command.arg(file);
        command
    });
}

#[test]
fn the_java_programs_run_as_written() {
    let jars = tools::kafka_jars().unwrap();
    // `java FILE` compiles the file, which a bare runtime cannot do.
    follow("java", ["Produce.java", "Consume.java"], |file| {
        let mut command = tools::java();
        command.args(["-Dlog4j2.level=OFF", "-cp"]).arg(&jars).arg(file);
        command
    });
}

#[test]
fn the_go_programs_run_as_written() {
    follow("go", ["producer.go", "consumer.go"], |file| {
        // Go programs are built and cached from the checkout, so the page's have a copy there.
        let role = file.file_stem().unwrap().to_str().unwrap();
        let copy = format!("docs/examples/go/{role}/main.go");
        let saved = fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(&copy)).unwrap();
        assert_eq!(saved, fs::read_to_string(file).unwrap(), "{copy} differs from the page");
        let program =
            tools::franz_go_program(&format!("first-{role}"), &format!("../../../{copy}"));
        Command::new(program.unwrap())
    });
}

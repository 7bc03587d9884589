//! The commands from outside: the real binary, against the broker that `common::broker` starts
//! (`PURLIN_TEST_AGAINST=kafka` takes Apache Kafka, to know that the commands are good).

mod bench;
mod contexts;
mod dump;
mod errors;
mod filter;
mod groups;
mod inputs;
mod listings;
mod mistakes;
mod offsets;
mod records;
mod reference;
mod risks;
mod settings;
mod streams;
mod units;

use crate::common::broker::Broker;
use crate::common::commands::{finish, purlin, purlin_at, well, well_text};
use crate::common::data::Chance;
use std::io::Write as _;
use std::path::Path;
use std::process::Command;

/// Runs a command that reads `input`, and must end with 0.
pub fn fed(mut command: Command, input: &[u8]) -> Vec<u8> {
    let mut file = tempfile::tempfile_in(env!("CARGO_TARGET_TMPDIR")).expect("a scratch file");
    file.write_all(input).expect("written");
    std::io::Seek::rewind(&mut file).expect("rewound");
    well(command.stdin(file))
}

/// Makes a topic with so many partitions.
pub fn create(broker: &Broker, topic: &str, partitions: u32) {
    let partitions = partitions.to_string();
    well(&mut purlin(broker, &["topic", "create", topic, "-p", &partitions]));
}

/// Lines of a web server's log, with an empty line, bytes that are not UTF-8, and a NUL.
pub fn web_log(lines: u64) -> Vec<u8> {
    let mut chance = Chance::new(lines);
    let mut log = Vec::new();
    for number in 0..lines {
        let (client, bytes) = (chance.below(250), chance.below(90_000));
        writeln!(
            log,
            "203.0.113.{client} - - [22/Nov/2026:10:{:02}:{:02} +0000] \"GET /item/{number} \
             HTTP/1.1\" 200 {bytes}",
            number / 60 % 60,
            number % 60
        )
        .expect("to memory");
        if number % 1000 == 7 {
            log.extend_from_slice(b"\n\xff\xfe\x00 not text\n");
        }
    }
    log
}

/// A file below the test's scratch directory.
pub fn written(folder: &Path, name: &str, bytes: &[u8]) -> String {
    let path = folder.join(name);
    std::fs::write(&path, bytes).expect("written");
    path.to_str().expect("paths of tests are UTF-8").to_owned()
}

/// JSON documents, one per line.
pub fn json_lines(text: &str) -> Vec<serde_json::Value> {
    text.lines().map(|line| serde_json::from_str(line).expect("a line of JSON")).collect()
}

//! Reassignment plans in the JSON format of `kafka-reassign-partitions.sh`.

use purlin_base::encoding;
use purlin_base::types::NodeId;
use purlin_client_core::admin::Move;
use purlin_terminal::failure::Failure;
use serde::Deserialize;
use std::collections::BTreeSet;
use std::io::Read;
use std::path::Path;

/// The largest plan file, which is enough for 100,000 partitions.
const FILE_BYTES_MAX: u64 = 32 * 1024 * 1024;

const EXAMPLE: &str =
    r#"{"version":1,"partitions":[{"topic":"orders","partition":0,"replicas":[1,2,3]}]}"#;

/// A plan file. Other keys, such as `log_dirs`, are ignored, because a node has one data directory.
#[derive(Deserialize)]
struct Plan {
    version: Option<u32>,
    partitions: Vec<Entry>,
}

#[derive(Deserialize)]
struct Entry {
    topic: String,
    partition: i32,
    replicas: Vec<NodeId>,
}

/// Reads a plan; `-` is stdin.
pub(super) fn read(path: &Path) -> Result<Vec<Move>, Failure> {
    let load = || -> std::io::Result<Vec<u8>> {
        let input: Box<dyn Read> = if path == Path::new("-") {
            Box::new(std::io::stdin())
        } else {
            Box::new(std::fs::File::open(path)?)
        };
        let mut bytes = Vec::new();
        input.take(FILE_BYTES_MAX + 1).read_to_end(&mut bytes)?;
        Ok(bytes)
    };
    let moves = load().map_err(|error| error.to_string()).and_then(|bytes| parse(&bytes));
    moves.map_err(|why| Failure::Usage(format!("{}: {why}", path.display())))
}

fn parse(bytes: &[u8]) -> Result<Vec<Move>, String> {
    if bytes.len() as u64 > FILE_BYTES_MAX {
        return Err(format!("larger than {} MiB; split the plan", FILE_BYTES_MAX >> 20));
    }
    let json = encoding::decode(bytes).map_err(|error| error.to_string())?;
    let plan: Plan = serde_json::from_str(&json)
        .map_err(|error| format!("{error}; a plan looks like {EXAMPLE}"))?;
    if let Some(version) = plan.version.filter(|version| *version != 1) {
        return Err(format!("version {version} is not supported; only 1 is"));
    }
    if plan.partitions.is_empty() {
        return Err("the plan names no partition".to_owned());
    }
    let mut seen = BTreeSet::new();
    if let Some(entry) =
        plan.partitions.iter().find(|entry| !seen.insert((&entry.topic, entry.partition)))
    {
        return Err(format!("{}-{} is listed twice", entry.topic, entry.partition));
    }
    let to_move =
        |Entry { topic, partition, replicas }| Move { topic, partition, replicas: Some(replicas) };
    Ok(plan.partitions.into_iter().map(to_move).collect())
}

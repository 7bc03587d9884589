//! Describes a metadata Raft member's files and entries as text, for `purlin log dump`.

use super::super::state::codec;
use super::super::state::proposal::Proposal;
use super::clean_stop::{self, CleanStop};
use super::{checked_file, entry, snapshots, vote};
use crate::messages::types::{Entry, LogId};
use openraft::EntryPayload;
use purlin_base::env::disk::{Disk, OpenMode};
use std::path::Path;

/// The fields of a vote file, a snapshot, a clean-stop record, or a file that stores the log's
/// purged, committed or flushed position, as names and values. Returns `None` for any other file.
///
/// # Errors
/// The file starts with the magic bytes of one of these kinds, but cannot be read.
pub fn describe_file(
    disk: &dyn Disk,
    path: &Path,
) -> Option<Result<Vec<(&'static str, String)>, String>> {
    let mut magic = checked_file::Magic::default();
    let file = disk.open(path, OpenMode::Read).ok()?;
    if file.read_at(&mut magic, 0).ok()? < magic.len() {
        return None;
    }
    let dir = path.parent()?;
    let name = path.file_name()?.to_str()?;
    let result = match magic {
        vote::VOTE_MAGIC => {
            vote::read_vote_named(disk, dir, name).map(|vote| vote.map(vote_fields))
        }
        vote::PURGED_MAGIC => vote::read_as(disk, dir, name, magic)
            .map(|id| id.map(|id| vec![("purged_up_to", format_log_id(id))])),
        vote::COMMITTED_MAGIC => vote::read_as(disk, dir, name, magic)
            .map(|id| id.map(|id| vec![("committed_up_to", format_log_id(id))])),
        vote::FLUSHED_MAGIC => vote::read_as(disk, dir, name, magic)
            .map(|end| end.map(|end: u64| vec![("flushed_below", end.to_string())])),
        clean_stop::MAGIC => {
            vote::read_as(disk, dir, name, magic).map(|stop| stop.map(CleanStop::describe))
        }
        snapshots::MAGIC => snapshots::read_at(disk, dir, name).map(|loaded| {
            loaded.map(|(meta, payload)| {
                let last = meta.last_log_id.map_or("none".to_owned(), format_log_id);
                vec![
                    ("snapshot_id", meta.snapshot_id),
                    ("last_log_id", last),
                    ("membership", format!("{:?}", meta.last_membership)),
                    ("state_bytes", payload.len().to_string()),
                ]
            })
        }),
        _ => return None,
    };
    Some(match result {
        Ok(Some(fields)) => Ok(fields),
        // The file was removed after its magic was read.
        Ok(None) => Err("the file is gone".to_owned()),
        Err(error) => Err(error.to_string()),
    })
}

/// Formats a log id. Scripts parse this text, so it does not use openraft's format, which changes
/// between openraft's releases.
fn format_log_id(id: LogId) -> String {
    format!("T{}-N{}-{}", id.leader_id.term, id.leader_id.node_id, id.index)
}

fn vote_fields(vote: crate::messages::types::Vote) -> Vec<(&'static str, String)> {
    vec![
        ("term", vote.leader_id.term.to_string()),
        ("node", vote.leader_id.node_id.to_string()),
        ("committed", vote.committed.to_string()),
    ]
}

/// Decodes the Raft entry in the value of a metadata log record, and describes it as text.
///
/// # Errors
/// Says why the value is not a valid entry.
pub fn describe_entry(value: &[u8]) -> Result<String, String> {
    let entry: Entry = codec::decode(entry::VERSION, value).map_err(|error| error.to_string())?;
    Ok(match entry.payload {
        EntryPayload::Blank => "blank: a new term began".to_owned(),
        EntryPayload::Normal(Proposal::Command(command)) => format!("{command:?}"),
        EntryPayload::Normal(Proposal::Extension(command)) => format!("{command:?}"),
        EntryPayload::Membership(membership) => format!("{membership:?}"),
    })
}

/// If `value` is an entry that holds credentials for another cluster, returns the same entry
/// without them.
pub fn without_login(value: &[u8]) -> Option<Vec<u8>> {
    let mut entry: Entry = codec::decode(entry::VERSION, value).ok()?;
    let EntryPayload::Normal(proposal) = &mut entry.payload else { return None };
    proposal.clear_login().then(|| codec::encode(entry::VERSION, &entry))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::messages::types::Vote;
    use purlin_base::env::disk_memory::MemoryDisk;

    #[test]
    fn a_vote_can_be_read_and_a_damaged_one_is_an_error() {
        let disk = MemoryDisk::new();
        let dir = Path::new("/raft");
        disk.create_dir_all(dir).expect("made");
        vote::save_vote(&disk, dir, &Vote::new(7, 3)).expect("written");
        let path = dir.join("vote");
        let fields = describe_file(&disk, &path).expect("ours").expect("whole");
        assert_eq!(fields[0], ("term", "7".to_owned()));
        assert_eq!(fields[1], ("node", "3".to_owned()));
        let file = disk.open(&path, OpenMode::Write).expect("there");
        file.write_all_at(&[0xff], 21).expect("written");
        assert!(describe_file(&disk, &path).expect("ours").is_err());
        file.write_all_at(b"other   ", 0).expect("written");
        assert!(describe_file(&disk, &path).is_none());
        assert!(describe_entry(b"nonsense").is_err());
    }
}

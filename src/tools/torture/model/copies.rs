//! The reference model's rule for copies of a topic that apply their own retention: a topic
//! restored from a backup, and a mirror's copy that is protected from deletions at the source.
//!
//! The reference model is the checker's account of what each partition must hold. Once the backup
//! is taken or the protection is set, DeleteRecords requests at the source no longer apply to the
//! copy. The copy may then delete a record only after the record has expired. This is checked after
//! the model has learned all writes and reads.

use super::{Anomaly, Kind, Model, Partition, Time};

/// The log start of such a copy.
#[derive(Debug, Clone)]
pub struct CopyStart {
    /// Names the reader of the copy in anomalies.
    pub observer: String,
    /// The source's partition.
    pub partition: Partition,
    /// The copy's log start offset.
    pub start: i64,
    /// The time by which `start`, the copy's log start offset, had been read.
    pub at: Time,
    /// The copy may apply the DeleteRecords requests that clients sent to the source at or before
    /// this time, but no later requests.
    pub follows_until: Time,
    /// The copy's `retention.ms`, if finite.
    pub retention: Option<Time>,
    /// A duration that does not count towards retention, because every record spent it in a backup.
    pub paused: Time,
}

impl Model {
    /// Finds a committed record that the copy has deleted before it expired.
    pub fn validate_copy(&self, copy: &CopyStart) -> Option<Anomaly> {
        let partition_facts = self.partitions.get(&copy.partition)?;
        let deleted = partition_facts.deleted_below(copy.follows_until).min(copy.start);
        partition_facts.offsets.range(deleted..copy.start).find_map(|(offset, id)| {
            let write = partition_facts.writes.get(id)?.write;
            self.committed_since(write.transaction)?;
            let age = copy.at - write.timestamp - copy.paused;
            let kept = match copy.retention {
                Some(retention) if age >= retention => return None,
                Some(retention) => format!("whose age without the pause is {age} of {retention}"),
                None => "which it must keep".to_owned(),
            };
            Some(Anomaly {
                kind: Kind::DeletedEarly,
                observer: copy.observer.clone(),
                partition: copy.partition.clone(),
                detail: format!(
                    "it starts at {}, after write {id} at offset {offset}, {kept}",
                    copy.start
                ),
            })
        })
    }
}

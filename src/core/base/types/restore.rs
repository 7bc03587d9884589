//! What `purlin cluster restore` and the brokers agree on
//! (docs/contributing/FORMAT.md#the-restore-request).

use super::{Offset, ProducerId, TopicId};

/// The topic config that marks a topic as being restored. Its value identifies what the topic is
/// restored from.
pub const RESTORE_CONFIG: &str = "purlin.restore";

/// Restored transactions have producer ids from here up, which no cluster allocates.
pub const RESTORED_PRODUCER_MIN: ProducerId = ProducerId(1 << 62);

/// The topic config that lists a restored topic's ancestors: the topic that it was restored from,
/// the topic that that one was restored from, and so on. DescribeConfigs returns the config only
/// when asked for it by name, so that a restored topic lists the same configs as its original.
pub const LINEAGE_CONFIG: &str = "purlin.restored.from";

/// The topic config that tells when a mirrored topic last had all records of its source. It is not
/// stored, and DescribeConfigs returns it only when asked for it by name. A backup reads it, and
/// excludes the time between that moment and the backup from the records' age for retention.
pub const COPY_SYNCED_CONFIG: &str = "purlin.mirror.synced.ms";

/// The topic configs that Purlin keeps for itself, and that backups and mirrors copy.
/// DescribeConfigs returns them only by name, and AlterConfigs leaves them as they are.
pub const HIDDEN_CONFIGS: [&str; 4] = [
    LINEAGE_CONFIG,
    super::idempotency::GROWTH_CONFIG,
    super::former_ends::ENDS_CONFIG,
    super::pauses::PAUSES_CONFIG,
];

/// The replication factor that a topic grows to as nodes join. It is not stored as a config: only
/// CreateTopics takes it, and DescribeConfigs returns it only by name, while the topic lacks
/// replicas.
pub const REPLICAS_TARGET_CONFIG: &str = "purlin.replication.factor.target";

/// Stands in for a topic's id where Kafka has none, as with an inter-broker protocol before 2.8.
/// The result is stored, so the hash (128-bit FNV-1a) must never change.
pub fn placeholder_topic_id(topic: &str) -> TopicId {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;
    let hash =
        topic.bytes().fold(BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME));
    TopicId(hash.to_be_bytes())
}

/// Whether two ids under one name can be those of one topic. Kafka's topics get their ids only when
/// the inter-broker protocol is upgraded, so a zero id proves nothing.
pub fn may_be_same_topic(first: TopicId, second: TopicId) -> bool {
    first == second || first.is_zero() || second.is_zero()
}

/// A topic from which another was restored. [`LINEAGE_CONFIG`] lists them, nearest first, as
/// `ID:END,END;ID:END,END`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ancestor {
    pub id: TopicId,
    /// Where each partition ended in the backup. Empty if there was no space to record it.
    pub ends: Vec<Offset>,
}

impl Ancestor {
    /// Reads a config value, up to its first malformed entry.
    pub fn parse_all(value: &str) -> Vec<Self> {
        let parse = |entry: &str| {
            let (id, ends) = entry.split_once(':')?;
            let ends = ends.split_terminator(',').map(|end| end.parse().ok().map(Offset));
            Some(Self { id: TopicId::parse(id)?, ends: ends.collect::<Option<_>>()? })
        };
        value.split(';').map_while(parse).collect()
    }

    /// The config value of a topic restored from this ancestor. `inherited` is the ancestor's own
    /// config value. The oldest ancestors are left out if it would exceed `bytes_max`.
    pub fn value(&self, inherited: &str, bytes_max: usize) -> String {
        let ends: Vec<String> = self.ends.iter().map(|end| end.0.to_string()).collect();
        let mut value = format!("{}:{}", self.id, ends.join(","));
        if value.len() > bytes_max {
            value = format!("{}:", self.id);
        }
        for entry in inherited.split_terminator(';') {
            if value.len() + 1 + entry.len() > bytes_max {
                break;
            }
            value.push(';');
            value.push_str(entry);
        }
        value
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lineage_keeps_its_nearest_ancestors_within_the_limit() {
        let first = Ancestor { id: TopicId([1; 16]), ends: vec![Offset(100), Offset(0)] };
        let second = Ancestor { id: TopicId([2; 16]), ends: vec![Offset(110), Offset(7)] };
        let lineage = |bytes| Ancestor::parse_all(&second.value(&first.value("", 99), bytes));
        assert_eq!(lineage(99), [second.clone(), first.clone()]);
        assert_eq!(lineage(40), std::slice::from_ref(&second));
        assert_eq!(lineage(24), [Ancestor { id: second.id, ends: Vec::new() }]);
        for malformed in ["", ";", "x:1", &format!("{}:1,x", first.id)] {
            assert_eq!(Ancestor::parse_all(malformed), []);
        }
    }
}

//! Reads the retention of one topic from its configs, so that a pipeline can give the same
//! retention to a topic that it creates.

use purlin_base::types::retention::RetentionTime;
use purlin_client_core::admin::ConfigEntry;

/// A limit that never applies. Topics spell it -1.
pub(super) const UNLIMITED: i64 = i64::MAX;

/// The configs that a new sink topic inherits from a compacted source topic.
const COMPACTION_CONFIGS: [&str; 3] =
    ["cleanup.policy", "delete.retention.ms", "min.compaction.lag.ms"];

/// The retention and compaction configs of one topic.
#[derive(Debug, Clone)]
pub(super) struct Retention {
    /// The age limit, `retention.ms`.
    pub(super) ms: Limit,
    /// The size limit of each partition.
    pub(super) bytes: Limit,
    /// The topic's own compaction configs. The list is empty unless the topic is compacted.
    pub(super) compaction: Vec<(String, String)>,
}

/// The value of `retention.ms` or `retention.bytes`.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Limit {
    pub(super) value: i64,
    /// Whether the topic sets this limit itself. If not, the limit is the cluster's default, which
    /// a new topic gets without any config.
    pub(super) is_topic_override: bool,
}

impl Limit {
    /// Returns the config entry that gives a new topic this limit, or `None` if the limit is the
    /// cluster's default.
    pub(super) fn config(self, key: &str) -> Option<(String, String)> {
        let value = if self.value == UNLIMITED { -1 } else { self.value };
        self.is_topic_override.then(|| (key.to_owned(), value.to_string()))
    }
}

impl Retention {
    /// Reads a topic's described configs. Returns `None` if the needed ones are missing, which
    /// happens without the permission to read them.
    pub(super) fn of(configs: &[ConfigEntry]) -> Option<Self> {
        let entry = |key: &str| configs.iter().find(|entry| entry.name == key);
        let policy = entry("cleanup.policy")?.value.as_deref()?;
        let limit = |key: &str| {
            if !policy.contains("delete") {
                return Some(Limit { value: UNLIMITED, is_topic_override: true });
            }
            let entry = entry(key)?;
            let value: i64 = entry.value.as_deref()?.parse().ok()?;
            let value = if value < 0 { UNLIMITED } else { value };
            Some(Limit { value, is_topic_override: entry.source == "topic" })
        };
        let compaction = COMPACTION_CONFIGS
            .into_iter()
            .filter_map(entry)
            .filter(|entry| policy.contains("compact") && entry.source == "topic")
            .filter_map(|entry| Some((entry.name.clone(), entry.value.clone()?)));
        Some(Self {
            ms: limit("retention.ms")?,
            bytes: limit("retention.bytes")?,
            compaction: compaction.collect(),
        })
    }

    /// `None` if records do not expire by their age.
    pub(super) fn time(&self) -> Option<RetentionTime> {
        RetentionTime::of(self.ms.value, self.ms.value != UNLIMITED)
    }
}

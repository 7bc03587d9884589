//! The table of health findings. The manual, the alerts and the tests are checked against it.

use super::health::{Finding, Impact};

/// One kind of finding.
#[derive(Debug, Clone, Copy)]
pub struct Code {
    /// Stable, and also a metric label.
    pub name: &'static str,
    impact: Impact,
    /// It speaks of loss, corruption, a bad disk, a wrong clock or leftovers. Planned work must not cause it.
    pub is_alarm: bool,
    /// Its message is about the cluster, whichever node reports it.
    pub is_of_cluster: bool,
    /// `cluster health` counts its partitions itself, and does not repeat it for each node.
    pub is_counted: bool,
}

impl Code {
    const fn new(name: &'static str, impact: Impact) -> Self {
        Self { name, impact, is_alarm: false, is_of_cluster: false, is_counted: false }
    }

    const fn alarm(self) -> Self {
        Self { is_alarm: true, ..self }
    }

    const fn of_cluster(self) -> Self {
        Self { is_of_cluster: true, ..self }
    }

    const fn counted(self) -> Self {
        Self { is_counted: true, ..self }
    }

    /// `None` for a code of a later release.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().copied().find(|it| it.name == name)
    }

    /// For a case that is milder than usual.
    #[must_use]
    pub const fn with_impact(self, impact: Impact) -> Self {
        Self { impact, ..self }
    }

    /// `message` has the cause and the next step.
    pub fn finding(self, message: impl Into<String>) -> Finding {
        Finding { code: self.name.to_owned(), impact: self.impact, message: message.into() }
    }
}

macro_rules! table {
    ($($constant:ident = $name:literal, $impact:ident $(, $property:ident)*;)*) => {
        $(pub const $constant: Code = Code::new($name, Impact::$impact)$(.$property())*;)*
        pub static ALL: &[Code] = &[$($constant),*];
    };
}

table! {
    ADDRESS_SHARED = "address_shared", Impaired, of_cluster;
    BELOW_MIN_ISR = "below_min_isr", Impaired, counted;
    CLOCK_UNVERIFIED = "clock_unverified", Degraded;
    CLOCK_WRONG = "clock_wrong", Degraded, alarm;
    COMMITTED_TRUNCATED = "committed_truncated", Impaired, alarm;
    CONNECTIONS_EXHAUSTED = "connections_exhausted", Degraded;
    COORDINATOR_LOAD_FAILED = "coordinator_load_failed", Impaired, alarm;
    DEAD_LETTERS_BLOCKED = "dead_letters_blocked", Notice;
    DEAD_LETTERS_UNCHECKED = "dead_letters_unchecked", Notice;
    DEFAULTS_DIFFER = "defaults_differ", Notice;
    DISK_CROWDED = "disk_crowded", Notice, of_cluster;
    DISK_FULL = "disk_full", Unwritable, alarm;
    DISK_HUNG = "disk_hung", Unwritable, alarm;
    DISK_SHEDDING = "disk_shedding", Notice, of_cluster;
    DISK_SLOW = "disk_slow", Degraded, alarm;
    ELECTION_WAITING = "election_waiting", Impaired;
    FENCED = "fenced", Unready;
    HISTORY_FORKED = "history_forked", Impaired, alarm, of_cluster;
    HTTP_REFUSING = "http_refusing", Degraded;
    LINK_BROKEN = "link_broken", Degraded;
    MEMORY_SHORT = "memory_short", Notice, alarm;
    METADATA_FAILED = "metadata_failed", Unready;
    METADATA_MISMATCH = "metadata_mismatch", Degraded, alarm;
    METADATA_RECOVERING = "metadata_recovering", Degraded, alarm;
    METADATA_STALLED = "metadata_stalled", Unready;
    METADATA_WRITE_BLOCKED = "metadata_write_blocked", Degraded;
    MIRROR_FAILING = "mirror_failing", Degraded;
    MIRROR_FENCED = "mirror_fenced", Degraded;
    MIRROR_INCOMPLETE = "mirror_incomplete", Notice;
    MIRROR_LAGGING = "mirror_lagging", Notice;
    MIRROR_SOURCE_OPEN = "mirror_source_open", Notice;
    MIRROR_SOURCE_RETURNED = "mirror_source_returned", Degraded;
    MIRROR_SOURCE_WRITTEN = "mirror_source_written", Degraded;
    MIRROR_STOPPED = "mirror_stopped", Degraded;
    NO_CONTROLLER = "no_controller", Unready;
    NODE_REPLACING = "node_replacing", Degraded, of_cluster;
    NOT_SERVING = "not_serving", Unready;
    OFFLINE = "offline", Impaired, counted;
    PARTITIONS_BLOCKED = "partitions_blocked", Degraded;
    PEER_ROLLED_BACK = "peer_rolled_back", Degraded, alarm;
    POSSIBLE_LOSS = "possible_loss", Notice, alarm;
    READ_ERRORS = "read_errors", Notice, alarm;
    READ_ONLY = "read_only", Unready;
    RECORDS_LOST = "records_lost", Impaired, alarm;
    RECORDS_UNREADABLE = "records_unreadable", Impaired, alarm;
    REMOTE_AHEAD = "remote_ahead", Degraded;
    REMOTE_CATALOG_STALE = "remote_catalog_stale", Degraded;
    REMOTE_CLEANUP_FAILING = "remote_cleanup_failing", Notice;
    REMOTE_DELETION_UNSAVED = "remote_deletion_unsaved", Notice;
    REMOTE_DISPUTED = "remote_disputed", Degraded;
    REMOTE_UNREADABLE = "remote_unreadable", Impaired;
    REMOTE_UNUSABLE = "remote_unusable", Degraded;
    REMOTE_UPLOAD_FAILING = "remote_upload_failing", Degraded;
    REMOTE_UPLOAD_LAGGING = "remote_upload_lagging", Degraded;
    REMOTE_URL_DIFFERS = "remote_url_differs", Notice;
    REPLACEMENT_BLOCKED = "replacement_blocked", Degraded, of_cluster;
    REPLACEMENT_PAUSED = "replacement_paused", Degraded, of_cluster;
    REPLICA_CORRUPT = "replica_corrupt", Degraded, alarm;
    REPLICA_DIVERGED = "replica_diverged", Notice, alarm;
    REPLICA_FAILED = "replica_failed", Degraded, alarm;
    REPLICAS_DISAGREE = "replicas_disagree", Impaired, alarm;
    RESTORE_POINT_STALE = "restore_point_stale", Degraded;
    RESTORE_UNFINISHED = "restore_unfinished", Notice;
    RPC_UNREACHABLE = "rpc_unreachable", Degraded;
    SCHEMA_REGISTRY_FULL = "schema_registry_full", Degraded;
    SCHEMA_REGISTRY_UNAVAILABLE = "schema_registry_unavailable", Impaired;
    SCHEMAS_MISSING = "schemas_missing", Notice;
    SEED_CONFLICT = "seed_conflict", Degraded, alarm;
    SHARE_DELAY_IGNORED = "share_delay_ignored", Notice;
    SHARE_DELAY_MALFORMED = "share_delay_malformed", Notice;
    SHARE_JOBS_UNREADABLE = "share_jobs_unreadable", Notice;
    SHARE_PARTITIONS_EXHAUSTED = "share_partitions_exhausted", Impaired;
    SHARE_RECORDS_EXPIRED = "share_records_expired", Notice;
    SHARE_RETENTION_NEAR = "share_retention_near", Notice;
    SHARE_STATE_FULL = "share_state_full", Impaired;
    SHARE_WAITING_FULL = "share_waiting_full", Notice;
    SNAPSHOT_LAST_COPY = "snapshot_last_copy", Notice;
    STRAY_REPLICAS = "stray_replicas", Notice, alarm;
    TRANSACTION_HANGING = "transaction_hanging", Impaired, alarm;
    UNDER_REPLICATED = "under_replicated", Degraded, counted;
    WAL_CORRUPT = "wal_corrupt", Notice, alarm;
    WAL_UNREADABLE = "wal_unreadable", Degraded, alarm;
    WRITES_STALLED = "writes_stalled", Impaired;
}

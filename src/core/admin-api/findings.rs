//! The table of health findings. A *finding* is one problem that a node reports, as shown by
//! `purlin cluster health`. The manual's list is generated from this table, and the alerts and the
//! tests are checked against it.

use super::health::{Finding, Impact};
use purlin_base::ordered::SortDyn as _;

/// One kind of finding.
#[derive(Debug, Clone, Copy)]
pub struct Code {
    /// The code's name, which must not change because it is also a metric label.
    pub name: &'static str,
    /// How severe the problem usually is.
    impact: Impact,
    /// Whether the finding reports loss, corruption, a bad disk, a wrong clock or leftover replica
    /// directories. Planned work, such as a rolling restart, must not cause such a finding.
    pub is_alarm: bool,
    /// Whether its message is about the whole cluster, whichever node reports it.
    pub is_cluster_wide: bool,
    /// Whether `cluster health` counts the affected partitions itself, instead of repeating the
    /// finding for each node.
    pub is_counted: bool,
}

impl Code {
    const fn new(name: &'static str, impact: Impact) -> Self {
        Self { name, impact, is_alarm: false, is_cluster_wide: false, is_counted: false }
    }

    const fn alarm(self) -> Self {
        Self { is_alarm: true, ..self }
    }

    /// Sets `is_cluster_wide`.
    const fn of_cluster(self) -> Self {
        Self { is_cluster_wide: true, ..self }
    }

    const fn counted(self) -> Self {
        Self { is_counted: true, ..self }
    }

    /// Looks a code up by its name. Returns `None` for a code of a later release.
    pub fn named(name: &str) -> Option<Self> {
        ALL.iter().copied().find(|code| code.name == name)
    }

    /// The same code with another impact, for a case that is milder than usual.
    #[must_use]
    pub const fn with_impact(self, impact: Impact) -> Self {
        Self { impact, ..self }
    }

    /// The remedy as plain text, followed by the manual's pages that it links to.
    pub fn cure(self) -> Option<String> {
        Some(to_plain_text(self.explanation()?.cure))
    }

    /// The command with which the remedy begins, if there is one.
    pub fn command(self) -> Option<&'static str> {
        self.explanation()?.command
    }

    fn explanation(self) -> Option<&'static Explanation> {
        EXPLANATIONS.iter().find(|row| row.code.name == self.name)
    }

    /// Makes a finding with this code. `message` gives the cause and the next step.
    pub fn finding(self, message: impl Into<String>) -> Finding {
        Finding { code: self.name.to_owned(), impact: self.impact, message: message.into() }
    }
}

/// What the manual says of a finding, in Markdown. Links start from the manual's reference folder.
#[derive(Debug, Clone, Copy)]
pub struct Explanation {
    pub code: Code,
    /// What the finding says about the node or the cluster.
    pub meaning: &'static str,
    /// The remedy: what the operator should do.
    pub cure: &'static str,
    /// The command with which the remedy begins, if there is one.
    command: Option<&'static str>,
}

/// Replaces each link by its text, and names the pages at the end.
fn to_plain_text(mut markdown: &str) -> String {
    let mut text = String::new();
    let mut pages = Vec::new();
    while let Some((before, rest)) = markdown.split_once('[')
        && let Some((label, rest)) = rest.split_once("](")
        && let Some((target, rest)) = rest.split_once(')')
    {
        text.extend([before, label]);
        pages.push(match target.strip_prefix("../") {
            Some(page) => format!("docs/{page}"),
            None => format!("docs/reference/{target}"),
        });
        markdown = rest;
    }
    text.push_str(markdown);
    if pages.is_empty() { text } else { format!("{text} See {}", pages.join(" and ")) }
}

/// Defines a `Code` constant for each row, and the lists `ALL` and `EXPLANATIONS`. After its name
/// and impact, a row names the methods of `Code` that set its flags.
macro_rules! table {
    ($($constant:ident = $name:literal, $impact:ident $(, $property:ident)* {
        meaning: $meaning:literal,
        cure: $cure:literal,
        $(command: $command:literal,)?
    })*) => {
        $(pub const $constant: Code = Code::new($name, Impact::$impact)$(.$property())*;)*
        pub static ALL: &[Code] = &[$($constant),*];
        pub static EXPLANATIONS: &[Explanation] = &[$(Explanation {
            code: $constant,
            meaning: $meaning,
            cure: $cure,
            command: table!(@optional $($command)?),
        }),*];
    };
    (@optional) => { None };
    (@optional $command:literal) => { Some($command) };
}

table! {
    ADDRESS_SHARED = "address_shared", Impaired, of_cluster {
        meaning: "Another live node advertises one of this node's client addresses, and \
            `purlin.advertised.proxy.enable` is not set.",
        cure: "[Give each node its own address](../operating/MONITORING.md#purlinaddressshared).",
    }
    BELOW_MIN_ISR = "below_min_isr", Impaired, counted {
        meaning: "A partition with a replica here has fewer in-sync replicas than \
            `min.insync.replicas`, so it refuses `acks=all`.",
        cure: "Start the missing nodes. If all run, [check the \
            follower](../operating/MONITORING.md#purlinunderreplicated).",
        command: "purlin topic describe TOPIC",
    }
    CLOCK_UNVERIFIED = "clock_unverified", Degraded {
        meaning: "The node can read no other clock.",
        cure: "Start the other nodes, or fix the network between the rpc ports.",
    }
    CLOCK_WRONG = "clock_wrong", Degraded, alarm {
        meaning: "The node's [clock](DURABILITY.md#clocks) disagrees with most other nodes.",
        cure: "Fix its time synchronisation.",
    }
    COMMITTED_TRUNCATED = "committed_truncated", Impaired, alarm {
        meaning: "The node truncated committed records that the leader lacks.",
        cure: "[Export the records](../operating/RECOVERY.md#recovering-discarded-records), and \
            acknowledge the loss.",
    }
    CONNECTIONS_EXHAUSTED = "connections_exhausted", Degraded {
        meaning: "The node refuses new clients: `max.connections` or its descriptor budget is \
            reached.",
        cure: "Look for a client that leaks connections. Otherwise raise `max.connections` or \
            the [open file limit](LIMITS.md#open-files).",
    }
    COORDINATOR_LOAD_FAILED = "coordinator_load_failed", Impaired, alarm {
        meaning: "A [malformed record](../using/TRANSACTIONS.md#health-findings) keeps a group \
            or transaction coordinator from serving.",
        cure: "[Remove the record](../using/TRANSACTIONS.md#health-findings).",
    }
    DEAD_LETTERS_BLOCKED = "dead_letters_blocked", Notice {
        meaning: "A share group's [dead letters](../using/QUEUES.md) cannot be written, so their \
            records wait.",
        cure: "[Fix the dead-letter topic, or name \
            another](../using/QUEUES.md#when-letters-cannot-be-written).",
    }
    DEAD_LETTERS_UNCHECKED = "dead_letters_unchecked", Notice {
        meaning: "A group's dead letters have no known user, so they have only the \
            [rights](RIGHTS.md#dead-letters) of anonymous clients.",
        cure: "Set their topic again.",
    }
    DEFAULTS_DIFFER = "defaults_differ", Notice {
        meaning: "The nodes' [defaults for retention, cleanup or expiry \
            differ](DURABILITY.md#differing-defaults).",
        cure: "Give every node the same value, or set it for the cluster.",
    }
    DISK_CROWDED = "disk_crowded", Notice, of_cluster {
        meaning: "A disk is [above its threshold](../operating/OPERATIONS.md#disks), and no \
            replica is moving off it.",
        cure: "Add a node, enlarge the disk or shorten retention.",
    }
    DISK_FULL = "disk_full", Unwritable, alarm {
        meaning: "Free space is down to the 64 MiB reserve, or a write failed for lack of space.",
        cure: "[Free space, or enlarge the disk](../operating/MONITORING.md#purlindiskfull).",
    }
    DISK_HUNG = "disk_hung", Unwritable, alarm {
        meaning: "A disk operation took longer than `purlin.disk.timeout.ms`. Time for which the \
            process was paused does not count.",
        cure: "[Check the device](../operating/MONITORING.md#purlindiskhung).",
    }
    DISK_SHEDDING = "disk_shedding", Notice, of_cluster {
        meaning: "Replicas are moving off a disk that is [above its \
            threshold](../operating/OPERATIONS.md#disks).",
        cure: "Wait.",
    }
    DISK_SLOW = "disk_slow", Degraded, alarm {
        meaning: "The node's [syncs are slow](NODES.md#slow-and-failed-disks), so it leaves the \
            ISRs that can do without it.",
        cure: "[Look for other load on the device](../operating/MONITORING.md#purlinslowfsync).",
    }
    ELECTION_WAITING = "election_waiting", Impaired {
        meaning: "A leaderless partition \
            [waits](../operating/RECOVERY.md#when-a-partition-waits) for the named replicas.",
        cure: "Start their nodes, or [accept a possible \
            loss](../operating/RECOVERY.md#if-the-absent-node-is-lost).",
    }
    FENCED = "fenced", Unready {
        meaning: "The controller has fenced the node.",
        cure: "Wait until it has caught up. If it lasts, check its CPU and the network between \
            the rpc ports.",
        command: "purlin node list",
    }
    GROUP_RECORDS_DELETED = "group_records_deleted", Notice {
        meaning: "Within the last hour, records were deleted before an [active \
            group](../operating/MONITORING.md#consumer-groups) had committed them.",
        cure: "Raise the topic's retention, and produce them again if the group needs them.",
    }
    GROUP_RETENTION_NEAR = "group_retention_near", Notice {
        meaning: "The next record of an [active group](../operating/MONITORING.md#consumer-groups) \
            has used up three quarters of its retention.",
        cure: "Raise the topic's retention, add consumers, or delete a group that is not used.",
    }
    HISTORY_FORKED = "history_forked", Impaired, alarm, of_cluster {
        meaning: "The cluster lost committed changes in a rollback, and the named node [has the \
            only copy](../operating/RECOVERY.md#a-forked-history).",
        cure: "[Export the records, and replace that \
            node](../operating/RECOVERY.md#a-forked-history).",
    }
    HTTP_REFUSING = "http_refusing", Degraded {
        meaning: "A client found the [HTTP port](LIMITS.md#http) full in the last minute.",
        cure: "Raise the limit on connections.",
    }
    LINK_BROKEN = "link_broken", Degraded {
        meaning: "The node needs a [relay](NODES.md#broken-links) to reach the named node. The \
            message names the relay.",
        cure: "Fix the network between the two rpc ports.",
    }
    MEMORY_SHORT = "memory_short", Notice, alarm {
        meaning: "The named clients or partitions [may add no more \
            state](LIMITS.md#state-that-applications-leave-behind), or take no more [idempotency \
            keys](../using/HTTP.md#retries).",
        cure: "[Delete unused state, or raise the \
            budget](../operating/CONFIGURATION.md#the-memory-budget). For keys, see [their \
            limit](LIMITS.md#http).",
    }
    METADATA_FAILED = "metadata_failed", Unready {
        meaning: "The node's member of the metadata quorum stopped.",
        cure: "Fix the cause and restart it.",
    }
    METADATA_MISMATCH = "metadata_mismatch", Degraded, alarm {
        meaning: "The node's metadata [differs from the \
            controller's](../operating/RECOVERY.md#stalled-or-diverged-metadata).",
        cure: "[Have it rebuild its \
            state](../operating/RECOVERY.md#stalled-or-diverged-metadata).",
    }
    METADATA_RECOVERING = "metadata_recovering", Degraded, alarm {
        meaning: "The node lost metadata, and does not vote until it has caught up.",
        cure: "Start the other voters. If most voters report it, [repair \
            one](../operating/RECOVERY.md#corrupt-records-without-a-healthy-peer).",
    }
    METADATA_STALLED = "metadata_stalled", Unready {
        meaning: "The node [does not apply committed \
            metadata](../operating/RECOVERY.md#stalled-or-diverged-metadata).",
        cure: "Read its log. Fix the disk, or upgrade the binary.",
    }
    METADATA_WRITE_BLOCKED = "metadata_write_blocked", Degraded {
        meaning: "A metadata write is overdue, or waits for space or a file descriptor.",
        cure: "Check the disk, its free space, and the [open file limit](LIMITS.md#open-files).",
    }
    MIRROR_FAILING = "mirror_failing", Degraded {
        meaning: "A [mirror](../operating/MIRRORS.md#when-the-source-changes) has failed to copy \
            for 10 s.",
        cure: "Fix the cause that `purlin mirror describe NAME` shows.",
    }
    MIRROR_FENCED = "mirror_fenced", Degraded {
        meaning: "Topics refuse writes, because [their standby has taken \
            over](MIRRORS.md#when-the-source-returns).",
        cure: "Keep the clients at the standby, and [fail \
            back](../operating/MIRRORS.md#return-to-the-main-site).",
    }
    MIRROR_INCOMPLETE = "mirror_incomplete", Notice {
        meaning: "A range of offsets was not copied, or [an item is left \
            out](MIRRORS.md#before-a-cut-over) and not waived.",
        cure: "Close the gap that `purlin mirror describe NAME` shows, or waive it.",
    }
    MIRROR_LAGGING = "mirror_lagging", Notice {
        meaning: "A copy is a minute behind.",
        cure: "[Check the network and the mirror's \
            rate](../operating/MONITORING.md#purlinmirrorlagging).",
    }
    MIRROR_SOURCE_OPEN = "mirror_source_open", Notice {
        meaning: "The source of a failover is not fenced: it is still unreachable, or this was a \
            rehearsal.",
        cure: "Keep the clients away from the source, or [fence \
            it](MIRRORS.md#when-the-source-returns).",
    }
    MIRROR_SOURCE_RETURNED = "mirror_source_returned", Degraded {
        meaning: "The source is back after a failover, and waits for the failback or cannot be \
            fenced.",
        cure: "Keep the clients away from the source, and [fail \
            back](../operating/MIRRORS.md#return-to-the-main-site).",
    }
    MIRROR_SOURCE_WRITTEN = "mirror_source_written", Degraded {
        meaning: "The source of a promoted topic got records that were not copied.",
        cure: "Move that producer, and send its records again.",
    }
    MIRROR_STOPPED = "mirror_stopped", Degraded {
        meaning: "A mirror has stopped a partition.",
        cure: "[Keep the copy, or take the source's \
            version](../operating/MIRRORS.md#when-the-source-changes).",
    }
    NO_CONTROLLER = "no_controller", Unready {
        meaning: "No controller has confirmed the node's session for two session timeouts.",
        cure: "[Start a majority of the voters](../operating/MONITORING.md#purlinquorumlost).",
        command: "purlin node list",
    }
    NODE_CORDONED = "node_cordoned", Notice {
        meaning: "The node is [cordoned](NODES.md#cordoned-nodes), so a topic that needs a replica \
            there cannot be created.",
        cure: "Unset `cordoned.log.dirs` for the node when that is no longer wanted.",
    }
    NODE_REPLACING = "node_replacing", Degraded, of_cluster {
        meaning: "A [dead node's](../operating/OPERATIONS.md#dead-nodes) replicas are being \
            rebuilt.",
        cure: "Wait. Then run `purlin node remove`, if the node is gone for good.",
    }
    NOT_SERVING = "not_serving", Unready {
        meaning: "The node is starting or stopping.",
        cure: "Wait. If it lasts, read `/readyz` and the node's log.",
    }
    OFFLINE = "offline", Impaired, counted {
        meaning: "A partition with a replica here has no leader, so it can be neither read nor \
            written.",
        cure: "Start the missing nodes. If all run, see [what the partition waits \
            for](../operating/RECOVERY.md#when-a-partition-waits).",
        command: "purlin topic describe TOPIC",
    }
    PARTITIONS_BLOCKED = "partitions_blocked", Degraded {
        meaning: "The node's partitions stayed locked for a second, so their findings are \
            unknown.",
        cure: "Check the disk's latency.",
    }
    PEER_ROLLED_BACK = "peer_rolled_back", Degraded, alarm {
        meaning: "Another node returned with less metadata than it once had.",
        cure: "Keep the other voters running while that node catches up, and check its disk.",
    }
    POSSIBLE_LOSS = "possible_loss", Notice, alarm {
        meaning: "A leader was elected without proof that its log was complete, or this node \
            then had to discard records. Or it stopped before a follower had its last `acks=1` \
            records.",
        cure: "[Export any discarded \
            records](../operating/RECOVERY.md#recovering-discarded-records), and acknowledge the \
            loss.",
    }
    RACK_CRITICAL = "rack_critical", Notice, of_cluster {
        meaning: "Losing the named rack would [stop writes or the \
            quorum](../operating/RACKS.md#what-health-checks), even with all other nodes in sync.",
        cure: "[Use three racks](../operating/RACKS.md#choosing-a-layout), and spread the \
            replicas and votes over them.",
    }
    RACK_DOWN = "rack_down", Degraded, of_cluster {
        meaning: "Every node of the named rack is fenced.",
        cure: "[Start its nodes, or remove them](../operating/RACKS.md#losing-a-zone) if they are \
            lost.",
    }
    RACK_MISSING = "rack_missing", Notice, of_cluster {
        meaning: "The named nodes have no rack, although others have one.",
        cure: "[Give each its rack](../operating/RACKS.md#giving-nodes-a-rack), and restart it.",
    }
    RACK_REPAIRING = "rack_repairing", Notice, of_cluster {
        meaning: "Replicas that [share a rack](../operating/RACKS.md#replicas-that-share-a-rack) \
            are being moved apart.",
        cure: "Wait.",
    }
    RACK_SHARED = "rack_shared", Notice, of_cluster {
        meaning: "Replicas of the named partitions share a rack although another holds fewer, \
            and cannot move now.",
        cure: "[Remove the obstacle](../operating/RACKS.md#replicas-that-share-a-rack) that the \
            message names.",
    }
    READ_ERRORS = "read_errors", Notice, alarm {
        meaning: "A read failed in the named logs since the node started. Peers repair the \
            records. It lasts until a restart.",
        cure: "Check the disk, and restart the node.",
    }
    READ_ONLY = "read_only", Unready {
        meaning: "The node has no quorum, and [serves the records that it knows to be \
            committed](../operating/RECOVERY.md#reads-without-a-quorum).",
        cure: "[Start a majority of the voters](../operating/MONITORING.md#purlinquorumlost).",
    }
    RECORDS_LOST = "records_lost", Impaired, alarm {
        meaning: "Offsets were given up, and consumers skip them.",
        cure: "[Tell the topic's users, and acknowledge the \
            loss](../operating/MONITORING.md#purlinrecordslost).",
    }
    RECORDS_UNREADABLE = "records_unreadable", Impaired, alarm {
        meaning: "A leader has a corrupt range, so consumers wait there.",
        cure: "Start a node with an intact replica, or [give the records \
            up](../operating/RECOVERY.md#corrupt-records-without-a-healthy-peer).",
    }
    RECOVERY_THROTTLED = "recovery_throttled", Notice {
        meaning: "A replication rate that was set holds up replicas that are out of sync.",
        cure: "Raise the rate that the message names, or delete it.",
    }
    REMOTE_AHEAD = "remote_ahead", Degraded {
        meaning: "The bucket has the work of [another copy of this \
            cluster](TIERING.md#copies-of-a-cluster), so this cluster writes only an objection \
            there, and keeps its records on disk.",
        cure: "[Adopt the bucket, or leave it](TIERING.md#copies-of-a-cluster).",
    }
    REMOTE_CATALOG_STALE = "remote_catalog_stale", Degraded {
        meaning: "For a minute, the controller could not bring the \
            [catalog](TIERING.md#the-restore-catalog) in the object store up to date.",
        cure: "Fix the cause in the message, such as the controller's access to the bucket.",
    }
    REMOTE_CLEANUP_FAILING = "remote_cleanup_failing", Notice {
        meaning: "The controller cannot remove the objects of deleted topics or old topic \
            snapshots, which still cost storage.",
        cure: "Check that the nodes may list and delete in the bucket.",
    }
    REMOTE_DELETION_UNSAVED = "remote_deletion_unsaved", Notice {
        meaning: "A deletion went ahead [before its records were \
            uploaded](../operating/TIERING.md#records-that-are-not-uploaded-yet), so it cannot \
            be fully undone. The warning ends with the grace period.",
        cure: "Nothing is needed, unless you want to [undo the \
            deletion](../operating/BACKUP.md#if-records-are-missing).",
    }
    REMOTE_DISPUTED = "remote_disputed", Degraded {
        meaning: "[Another copy of this cluster](TIERING.md#copies-of-a-cluster) needs the \
            bucket too, so this one deletes no records there.",
        cure: "[Separate the copy, or remove its objection](TIERING.md#copies-of-a-cluster).",
    }
    REMOTE_UNREADABLE = "remote_unreadable", Impaired {
        meaning: "A remote object is missing or corrupt, or its download fails. Consumers get an \
            error at that offset.",
        cure: "[Bring the object back](../operating/MONITORING.md#purlinremoteunreadable).",
    }
    REMOTE_UNUSABLE = "remote_unusable", Degraded {
        meaning: "The node cannot open the [object store](../operating/TIERING.md#failures), or \
            find its cluster's marker there, so it uploads nothing.",
        cure: "Check the URL, credentials and endpoint.",
    }
    REMOTE_UPLOAD_FAILING = "remote_upload_failing", Degraded {
        meaning: "Uploads or remote expiry fail, so records stay on the local disks.",
        cure: "[Restore access to the bucket](../operating/TIERING.md#failures) before the disks \
            fill.",
    }
    REMOTE_UPLOAD_LAGGING = "remote_upload_lagging", Degraded {
        meaning: "Uploads work, but have been behind for over 5 minutes.",
        cure: "[Check the upload rate and the \
            bandwidth](../operating/MONITORING.md#purlinuploadslagging).",
    }
    REMOTE_URL_DIFFERS = "remote_url_differs", Notice {
        meaning: "The nodes have [different values of \
            `purlin.remote.url`](SETTINGS.md#the-object-stores-url).",
        cure: "Give every node the same URL.",
    }
    REPLACEMENT_BLOCKED = "replacement_blocked", Degraded, of_cluster {
        meaning: "Some of a dead node's replicas cannot be rebuilt.",
        cure: "[Remove the obstacle](../operating/OPERATIONS.md#dead-nodes), most often by \
            joining a node.",
    }
    REPLACEMENT_PAUSED = "replacement_paused", Degraded, of_cluster {
        meaning: "Too many nodes [went down together](NODES.md#mass-outages) to replace them.",
        cure: "Start them, or run `purlin node remove` for those that are lost.",
    }
    REPLICA_CORRUPT = "replica_corrupt", Degraded, alarm {
        meaning: "A follower has a corrupt range that awaits repair.",
        cure: "Wait for the repair from a peer. Replace a disk that keeps corrupting data.",
    }
    REPLICA_DIVERGED = "replica_diverged", Notice, alarm {
        meaning: "In the last 24 hours, a replica here [differed from the \
            majority](DURABILITY.md#the-replica-audit), and is copied again.",
        cure: "[Check the node's disk and \
            memory](../operating/MONITORING.md#purlinreplicadiverged).",
    }
    REPLICA_FAILED = "replica_failed", Degraded, alarm {
        meaning: "A replica is offline after a failed write, sync or assertion, or could not be \
            opened.",
        cure: "Fix the cause that its log names. Restart the node.",
    }
    REPLICA_SLOW = "replica_slow", Notice {
        meaning: "Again and again, writes that the node leads have waited for the named follower, \
            or for the node's own disk, while the other replicas were fast. It ends 5 minutes after \
            the last such wait.",
        cure: "Check the disk, the network and the load of the named node.",
        command: "purlin cluster slow",
    }
    REPLICAS_DISAGREE = "replicas_disagree", Impaired, alarm {
        meaning: "A partition's replicas hold different records, and [no majority \
            decides](../operating/RECOVERY.md#replicas-that-disagree).",
        cure: "Start any missing replica, or [choose the replica to \
            keep](../operating/RECOVERY.md#replicas-that-disagree).",
    }
    RESTORE_POINT_STALE = "restore_point_stale", Degraded {
        meaning: "A [restore point](TIERING.md#restore-points) has been failing or uploading for \
            a minute, or points have left out the named topics for that long.",
        cure: "Bring back the leaders or the uploads of those topics.",
    }
    RESTORE_UNFINISHED = "restore_unfinished", Notice {
        meaning: "Topics reject writes until their [restore](../operating/BACKUP.md) finishes.",
        cure: "Repeat the command if it was interrupted.",
    }
    RPC_UNREACHABLE = "rpc_unreachable", Degraded {
        meaning: "Other nodes respond to this one, but cannot connect to its rpc port. The \
            controller fences such a node.",
        cure: "Check its firewall and its `--advertise-rpc`.",
    }
    SCHEMA_REGISTRY_FULL = "schema_registry_full", Degraded {
        meaning: "The registry is over 90% of its size limit.",
        cure: "[Delete versions permanently](../using/SCHEMAS.md#evolve-a-schema) that no record \
            uses.",
    }
    SCHEMA_REGISTRY_UNAVAILABLE = "schema_registry_unavailable", Impaired {
        meaning: "The [schema registry](REGISTRY.md) has no leader or cannot be loaded, or the \
            node's last call to it failed.",
        cure: "Start the nodes that hold `__purlin_schemas`.",
    }
    SCHEMAS_MISSING = "schemas_missing", Notice {
        meaning: "A topic validates records, but no schema was ever stored.",
        cure: "Register a schema, or turn the topic's validation off.",
    }
    SEED_CONFLICT = "seed_conflict", Degraded, alarm {
        meaning: "The node has created a cluster of its own, although [a seed belongs to \
            another](../operating/OPERATIONS.md#machines-in-different-clusters).",
        cure: "[Choose the cluster to \
            keep](../operating/OPERATIONS.md#machines-in-different-clusters), and join it.",
    }
    SHARE_DELAY_MALFORMED = "share_delay_malformed", Notice {
        meaning: "In the last hour, a job was not [delayed](../using/QUEUES.md#delayed-jobs) \
            because its header is no time.",
        cure: "Have the producer send epoch milliseconds, or RFC 3339 with a zone.",
    }
    SHARE_JOBS_UNREADABLE = "share_jobs_unreadable", Notice {
        meaning: "A queue's next job is [only in the bucket](QUEUES.md#tiered-topics), and \
            cannot be read.",
        cure: "[Restore access to the bucket](../operating/TIERING.md#failures).",
    }
    SHARE_PARTITIONS_EXHAUSTED = "share_partitions_exhausted", Impaired {
        meaning: "The node leads 20,000 pairs of share group and partition, and refuses more. \
            With ACLs, it is a warning from 15,000 on.",
        cure: "Delete unused share groups.",
    }
    SHARE_RECORDS_EXPIRED = "share_records_expired", Notice {
        meaning: "Retention, compaction or DeleteRecords removed unfinished jobs in the last \
            hour.",
        cure: "Have the producers send those jobs again. Add workers, or raise the retention.",
    }
    SHARE_RETENTION_NEAR = "share_retention_near", Notice {
        meaning: "[Retention](../using/QUEUES.md#retention) is about to delete unfinished jobs.",
        cure: "Add workers, or raise the retention.",
    }
    SHARE_STATE_FULL = "share_state_full", Impaired {
        meaning: "In the last minute, a coordinator refused delivery state because it holds too \
            much. It is only a warning if due times and keys were refused.",
        cure: "Delete unused share groups.",
    }
    SHARE_WAITING_FULL = "share_waiting_full", Notice {
        meaning: "So many jobs [wait](LIMITS.md#queues) in a partition that later ones are not \
            delivered.",
        cure: "The [metrics](METRICS.md#queues) show what they wait for. Fix that, or raise the \
            memory budget.",
    }
    SNAPSHOT_LAST_COPY = "snapshot_last_copy", Notice {
        meaning: "A log has lost records that an earlier [topic \
            snapshot](../operating/TIERING.md#compacted-topics) has.",
        cure: "Run the command in the message within the grace period.",
    }
    STRAY_REPLICAS = "stray_replicas", Notice, alarm {
        meaning: "The node keeps [directories that belong to no \
            replica](STORAGE.md#stray-directories).",
        cure: "Export the records that you need, and delete the directories.",
    }
    TRANSACTION_HANGING = "transaction_hanging", Impaired, alarm {
        meaning: "A transaction has been open for longer than `transaction.max.timeout.ms`, and \
            [blocks `read_committed` consumers](../using/TRANSACTIONS.md#health-findings).",
        cure: "[Find it, and abort it](../using/TRANSACTIONS.md#health-findings).",
        command: "purlin txn list --hanging",
    }
    UNDER_REPLICATED = "under_replicated", Degraded, counted {
        meaning: "A partition with a replica here has one that is out of sync. A replica that \
            a [move](../operating/OPERATIONS.md#partitions) adds in place of another does not count.",
        cure: "Start the missing nodes. If all run, [check the \
            follower](../operating/MONITORING.md#purlinunderreplicated).",
    }
    WAL_CORRUPT = "wal_corrupt", Notice, alarm {
        meaning: "A start found corruption in the [write-ahead \
            log](DURABILITY.md#the-write-ahead-log). Affected records have their own findings.",
        cure: "Check the disk, and move the saved files out of `DIR/quarantine`.",
    }
    WAL_UNREADABLE = "wal_unreadable", Degraded, alarm {
        meaning: "The node cannot read a file of the write-ahead log, so no replica opens. Its \
            log names the file.",
        cure: "Fix the disk. If other replicas have the records, you can [move that file \
            away](DURABILITY.md#faults-that-cost-only-availability).",
    }
    WRITES_STALLED = "writes_stalled", Impaired {
        meaning: "A write to a partition that the node leads has waited for 3 s, so the \
            partition counts as not writable. The message names the awaited replicas.",
        cure: "Check the disks and links of those replicas.",
    }
}

/// The most items that one finding names.
const FINDING_ITEMS_MAX: usize = 5;

/// Makes a finding that lists the first few of `items`. Its message has the form `what: items;
/// next`, where `next` is the remedy. Returns `None` if there are no items.
pub fn listing(code: Code, what: &str, mut items: Vec<String>, next: &str) -> Option<Finding> {
    items.sort_dyn();
    let omitted = items.len().saturating_sub(FINDING_ITEMS_MAX);
    items.truncate(FINDING_ITEMS_MAX);
    items.extend((omitted > 0).then(|| format!("and {omitted} more")));
    (!items.is_empty()).then(|| code.finding(format!("{what}: {}; {next}", items.join(", "))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cure_is_plain_text_that_names_its_page() {
        assert_eq!(
            to_plain_text(
                "Wait, or [fix it](../operating/TIERING.md#failures); see [its limit](LIMITS.md)."
            ),
            "Wait, or fix it; see its limit. See docs/operating/TIERING.md#failures and \
             docs/reference/LIMITS.md"
        );
        for code in ALL {
            assert!(code.cure().is_some_and(|cure| !cure.contains("](")), "{}", code.name);
        }
    }
}

//! Why a node does not start or did not stop well, in words for people: the cause, then the next
//! step. A *seed* is the address of a running node through which a new node joins. A node's
//! *identity* is its node id and cluster id, which `meta.properties` stores.

use super::release::PREVIOUS_RELEASE;
use purlin_base::types::ClusterId;
use purlin_base::types::text::shell_word;
use purlin_base::types::version::MetadataVersion;
use purlin_settings::config;
use std::io;
use std::path::PathBuf;

/// Why a node does not start, or did not stop cleanly.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// `node init` was run on a directory that holds a node already.
    #[error(
        "{} holds node {node_id} of cluster {cluster_id} already; \
         start it with: purlin node start --data-dir {}",
        .dir.display(), shell_word(.dir.display())
    )]
    AlreadyInitialised {
        /// The directory.
        dir: PathBuf,
        /// The node in it.
        node_id: String,
        /// Its cluster.
        cluster_id: String,
    },
    /// `node init` was run on a directory with files that are not ours.
    #[error(
        "{} is not empty, and holds no node ({found} is in the way); \
         choose another --data-dir, or empty this one", .dir.display()
    )]
    NotEmpty {
        /// The directory.
        dir: PathBuf,
        /// One of the entries.
        found: String,
    },
    /// `node start` was run on a directory that holds no node.
    #[error(
        "{} holds no node; make a new cluster with: purlin node init --data-dir {}; or let this \
         machine join one: purlin node join --seed HOST:PORT --data-dir {}",
        .dir.display(), shell_word(.dir.display()), shell_word(.dir.display())
    )]
    NotInitialised {
        /// The directory.
        dir: PathBuf,
    },
    /// `node start` was run on a directory whose join is unfinished.
    #[error(
        "the join of {} did not come to its end; go on with: purlin node join --seed HOST:PORT \
         --data-dir {}",
        .dir.display(), shell_word(.dir.display())
    )]
    JoinUnfinished {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory belongs to another node or cluster than asked for.
    #[error("{} belongs to {found}, not to {wanted}; check --data-dir and --node-id", .dir.display())]
    WrongIdentity {
        /// The directory.
        dir: PathBuf,
        /// What its `meta.properties` says.
        found: String,
        /// What was asked for.
        wanted: String,
    },
    /// `meta.properties` cannot be understood.
    #[error("{} is corrupt: {reason}; restore it from a backup of this node", .path.display())]
    BadIdentity {
        /// The file.
        path: PathBuf,
        /// What is wrong with it.
        reason: String,
    },
    /// The identity is there, but the metadata is gone.
    #[error(
        "{} holds a node's identity, but its metadata directory is gone; restore it from a \
         backup, or take the node out of its cluster and begin with an empty --data-dir",
        .dir.display()
    )]
    NoMetadata {
        /// The directory.
        dir: PathBuf,
    },
    /// Another process serves this directory.
    #[error(
        "{} is in use by {holder}; stop that process first, or choose another --data-dir",
        .dir.display()
    )]
    Locked {
        /// The directory.
        dir: PathBuf,
        /// The other process, as its lock file names it.
        holder: String,
    },
    /// The directory cannot be made or written.
    #[error(
        "data directory {} cannot be used: {error}; make it writable for this user, \
         or choose another --data-dir", .dir.display()
    )]
    DirNotUsable {
        /// The directory.
        dir: PathBuf,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// A listener's address is taken.
    #[error(
        "port taken: {address} is in use by another process; stop it, or choose another \
         address with --{flag}"
    )]
    PortTaken {
        /// The address.
        address: String,
        /// The flag that sets it.
        flag: &'static str,
    },
    /// A listener's address cannot be bound for another reason.
    #[error("cannot listen on {address}: {error}; choose another address with --{flag}")]
    CannotListen {
        /// The address.
        address: String,
        /// The flag that sets it.
        flag: &'static str,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// Settings that do not fit together.
    #[error(transparent)]
    Config(#[from] config::Error),
    /// No seed admitted the node in time.
    #[error(
        "no node admitted this one within {waited_s} s ({tried}); seeds are the rpc addresses of \
         running nodes, port 9192 by default: the `ready` line of each names it"
    )]
    NoSeedResponds {
        /// Each seed, with the result of asking it.
        tried: String,
        /// How long the seeds were tried.
        waited_s: u64,
    },
    /// The program at a seed's address is not a Purlin node.
    #[error("{0}; --seed takes the rpc address of a running node, as its `ready` line names it")]
    BadSeed(String),
    /// The seed's release and this one have no protocol in common.
    #[error("{cause}; {advice}")]
    OtherProtocol {
        /// The protocol versions of both sides.
        cause: String,
        /// Which of the two to upgrade.
        advice: &'static str,
    },
    /// Other nodes run an older release, and the cluster's metadata version is too old for this
    /// release to run beside them. Migrating the metadata would end the rolling upgrade.
    #[error(
        "{nodes}, and this release shares a cluster with an older one only at metadata version {}. \
         Either stop every node, and start them all with this release, which migrates the cluster \
         and has no rollback; or first upgrade one node at a time to release {}, and run `purlin \
         cluster upgrade finalize`. See docs/operating/UPGRADING.md",
        MetadataVersion::PREVIOUS,
        PREVIOUS_RELEASE
    )]
    OlderRelease {
        /// Which nodes run which release.
        nodes: String,
    },
    /// The flags or files that secure the node are wrong, or do not fit together.
    #[error("{cause}; {advice}")]
    Misuse { cause: String, advice: &'static str },
    /// `node init` was run, but a seed already belongs to a cluster.
    #[error(
        "the node at {seed} belongs to cluster {cluster_id} already, and a second cluster would be \
         made beside it; let this machine join: purlin node join --seed {seed} --data-dir {}; if a \
         second cluster is meant, leave that node out of --seed (PURLIN_SEED)", shell_word(.dir.display())
    )]
    ClusterExists {
        /// The seed that responded.
        seed: String,
        /// Its cluster.
        cluster_id: ClusterId,
        /// The directory that was to be the new cluster's first node.
        dir: PathBuf,
    },
    /// The cluster refuses the node.
    #[error("the cluster at {seed} does not let this node in: {reason}")]
    NotAdmitted {
        /// The seed that refused the node.
        seed: String,
        /// The reason for the refusal, with its remedy.
        reason: String,
    },
    /// The directory belongs to another cluster than its seeds.
    #[error(
        "{} has begun to join cluster {ours}, but the seed {seed} belongs to cluster {theirs}; \
         name a seed of the first, or start over with an empty --data-dir", .dir.display()
    )]
    OtherClusterSeed {
        /// The directory.
        dir: PathBuf,
        /// The seed that responded.
        seed: String,
        /// The directory's cluster.
        ours: ClusterId,
        /// The seed's cluster.
        theirs: ClusterId,
    },
    /// No controller was found.
    #[error(
        "no controller responded for {waited_s} s: {tried}; a majority of the voting nodes must run: \
         start them, and check that their rpc addresses can be reached from here"
    )]
    NoController {
        /// The nodes that were asked, with the results.
        tried: String,
        /// How long it waited.
        waited_s: u64,
    },
    /// The directory is no member of this cluster, and another start would not change that.
    #[error("the cluster does not take this node: {0}")]
    NotAMember(String),
    /// An operator or the cluster has removed this node.
    #[error("the cluster does not take this node: {0}")]
    Removed(String),
    /// The cluster does not take this node as a broker now: another process has its id.
    #[error("the cluster does not take this node: {0}")]
    NotRegistered(String),
    /// This node's member of the metadata's Raft group does not start.
    #[error("the metadata of this node does not start: {0}")]
    Metadata(String),
    /// A file of the node cannot be read.
    #[error("the data directory is corrupt: {0}")]
    Corrupt(String),
    /// The machine refuses a thread, a runtime or a signal handler.
    #[error("the system refuses {what}: {error}")]
    System {
        /// What was asked for.
        what: &'static str,
        /// The operating system's error.
        #[source]
        error: io::Error,
    },
    /// Something did not close cleanly: the next start recovers.
    #[error("the node stopped, but not cleanly: {0}; the next start checks its logs")]
    Unclean(String),
}

impl Error {
    /// The command's exit code: 2 if a restart cannot help (misuse, or a permanent refusal by the
    /// cluster), and 1 for other failures.
    #[must_use]
    pub fn exit_code(&self) -> u8 {
        match self {
            Self::AlreadyInitialised { .. }
            | Self::NotEmpty { .. }
            | Self::NotInitialised { .. }
            | Self::JoinUnfinished { .. }
            | Self::WrongIdentity { .. }
            | Self::OtherProtocol { .. }
            | Self::OlderRelease { .. }
            | Self::ClusterExists { .. }
            | Self::NotAdmitted { .. }
            | Self::OtherClusterSeed { .. }
            | Self::NotAMember(_)
            | Self::Removed(_)
            | Self::Misuse { .. }
            | Self::Config(_) => 2,
            _ => 1,
        }
    }
}

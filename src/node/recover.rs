//! Forced recovery of a stopped node's directory, after the metadata majority is gone for good.
//!
//! A recovery starts a new *generation* of the cluster: it has a new cluster id, and the metadata
//! of one surviving node (a `Survivor`). Planning changes no file. The caller holds the directory's
//! lock.

mod copy;

use super::data_dir::generation::{self, Generation};
use super::data_dir::{self, Joining};
use futures::future::join_all;
use purlin_backup::tier::read_heads;
use purlin_base::env::disk::{Disk, RealDisk};
use purlin_base::env::rng;
use purlin_base::ordered::{CollectTree as _, Tree};
use purlin_base::types::version::MetadataVersion;
use purlin_base::types::{ClusterId, IncarnationId, NodeId, TopicPartition};
use purlin_bucket::ConnectOptions;
use purlin_metadata::limits::recovery::FORCED_CALL_MS_MAX;
use purlin_metadata::state::bucket::{self, Adoption, Comparison};
use purlin_metadata::state::configs::{remote_url, tier};
use purlin_metadata::state::forced::{self, SurvivingData};
use purlin_metadata::state::{Node, Topic};
use purlin_metadata::{Admission, LogComparison, Survivor};
use purlin_rpc::{LocalIdentity, Pool};
use purlin_security::trust::Trust;
use purlin_settings::config::HostPort;
use purlin_storage::OfflineLogs;
use purlin_storage::checkpoint::MetaProperties;
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Why a recovery is refused: the cause and the next step.
#[derive(Debug)]
pub struct Refused(pub String, pub String);

fn refused<T>(cause: impl Into<String>, next: impl Into<String>) -> Result<T, Refused> {
    Err(Refused(cause.into(), next.into()))
}

/// What a recovery keeps and loses.
#[derive(Debug, Serialize)]
pub struct Plan {
    /// The node whose metadata the new generation starts from.
    pub node: NodeId,
    /// The cluster id before the recovery.
    pub cluster: String,
    /// The Raft term at the end of this node's metadata.
    pub metadata_term: u64,
    /// The Raft index at the end of this node's metadata.
    pub metadata_index: u64,
    /// Evidence that some of this node's metadata is corrupt or missing.
    pub metadata_faults: Vec<String>,
    /// The other nodes that stay members.
    pub survivors: Vec<NodeId>,
    /// The members that the recovery removes from the cluster.
    pub removed: Vec<NodeId>,
    /// Always true, because replication factors are restored as nodes join. Scripts read this
    /// field.
    restores_replication: bool,
    /// This node's replicas with corrupt or missing records.
    pub corrupt: Vec<String>,
    pub topics: Vec<TopicPlan>,
    /// Sentences that say what the tiered storage bucket adds to the recovery, or why it was not
    /// read.
    pub bucket: Vec<String>,
    /// The uploads that the recovery takes over. They are in the bucket, but not yet in this node's
    /// metadata.
    #[serde(skip)]
    adoptions: Vec<Adoption>,
}

/// One topic's partitions, grouped by what survives of their records: all of them (`kept`), a
/// replica that is out of date or corrupt (`stale`), or nothing (`lost`).
#[derive(Debug, Serialize)]
pub struct TopicPlan {
    pub topic: String,
    pub(crate) replication_factor: i16,
    pub kept: Vec<i32>,
    pub stale: Vec<i32>,
    pub lost: Vec<i32>,
}

/// A stopped node's data directory.
pub struct StoppedNode {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    identity: MetaProperties,
    /// The metadata version that the directory records.
    version: MetadataVersion,
    /// The certificates for TLS between nodes, if the cluster uses it.
    trust: Option<Arc<Trust>>,
}

impl StoppedNode {
    /// Reads the identity, after completing a recovery that was interrupted.
    pub fn open(root: &Path) -> Result<Self, Refused> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        generation::finish(&*disk, root).map_err(|error| unwritable_refusal(root, &error))?;
        match MetaProperties::read_versioned(&disk, root) {
            Ok(Some((identity, version))) => {
                let trust = Trust::load_for_stopped_node(root, identity.node_id)
                    .map_err(|error| Refused(error.0, "recover on another survivor".to_owned()))?;
                Ok(Self { disk, root: root.to_owned(), identity, version, trust })
            }
            Ok(None) => refused(format!("{} holds no node", root.display()), "check --data-dir"),
            Err(error) => refused(error.to_string(), "recover on another survivor"),
        }
    }

    pub fn identity(&self) -> &MetaProperties {
        &self.identity
    }

    /// Reads the metadata.
    pub fn metadata(&self) -> Result<Survivor, Refused> {
        let raft = data_dir::raft_dir(&self.root);
        let state = data_dir::state_dir(&self.root);
        let elsewhere = "recover on another survivor, or restore a backup";
        let survivor = Survivor::read(&*self.disk, &raft, &state, &self.identity)
            .map_err(|error| Refused(error, elsewhere.to_owned()))?;
        match survivor.state().node(self.identity.node_id) {
            Some(node) if !node.removed => Ok(survivor),
            Some(node) => {
                refused(format!("node {} was removed from the cluster", node.id), elsewhere)
            }
            None => refused(format!("{} holds no usable metadata", self.root.display()), elsewhere),
        }
    }

    /// Plans a new generation with this node, those in `keep`, and those that are running. With
    /// `verify`, every local log is checked for corruption, and `verify` is called with each
    /// partition's name before its log is checked.
    pub async fn plan(
        &self,
        survivor: &Survivor,
        keep: &[NodeId],
        verify: Option<&dyn Fn(&TopicPartition)>,
    ) -> Result<Plan, Refused> {
        let own = self.identity.node_id;
        let members = self.members(survivor, keep)?;
        let running = self.poll_members(survivor).await?;
        let mut survivors: BTreeSet<NodeId> = running.keys().chain(keep).copied().collect_tree();
        survivors.insert(own);
        let votes =
            |id| survivors.contains(&id) && running.get(&id) != Some(&LogComparison::Abstains);
        // A sole voter may recover although it is a quorum. It has no other way to give up a lost
        // node that held a partition's only replica.
        let sole_voter_drops = survivor.voters() == Tree::of([own]) && survivors != members;
        if survivor.is_quorum(votes) && !sole_voter_drops {
            let voters: BTreeSet<NodeId> =
                survivor.voters().intersection(&survivors).copied().collect_tree();
            return refused(
                format!(
                    "no recovery is needed: the surviving voters ({}) are a quorum",
                    list(&voters)
                ),
                "start them with `purlin node start`, then use `purlin node remove` for lost nodes",
            );
        }
        if let Some((newer, _)) = running.iter().find(|(_, log)| **log == LogComparison::Newer) {
            return refused(
                format!("node {newer} is running, and has newer metadata than node {own}"),
                format!("stop node {newer}, and recover there with --keep {own}"),
            );
        }
        let corrupt = verify.map(|show| self.corrupt_logs(show)).transpose()?.unwrap_or_default();
        Ok(self.plan_with_survivors(survivor, &members, survivors, &corrupt))
    }

    /// The members that this node knows, which must include those to `keep`.
    fn members(&self, survivor: &Survivor, keep: &[NodeId]) -> Result<BTreeSet<NodeId>, Refused> {
        let own = self.identity.node_id;
        let members: BTreeSet<NodeId> = survivor
            .state()
            .nodes()
            .filter(|node| !node.removed)
            .map(|node| node.id)
            .collect_tree();
        match keep.iter().find(|id| !members.contains(id)) {
            Some(unknown) => refused(
                format!("node {own} knows no node {unknown}; the members are {}", list(&members)),
                "check --keep, or run the command on a node with newer metadata",
            ),
            None => Ok(members),
        }
    }

    /// Builds the plan in which `survivors` stay and the other `members` are removed.
    fn plan_with_survivors(
        &self,
        survivor: &Survivor,
        members: &BTreeSet<NodeId>,
        survivors: BTreeSet<NodeId>,
        corrupt: &BTreeSet<TopicPartition>,
    ) -> Plan {
        let own = self.identity.node_id;
        let state = survivor.state();
        let (metadata_term, metadata_index) = survivor.position();
        Plan {
            node: own,
            cluster: self.identity.cluster_id.to_string(),
            metadata_term,
            metadata_index,
            metadata_faults: survivor.faults.clone(),
            removed: members.difference(&survivors).copied().collect(),
            restores_replication: true,
            corrupt: corrupt.iter().map(ToString::to_string).collect(),
            topics: state
                .topics()
                .map(|topic| self.plan_topic(topic, &survivors, corrupt))
                .collect(),
            survivors: survivors.into_iter().filter(|id| *id != own).collect(),
            bucket: Vec::new(),
            adoptions: Vec::new(),
        }
    }

    /// Reads the tiered storage bucket, and adds to the plan the uploads that this node's metadata
    /// does not list. `instance_credentials` allows using the cloud machine's own credentials.
    pub async fn read_bucket(
        &self,
        survivor: &Survivor,
        plan: &mut Plan,
        instance_credentials: bool,
    ) {
        let state = survivor.state();
        let Some(url) = remote_url::in_force(state) else { return };
        let prefix = state.bucket().prefix(self.identity.cluster_id);
        let options = ConnectOptions {
            instance_credentials,
            retry_timeout: Duration::from_millis(FORCED_CALL_MS_MAX),
        };
        match read_heads(url, options, prefix).await.map(|heads| Comparison::of(state, heads)) {
            Ok(Comparison { adoptions, effects, unknown, unadoptable }) => {
                let others = unknown.values().chain(unadoptable.values());
                (plan.adoptions, plan.bucket) = (adoptions, effects.sentences);
                plan.bucket.extend(others.map(|name| Comparison::advice(url, prefix, name)));
                let saved = state.topics().filter(|topic| tier::has_snapshots(state, &topic.name));
                plan.bucket.extend(saved.map(|topic| {
                    format!(
                        "the snapshot of {}",
                        Comparison::advice(url, prefix, topic.name.as_str())
                    )
                }));
            }
            Err(cause) => plan.bucket.push(format!(
                "uploads that this node has missed are left out, because {url} cannot be \
                 read: {cause}"
            )),
        }
    }

    /// Asks every other member, at its last known address, how its metadata log compares with this
    /// node's. Members that do not respond are left out.
    async fn poll_members(
        &self,
        survivor: &Survivor,
    ) -> Result<BTreeMap<NodeId, LogComparison>, Refused> {
        let MetaProperties { node_id, cluster_id, .. } = self.identity;
        let incarnation = IncarnationId(rng::id_bytes());
        let own = LocalIdentity { cluster_id, node_id, incarnation, rpc: self.address(survivor) };
        let pool = Pool::with_trust(own, self.trust.clone());
        let is_other = |node: &&Arc<Node>| !node.removed && node.id != node_id;
        let others: Vec<_> = survivor.state().nodes().filter(is_other).collect();
        let responses =
            join_all(others.iter().map(|node| survivor.compare(&pool, node.id, &node.rpc)));
        let mut running = BTreeMap::new();
        for (node, response) in others.iter().zip(responses.await) {
            match response {
                Ok(compared) => drop(running.insert(node.id, compared)),
                Err(purlin_rpc::Error::OtherCluster { theirs, .. })
                    if theirs.supersedes(cluster_id) =>
                {
                    return refused(
                        format!(
                            "the cluster was already recovered, and node {} serves it",
                            node.id
                        ),
                        format!("add --seed {} to rejoin it", node.rpc),
                    );
                }
                Err(
                    error @ (purlin_rpc::Error::Removed { .. } | purlin_rpc::Error::Refused { .. }),
                ) => {
                    return refused(error.to_string(), format!("recover on node {}", node.id));
                }
                // The node is asked again without TLS, because a running node must not be given up
                // for lost just because TLS fails.
                Err(error @ purlin_rpc::Error::Unreachable { .. }) if self.trust.is_some() => {
                    let identified = purlin_rpc::identify(&node.rpc, None).await;
                    if identified.is_ok_and(|identity| {
                        (identity.cluster_id, identity.node_id) == (cluster_id, node.id)
                    }) {
                        let next = format!("stop node {0}, and add --keep {0}", node.id);
                        return refused(format!("node {} is running, but {error}", node.id), next);
                    }
                }
                Err(_) => {}
            }
        }
        Ok(running)
    }

    /// This node's RPC address according to its metadata, or an empty string.
    fn address(&self, survivor: &Survivor) -> String {
        survivor
            .state()
            .node(self.identity.node_id)
            .map(|node| node.rpc.clone())
            .unwrap_or_default()
    }

    fn corrupt_logs(
        &self,
        show: &dyn Fn(&TopicPartition),
    ) -> Result<BTreeSet<TopicPartition>, Refused> {
        let logs = OfflineLogs::new(Arc::clone(&self.disk), &self.root)
            .map_err(|error| Refused(error.to_string(), "check the disk".to_owned()))?;
        let is_corrupt = |name: &&TopicPartition| {
            show(name);
            !logs.inspect(name).is_ok_and(|report| report.corruption.is_empty())
        };
        Ok(logs.partitions().iter().filter(is_corrupt).cloned().collect_tree())
    }

    fn plan_topic(
        &self,
        topic: &Topic,
        survivors: &BTreeSet<NodeId>,
        corrupt: &BTreeSet<TopicPartition>,
    ) -> TopicPlan {
        let mut plan = TopicPlan {
            topic: topic.name.to_string(),
            replication_factor: topic.replication_factor_intended(),
            kept: Vec::new(),
            stale: Vec::new(),
            lost: Vec::new(),
        };
        for (index, partition) in topic.partitions() {
            let name = TopicPartition::new(topic.name.clone(), index);
            let stored = self.disk.exists(&data_dir::logs_dir(&self.root).join(name.to_string()));
            let stored = stored.unwrap_or(false);
            let holds = |id| survivors.contains(&id) && (stored || id != self.identity.node_id);
            let intact =
                |id| holds(id) && !(id == self.identity.node_id && corrupt.contains(&name));
            match forced::surviving_data(partition, holds) {
                SurvivingData::Complete
                    if forced::surviving_data(partition, intact) != SurvivingData::Complete =>
                {
                    plan.stale.push(index.0);
                }
                SurvivingData::Complete => plan.kept.push(index.0),
                SurvivingData::Stale => plan.stale.push(index.0),
                SurvivingData::Lost => plan.lost.push(index.0),
            }
        }
        plan
    }

    /// Carries out a plan, and returns the new cluster id.
    pub fn recover(&self, survivor: &Survivor, plan: &Plan) -> Result<ClusterId, Refused> {
        let survivors = plan.survivors.iter().copied().chain([plan.node]).collect_tree();
        let mut state = forced::recover(survivor.state(), plan.node, &survivors);
        bucket::catch_up(&mut state, &plan.adoptions);
        let cluster_id = self.identity.cluster_id.next_generation(rng::id_bytes());
        let version = self.version.max(state.metadata_version());
        self.switch(cluster_id, version, None, |dir| {
            survivor.write_generation(&self.disk, dir, cluster_id, state)
        })?;
        Ok(cluster_id)
    }

    /// Asks the node at `seed` for its cluster id. For the error message, `kind` says whether that
    /// node was recovered, or separated from the cluster whose data it copied.
    async fn cluster_id_at(&self, seed: &HostPort, kind: &str) -> Result<ClusterId, Refused> {
        match purlin_rpc::identify(&seed.to_string(), self.trust.as_deref()).await {
            Ok(identity) => Ok(identity.cluster_id),
            Err(error) => refused(
                error.to_string(),
                format!("start the {kind} node first; --seed takes its rpc address"),
            ),
        }
    }

    /// The id of the recovered cluster at `seed`.
    pub async fn find_recovered(&self, seed: &HostPort) -> Result<ClusterId, Refused> {
        let ours = self.identity.cluster_id;
        let theirs = self.cluster_id_at(seed, "recovered").await?;
        if theirs == ours {
            let cause = format!("this node already belongs to the cluster at {seed}");
            refused(cause, "start it with `purlin node start`")
        } else if theirs.supersedes(ours) {
            Ok(theirs)
        } else {
            let cause = format!("cluster {theirs} at {seed} was not recovered from cluster {ours}");
            refused(cause, "give the rpc address of the node that was recovered")
        }
    }

    /// Moves this node and its records to the recovered cluster at `seed`, if the recovery kept
    /// this node as a member.
    pub async fn rejoin(&self, seed: &HostPort, cluster_id: ClusterId) -> Result<(), Refused> {
        // The next start announces the real address, so the old metadata need not be readable.
        let rpc = self.metadata().map(|survivor| self.address(&survivor)).unwrap_or_default();
        self.move_to(seed, cluster_id, rpc).await
    }

    /// As [`Self::rejoin`]. The cluster looks for this node at `rpc` until it starts.
    async fn move_to(
        &self,
        seed: &HostPort,
        cluster_id: ClusterId,
        rpc: String,
    ) -> Result<(), Refused> {
        let MetaProperties { node_id, directory_id, .. } = self.identity;
        let admission =
            Admission { directory: directory_id, wanted: Some(node_id), rpc: rpc.clone() };
        let address = seed.to_string();
        let call = purlin_metadata::admission_call(&admission);
        let within = Duration::from_millis(FORCED_CALL_MS_MAX);
        let retry = |cause: String| Refused(cause, "try again once the seed is ready".to_owned());
        let incarnation = IncarnationId(rng::id_bytes());
        let trust = self.trust.as_deref();
        let not_kept =
            "see \"A node that was not kept\" in docs/operating/RECOVERY.md for its records";
        let response =
            match purlin_rpc::admit(&address, incarnation, &rpc, call, within, trust).await {
                Ok((_, response)) => response,
                Err(purlin_rpc::Error::Removed { reason, .. }) => return refused(reason, not_kept),
                Err(error) => return Err(retry(error.to_string())),
            };
        match purlin_metadata::admission_response(&response)
            .map_err(|error| retry(error.to_string()))?
        {
            Ok(_) => {}
            Err(refusal) => return refused(refusal.message, not_kept),
        }
        let joining = Joining { directory_id, seeds: vec![seed.clone()] };
        self.switch(cluster_id, self.version, Some(joining), |_| Ok(()))
    }

    /// Moves the directory to the generation with `cluster_id`. `write_raft` writes the new
    /// generation's Raft files into the directory that it is given.
    fn switch(
        &self,
        cluster_id: ClusterId,
        version: MetadataVersion,
        joining: Option<Joining>,
        write_raft: impl FnOnce(&Path) -> io::Result<()>,
    ) -> Result<(), Refused> {
        let identity = MetaProperties { cluster_id, ..self.identity };
        let next = Generation { identity, version, joining };
        generation::switch(&self.disk, &self.root, &next, write_raft)
            .map_err(|error| unwritable_refusal(&self.root, &error))
    }
}

fn unwritable_refusal(root: &Path, error: &io::Error) -> Refused {
    let cause = format!("cannot write to {}: {error}", root.display());
    Refused(cause, "fix the disk, and repeat the command".to_owned())
}

/// Node ids, separated by commas.
pub fn list<'a>(ids: impl IntoIterator<Item = &'a NodeId>) -> String {
    ids.into_iter().map(NodeId::to_string).collect::<Vec<_>>().join(", ")
}

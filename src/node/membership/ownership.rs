//! Keeps a copy of a data directory out of its original's cluster. The directory stores the node's
//! rpc address. A node that starts at another address looks for a second process with its id, and
//! if it finds one, the directory is barred: a file bans it from starting. `metadata::ownership`
//! has the decision logic, and this file does the I/O.
//!
//! Invariant: a new address becomes the stored one only once the node has registered there. The
//! metadata cannot prove that registration, because its log may hold a registration that was never
//! committed.

mod search;

use super::peers::PoolPeers;
use crate::Error;
use crate::data_dir::{DataDir, address};
use futures::future::LocalBoxFuture;
use purlin_base::env::disk::Disk;
use purlin_base::env::spawn;
use purlin_base::types::text::shell_word;
use purlin_base::types::{IncarnationId, NodeId};
use purlin_metadata::Survivor;
use purlin_metadata::ownership::{AddressRecord, Start};
use purlin_rpc::Identity;
use purlin_security::trust::Trust;
use search::Search;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;
use tokio::net::TcpListener;

/// How long a process that is barred from starting responds to probes before it exits. If several
/// nodes' directories were copied and start together, another copy can then see that this node runs
/// twice. That copy thus detects the copying even if its own original is down.
const BARRED_EXIT_DELAY: Duration = Duration::from_secs(2);

/// How long a node waits for a response at its own advertised address, which it may be unable to reach.
const OWN_ADDRESS_WAIT: Duration = Duration::from_millis(500);

/// The process that wants to start.
pub(crate) struct StartingProcess {
    pub(crate) incarnation: IncarnationId,
    /// The rpc address that it advertises.
    pub(crate) address: String,
    /// Whether a setting names that address, which may then lead to another machine.
    pub(crate) is_address_given: bool,
    /// The configured addresses of other nodes, where the search for duplicates also asks.
    pub(crate) seeds: Vec<String>,
    /// What this node needs to authenticate connections between nodes, if they are secured.
    pub(crate) trust: Option<Arc<Trust>>,
}

/// A process's claim to the id in its directory, from its start until it has registered.
pub(crate) struct Ownership {
    disk: Arc<dyn Disk>,
    /// The path of the data directory.
    root: PathBuf,
    address: String,
    /// The stored address, and whether the directory is barred.
    record: AddressRecord<String>,
    /// The search for duplicates, present if the node starts at a new address.
    search: Option<Search>,
}

impl Ownership {
    /// Decides whether the node may vote in the metadata's Raft group. At a new address, it first
    /// searches for a duplicate: another process with the same node id.
    pub(crate) async fn check(
        dir: &DataDir,
        disk: Arc<dyn Disk>,
        applicant: StartingProcess,
        listener: &TcpListener,
    ) -> Result<Self, Error> {
        let root = dir.root().to_owned();
        let address = applicant.address.clone();
        let record = AddressRecord::new(None, false);
        let mut this = Self { disk, root, address, record, search: None };
        // A node that is initialising has just been given its id, so it cannot be a copy.
        if dir.is_initialising() {
            return Ok(this);
        }
        let own = Identity {
            cluster_id: dir.identity().cluster_id,
            node_id: dir.identity().node_id,
            incarnation: applicant.incarnation,
            version: env!("CARGO_PKG_VERSION").to_owned(),
        };
        if applicant.is_address_given {
            this.check_own_address(&own, applicant.trust.as_ref(), listener).await?;
        }
        if dir.joining().is_some() {
            return Ok(this);
        }
        let start_ban = address::read_start_ban(&*this.disk, &this.root)
            .map_err(|error| Error::DirNotUsable { dir: this.root.clone(), error })?;
        let mut stored = address::read(&*this.disk, &this.root);
        let mut members = BTreeMap::new();
        if stored.as_ref() != Some(&this.address) {
            members = stored_members(dir, Arc::clone(&this.disk)).await;
            stored = stored.or_else(|| members.get(&own.node_id).cloned());
        }
        let former_address = stored.clone().filter(|stored| !stored.is_empty());
        let peers = members.into_values().chain(former_address).collect();
        this.record = AddressRecord::new(stored, start_ban.is_some());
        let trust = applicant.trust.clone();
        let search = match this.record.start_at(&this.address) {
            Start::Proceed => return Ok(this),
            Start::Check => Ok(Search::new(&own, applicant.seeds, peers, applicant.trust)),
            Start::Refuse => Err(this.barred_error(&start_ban.unwrap_or_default())),
        };
        let deciding = async {
            let outcome = match search {
                Ok(search) => this.search_before_voting(search).await,
                Err(refusal) => Err(refusal),
            };
            if outcome.is_err() {
                tokio::time::sleep(BARRED_EXIT_DELAY).await;
            }
            outcome
        };
        tokio::select! {
            outcome = deciding => outcome?,
            () = purlin_rpc::respond_while_starting(listener, &own, trust.as_ref()) => {
                unreachable!("invariant: the port responds until it is dropped")
            }
        }
        Ok(this)
    }

    /// Checks who responds at the advertised address. A copy that keeps its original's settings
    /// advertises the stored address without being there.
    async fn check_own_address(
        &mut self,
        own: &Identity,
        trust: Option<&Arc<Trust>>,
        listener: &TcpListener,
    ) -> Result<(), Error> {
        let querying = purlin_rpc::who_responds(&self.address, trust.map(|trust| &**trust));
        let responder = tokio::select! {
            responder = tokio::time::timeout(OWN_ADDRESS_WAIT, querying) => responder.ok().flatten(),
            () = purlin_rpc::respond_while_starting(listener, own, trust) => None,
        };
        let Some(other) = responder.filter(|responder| responder.incarnation != own.incarnation)
        else {
            return Ok(());
        };
        if own.cluster_id.is_separated_from(other.cluster_id) {
            return Err(Error::NotAMember(format!(
                "it advertises {}, where a node of its original cluster runs, so its clients could \
                 write to that cluster. Give it its own --advertise and --advertise-rpc",
                self.address
            )));
        }
        if (other.cluster_id, other.node_id) != (own.cluster_id, own.node_id) {
            return Ok(());
        }
        // Another process with this node's id runs at the advertised address. The stored address is
        // cleared, so that the start ban holds wherever the directory starts.
        self.record = AddressRecord::new(Some(String::new()), false);
        Err(self.bar_directory(&format!("node {} also ran at {}", own.node_id, self.address)))
    }

    /// Searches for duplicates before the node votes, and keeps the search for `guard` to continue.
    async fn search_before_voting(&mut self, mut search: Search) -> Result<(), Error> {
        purlin_base::info!(
            stored = self.record.stored().map(String::as_str),
            rpc = self.address,
            "this node has a new address; checking that it is not a copy"
        );
        self.save("");
        if let Some(evidence) = search.before_voting().await {
            return Err(self.bar_directory(&evidence));
        }
        self.search = Some(search);
        Ok(())
    }

    /// Runs the registration. At a new address, any sign of a duplicate meanwhile bars the directory.
    pub(crate) async fn guard(
        &mut self,
        peers: &PoolPeers,
        registering: LocalBoxFuture<'_, Result<(), Error>>,
    ) -> Result<(), Error> {
        let Some(mut search) = self.search.take() else { return registering.await };
        let mut reports = peers.duplicate();
        let reported = async {
            // The sender lives as long as `peers`.
            let _ = reports.wait_for(Option::is_some).await;
        };
        let result = tokio::select! {
            biased;
            () = reported => Ok(()),
            evidence = search.until_found() => return Err(self.bar_directory(&evidence)),
            result = registering => result,
        };
        let report = reports.borrow().clone();
        report.map_or(result, |evidence| Err(self.bar_directory(&evidence)))
    }

    /// Makes this process's address the stored one.
    pub(crate) fn registered(&mut self) {
        self.record.registered_at(self.address.clone());
        self.save("");
    }

    /// Bars the directory, and returns the error for that. `evidence` describes the duplicate.
    fn bar_directory(&mut self, evidence: &str) -> Error {
        self.record.bar();
        self.save(evidence);
        self.barred_error(evidence)
    }

    /// Stores the record. A failure is only logged, because a full disk must not stop a node.
    fn save(&self, evidence: &str) {
        if let Err(error) = address::save(&*self.disk, &self.root, &self.record, evidence) {
            purlin_base::error!(%error, "cannot store this node's address, or that it is barred");
        }
    }

    /// Builds the error that tells the operator why the directory is barred, and what to do.
    fn barred_error(&self, evidence: &str) -> Error {
        let dir = shell_word(self.root.display());
        let stored = self.record.stored().filter(|stored| !stored.is_empty());
        let stored = stored.map_or("its original's machine", String::as_str);
        Error::NotAMember(format!(
            "its data directory is barred as a copy. It belongs at {stored}, and a start at \
             another address found two processes with one id: {evidence}. To make the copy a \
             cluster of its own, run `purlin node separate --data-dir {dir}`. If this directory is \
             to be the node, stop every duplicate for good, and run `purlin node confirm-move \
             --data-dir {dir}`"
        ))
    }
}

/// The members' addresses in the directory's metadata. If that cannot be read there are none, and
/// the start of the metadata reports why.
async fn stored_members(dir: &DataDir, disk: Arc<dyn Disk>) -> BTreeMap<NodeId, String> {
    let identity = dir.identity().clone();
    let raft_dir = dir.raft_dir();
    let state_dir = dir.state_dir();
    let reading = move || Survivor::read(&*disk, &raft_dir, &state_dir, &identity);
    let mut members = BTreeMap::new();
    if let Some(Ok(metadata)) = spawn::blocking("stored addresses", reading).await {
        let known = metadata.state().nodes().filter(|node| !node.removed && !node.rpc.is_empty());
        members.extend(known.map(|node| (node.id, node.rpc.clone())));
    }
    members
}

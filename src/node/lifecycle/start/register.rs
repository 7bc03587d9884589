//! The fourth stage of a start: the broker registers, opens its partitions and is unfenced.

use super::startup::{Outcome, Startup};
use crate::Error;
use crate::background::defaults;
use crate::data_dir;
use crate::lifecycle::Parts;
use crate::membership::broker::{Broker, ExitReason};
use crate::membership::clock::CheckedClock;
use crate::membership::ownership::Ownership;
use crate::membership::provisioning::Provisioner;
use crate::membership::{changes, version};
use crate::replicas::controller_requests;
use crate::replicas::reconcile::Reconciler;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_broker::handles::Handles;
use purlin_metadata::Admission;
use purlin_metadata::limits::REGISTRATION_MS_MAX;
use purlin_metadata::state::configs::voters;
use purlin_settings::broker;
use purlin_settings::config::BrokerConfig;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;

/// Registers the broker and opens its partitions. Returns the provisioner, or `None` if `interrupt`
/// completes first. The provisioner creates the topics and other resources that the settings
/// declare.
pub(super) fn register(
    startup: &mut Startup,
    ownership: &mut Ownership,
    parts: &mut Parts,
    handles: &Arc<Handles>,
    interrupt: impl Future<Output = ()>,
) -> Result<Option<Provisioner>, Error> {
    let mut interrupt = std::pin::pin!(interrupt);
    // `ownership` is this process's claim to the node id in its directory. Its `guard` watches for
    // another process with the same id during the registration.
    let registered = startup.control.block_on(async {
        let registering = Box::pin(register_broker(startup, &parts.metadata, &parts.broker));
        tokio::select! {
            () = &mut interrupt => Ok(false),
            result = ownership.guard(&parts.broker.peers, registering) => result.map(|()| true),
        }
    })?;
    if !registered {
        return Ok(None);
    }
    let is_new = startup.dir.is_initialising() || startup.dir.joining().is_some();
    let mut provisioner =
        Provisioner::new(startup.config.broker.provisions(), startup.dir.root(), is_new);
    startup.dir.mark_initialised()?;
    startup.dir.mark_joined()?;
    let reconciled = start_broker_tasks(startup, parts)?;
    ownership.registered();
    let preparing = async {
        await_unfenced(parts, &startup.checked_clock, reconciled).await?;
        // Declared topics are created before a client can create them with other settings.
        Box::pin(provisioner.attempt(handles)).await;
        Ok(Outcome::Ready)
    };
    let outcome = startup.control.block_on(async {
        tokio::select! {
            () = &mut interrupt => Ok(Outcome::Interrupted),
            error = parts.broker.ended() => Err(error),
            result = preparing => result,
        }
    })?;
    Ok(matches!(outcome, Outcome::Ready).then_some(provisioner))
}

/// Registers this process with the controller, under the node id in the directory.
async fn register_broker(
    startup: &Startup,
    metadata: &purlin_metadata::Handle,
    broker: &Broker,
) -> Result<(), Error> {
    let identity = startup.dir.identity();
    if startup.dir.is_initialising() {
        version::bootstrap(metadata).await?;
        // The first node of a new cluster admits itself, because no other node exists to do that.
        let admission = Admission {
            directory: identity.directory_id,
            wanted: Some(identity.node_id),
            rpc: startup.advertised_rpc.clone(),
        };
        let admitted = metadata.admit(admission).await;
        let outcome = admitted.map_err(|error| Error::Metadata(error.to_string()))?;
        outcome.map_err(|refusal| Error::NotRegistered(refusal.message))?;
    }
    // An existing member waits indefinitely. A new node's registration has a time limit, because
    // its failure suggests a wrong address.
    let is_new = startup.dir.is_initialising() || startup.dir.joining().is_some();
    broker.register(is_new.then_some(Duration::from_millis(REGISTRATION_MS_MAX))).await?;
    warn_if_voters_setting_ignored(&startup.config.broker, &metadata.image());
    let Some(security) = &startup.security else { return Ok(()) };
    let endpoints = startup.listeners.endpoints();
    security.provide_administrator(metadata, &startup.config.broker, &endpoints).await
}

/// Starts the tasks of a registered broker. The returned channel describes the last metadata image
/// that was applied to this node's partitions.
fn start_broker_tasks(
    startup: &Startup,
    parts: &mut Parts,
) -> Result<watch::Receiver<Option<Reconciled>>, Error> {
    let Parts { reconciler, notices, metadata, broker, stop_background, tasks, .. } = parts;
    let stop = || stop_background.clone();
    reconciler.fetchers.set_broker_epoch(broker.epoch());
    let interval = Duration::from_millis(startup.config.broker.heartbeat_interval_ms());
    tasks.push(
        startup.spawn_control("heartbeats", Arc::clone(broker).send_heartbeats(interval, stop())),
    );
    let recorder =
        version::VersionRecorder::new(&startup.dir, Arc::clone(&startup.disk), metadata.clone());
    recorder.record()?;

    let (reconciled, receiver) = watch::channel(None);
    let following =
        reconcile_each_image(Arc::clone(reconciler), Arc::clone(broker), reconciled, stop());
    let proposing = controller_requests::send_proposals(
        Arc::clone(&notices.controller_requests),
        Arc::clone(broker),
        Arc::clone(&reconciler.table),
        stop(),
    );
    let disk = Arc::clone(&startup.disk);
    let root = startup.dir.root().to_owned();
    tasks.extend([
        startup.spawn_control("disk reserve", data_dir::reserve::maintain(disk, root, stop())),
        startup.spawn_control("reconcile", following),
        startup
            .spawn_control("change log", changes::log(metadata.clone(), broker.node_id(), stop())),
        startup.spawn_control("petitions", proposing),
        startup.spawn_control("metadata version", recorder.follow(stop())),
    ]);
    Ok(receiver)
}

/// Waits until the partitions are open, the controller has unfenced this node, and the partitions
/// reflect that.
async fn await_unfenced(
    parts: &Parts,
    clock: &CheckedClock,
    mut reconciled: watch::Receiver<Option<Reconciled>>,
) -> Result<(), Error> {
    let ended = |_| Error::Metadata("the partitions could not be taken up".to_owned());
    parts.broker.seeds.refuse_separate_cluster(&parts.broker).await?;
    // The first reconciled image is at least as new as the registration.
    reconciled.wait_for(Option::is_some).await.map_err(ended)?;
    // Replicas that have lost records are reported to the controller first, or the node could be
    // elected for records that it has lost.
    parts.notices.controller_requests.wait_until_all_reported().await;
    // This node's default topic configs are published in the metadata before it accepts records.
    // Otherwise other nodes might delete those records by their own defaults, such as a shorter
    // retention.
    defaults::publish(&parts.reconciler, &parts.metadata).await;
    // The clock is compared with other nodes' clocks before the node assigns any timestamp.
    clock.wait_until_compared().await;
    parts.broker.set_ready();
    parts.broker.unfenced().await;
    // The heartbeat response can arrive before this node has applied the entry that unfences it.
    reconciled
        .wait_for(|reconciled| reconciled.is_some_and(|image| image.is_unfenced))
        .await
        .map_err(ended)?;
    Ok(())
}

/// Describes the newest metadata image that the reconciler has applied. The reconciler opens and
/// configures this node's partitions.
#[derive(Debug, Clone, Copy)]
struct Reconciled {
    /// Whether this node is unfenced in that image.
    is_unfenced: bool,
}

/// Warns if this node's setting for the metadata quorum's voters differs from the value that the
/// cluster has stored. The setting takes effect only when a cluster is created.
fn warn_if_voters_setting_ignored(settings: &BrokerConfig, image: &purlin_metadata::Image) {
    let key = broker::METADATA_VOTERS;
    if let Some(configured) = key.given(settings)
        && let Some(stored) = voters::stored(image.state())
        && configured != stored
    {
        purlin_base::warn!(
            "{key}={configured} has no effect, because the cluster has stored {stored}; remove the \
             setting, or run `purlin quorum set-voters {configured}`"
        );
    }
}

/// Applies each new metadata image to the partitions, until the shutdown.
async fn reconcile_each_image(
    reconciler: Arc<Reconciler>,
    broker: Arc<Broker>,
    reconciled: watch::Sender<Option<Reconciled>>,
    mut shutdown: Shutdown,
) {
    let mut updates = broker.metadata.subscribe();
    loop {
        let next = tokio::select! {
            () = shutdown.wait() => return,
            next = updates.next() => next,
        };
        let Some((image, delta)) = next else { return };
        let is_unfenced = image.is_alive(broker.node_id());
        if image.state().node(broker.node_id()).is_some_and(|node| node.removed) {
            let reason = format!("node {} was removed from the cluster", broker.node_id());
            broker.require_exit(ExitReason::Removed(reason));
        }
        let worker = Arc::clone(&reconciler);
        let applied_count = image.applied_count();
        let done = spawn::blocking("reconcile", move || worker.apply(&image, &delta)).await;
        if done.is_none() {
            purlin_base::error!("the partitions no longer follow the metadata; restart the node");
            return;
        }
        broker.metadata.set_reconciled(applied_count);
        reconciled.send_replace(Some(Reconciled { is_unfenced }));
    }
}

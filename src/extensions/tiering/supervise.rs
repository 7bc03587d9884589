//! Connects to the bucket, and keeps one task for each tiered partition that this node leads.
//!
//! A cluster writes under its own *prefix* in the bucket. Before a node writes, it must find the
//! *marker*, an object that shows that all nodes reach the same bucket, and verify the *claim*, a
//! random number that marks this cluster as the writer. If another copy of the cluster, such as one
//! started from clones of its disks, has written there, the node is *fenced*. It then writes only a
//! *dispute*, an object that asks that copy to delete nothing.

use super::handle::TaskSettings;
use super::service::BucketAccess;
use super::{Error, Tiering, leader};
use crate::limits::{BACKOFF_MS_MAX, CHECK_INTERVAL_MS, RETRY_MS, ROUNDS_MAX, THREADS_MAX};
use futures::future::BoxFuture;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_base::metrics;
use purlin_base::types::memory::Pool;
use purlin_base::types::tier::{ATTACH_MARKER, TierSettings};
use purlin_base::types::{ClusterId, PartitionId};
use purlin_broker::handles::Handles;
use purlin_bucket::{Bucket, ConnectOptions};
use purlin_metadata::Image;
use purlin_remote::Store;
use purlin_settings::broker::REMOTE_CACHE_BYTES;
use std::collections::BTreeMap;
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};
use tokio::sync::watch;
use tokio::task::{AbortHandle, JoinHandle};
use tokio::time::{Instant, sleep, timeout};

/// The time between two attempts of a fenced node to regain the bucket.
const FENCED_RETRY_MS: u64 = 60_000;

/// The runtime for requests to the bucket, since signing and checking an object takes too long for
/// the threads that serve clients. It starts only in a cluster that uses tiering.
#[derive(Default)]
struct TieringRuntime(Option<Runtime>);

impl TieringRuntime {
    fn start_or_get_handle(&mut self) -> io::Result<Handle> {
        if let Some(runtime) = &self.0 {
            return Ok(runtime.handle().clone());
        }
        let recorder = metrics::current();
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let runtime = Builder::new_multi_thread()
            .on_thread_start(move || {
                metrics::install(recorder.clone());
                spawn::allow_handover();
            })
            .thread_name("purlin-remote")
            .worker_threads(cores.min(THREADS_MAX))
            .max_blocking_threads(ROUNDS_MAX)
            .enable_all()
            .build()?;
        Ok(self.0.insert(runtime).handle().clone())
    }
}

impl Drop for TieringRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Starts this node's part in tiering, on the current runtime.
///
/// It connects to the bucket when `may_run` turns true, and ends with the node's shutdown.
pub fn start(
    host: &Handles,
    mut may_run: watch::Receiver<bool>,
) -> (Arc<Tiering>, JoinHandle<Option<()>>) {
    let tiering = Tiering::new(Arc::clone(&host.core), Arc::new(host.metadata.clone()));
    let running = Arc::clone(&tiering).run(host.stop.clone());
    let task = spawn::spawn("tiering", async move {
        let may_run = may_run.wait_for(|may_run| *may_run).await.is_ok();
        if may_run {
            running.await;
        }
    });
    (tiering, task)
}

impl Tiering {
    /// Runs until the shutdown.
    pub fn run(self: Arc<Self>, stop: Shutdown) -> BoxFuture<'static, ()> {
        Box::pin(self.run_unboxed(stop))
    }

    async fn run_unboxed(self: Arc<Self>, mut stop: Shutdown) {
        tokio::select! {
            biased;
            () = stop.wait() => {}
            () = self.commits.run(&*self.metadata) => {}
            () = self.supervise() => {}
        }
        self.leaders.lock().clear();
    }

    /// This node's tiering settings. Unless the cache size is given, it follows the memory budget.
    pub(super) fn settings(&self, image: &Image) -> TierSettings {
        let mut settings = image.tier_settings(self.host.node, &self.host.statics());
        if REMOTE_CACHE_BYTES.given(&self.host.config).is_none() {
            settings.cache_bytes =
                self.host.config.memory_budget().share(Pool::REMOTE_CACHE) as u64;
        }
        settings
    }

    /// Records why the bucket cannot be used, or with `None` that there is no such problem.
    fn set_problem(&self, problem: Option<String>) {
        let mut access = self.access.lock();
        if let (None, Some(problem)) = (&access.problem, &problem) {
            purlin_base::warn!(problem, "the bucket cannot be used");
        }
        access.problem = problem;
    }

    /// Records that another copy of the cluster has written to the bucket, which invalidates this
    /// node's claim.
    pub(super) fn set_fenced(&self, cause: &str) {
        let mut access = self.access.lock();
        if access.fenced.replace(cause.to_owned()).is_none() {
            purlin_base::error!(
                cause,
                "the bucket is ahead of this cluster; see `purlin cluster health`"
            );
        }
        (access.is_claim_verified, access.problem) = (false, None);
    }

    /// Calls `reconcile` after changes of the metadata, and periodically. Never returns.
    async fn supervise(self: &Arc<Self>) {
        let mut tiering_runtime = TieringRuntime::default();
        let mut connection = None;
        loop {
            let image = self.metadata.image();
            let started_at = Instant::now();
            if let Err(error) = self.reconcile(&image, &mut tiering_runtime, &mut connection) {
                self.set_problem(Some(format!("cannot start threads: {error}")));
            }
            let applied = image.applied_count();
            drop(image);
            // `reconcile` passes over all topics. The pause is at least 20 times as long as that
            // took, so that the passes use at most about 5% of a core.
            sleep(Duration::from_millis(CHECK_INTERVAL_MS / 5).max(started_at.elapsed() * 20))
                .await;
            self.metadata.changed(applied, Duration::from_millis(BACKOFF_MS_MAX)).await;
        }
    }

    /// Brings the connection and the partitions' tasks in line with `image`.
    fn reconcile(
        self: &Arc<Self>,
        image: &Image,
        tiering_runtime: &mut TieringRuntime,
        connection: &mut Option<AbortHandle>,
    ) -> io::Result<()> {
        let settings = self.settings(image);
        let wanted_tasks = self.task_settings(image, &settings);
        if settings.url.is_none() && wanted_tasks.is_empty() && tiering_runtime.0.is_none() {
            return Ok(());
        }
        let is_simulated = self.metadata.simulated_bucket().is_some();
        let runtime =
            if is_simulated { Handle::current() } else { tiering_runtime.start_or_get_handle()? };
        self.points.maintain(image, self.host.node);
        let _runtime_guard = runtime.enter();
        self.remote.maintain(&settings);
        if settings.url != self.access.lock().url {
            connection.take().inspect(AbortHandle::abort);
            *self.access.lock() =
                BucketAccess { url: settings.url.clone(), ..BucketAccess::default() };
            *connection = settings.url.clone().map(|url| {
                let connecting = Arc::clone(self).connect(url, settings.instance_credentials);
                spawn::spawn("bucket", connecting).abort_handle()
            });
        }
        if settings.url.is_none() {
            let is_needed =
                wanted_tasks.values().any(|task_settings| task_settings.config.is_some());
            self.set_problem(is_needed.then(|| "no node sets purlin.remote.url".to_owned()));
        }
        let mut leaders = self.leaders.lock();
        leaders.retain(|key, leader| {
            wanted_tasks.get(key).is_some_and(|task_settings| leader.update(*task_settings))
        });
        for (key, task_settings) in wanted_tasks {
            leaders
                .entry(key)
                .or_insert_with(|| leader::start(Arc::clone(self), key, task_settings));
        }
        Ok(())
    }

    /// The settings of each partition that needs a tiering task on this node.
    fn task_settings(
        &self,
        image: &Image,
        settings: &TierSettings,
    ) -> BTreeMap<PartitionId, TaskSettings> {
        let TierSettings { upload_interval_ms, sweep_interval_ms, grace_ms, .. } = *settings;
        let mut wanted_tasks = BTreeMap::new();
        let statics = self.host.statics();
        for topic in image.topics() {
            let config = image.tier_config(topic, self.host.node, &statics);
            // Here `marker` is the topic's config `purlin.restore`. It begins with `ATTACH_MARKER`
            // while the topic is being restored from the bucket, and nothing is uploaded meanwhile.
            let marker = || image.running_restore(&topic.name).unwrap_or_default();
            if (config.is_none() && !topic.has_tier()) || marker().starts_with(ATTACH_MARKER) {
                continue;
            }
            for (index, committed) in topic.partitions() {
                if committed.leader == Some(self.host.node) {
                    let epoch = committed.leader_epoch;
                    let task_settings = TaskSettings {
                        epoch,
                        config,
                        upload_interval_ms,
                        sweep_interval_ms,
                        grace_ms,
                    };
                    wanted_tasks.insert(PartitionId::new(topic.id, index), task_settings);
                }
            }
        }
        wanted_tasks
    }

    /// Opens the bucket, and verifies the claim again whenever it becomes invalid. Never returns.
    async fn connect(self: Arc<Self>, url: String, instance_credentials: bool) {
        let retry_timeout = Duration::from_millis(RETRY_MS);
        let options = ConnectOptions { instance_credentials, retry_timeout };
        let bucket = loop {
            match self.metadata.simulated_bucket().map_or_else(|| Bucket::open(&url, options), Ok) {
                Ok(bucket) => break bucket,
                Err(problem) => self.set_problem(Some(problem)),
            }
            sleep(Duration::from_millis(BACKOFF_MS_MAX)).await;
        };
        // The store is made available for reads before the marker is found. Reads verify what they
        // get, so a wrong bucket cannot give them wrong records.
        let store = self.remote.connect(bucket, options, Handle::current());
        self.access.lock().link = Some(store.clone());
        let mut held_prefix = None;
        loop {
            let prefix = self.wait_for_claim(&store, held_prefix).await;
            held_prefix = Some(prefix);
            *self.access.lock() = BucketAccess {
                url: Some(url.clone()),
                link: Some(store.clone()),
                is_claim_verified: true,
                ..BucketAccess::default()
            };
            let is_claim_invalid =
                || self.store().is_err() || self.metadata.image().bucket_prefix() != prefix;
            tokio::select! {
                biased;
                () = self.collect_topics(&store) => {}
                () = self.watch(&store, prefix) => {}
                () = until(is_claim_invalid) => self.access.lock().is_claim_verified = false,
            }
        }
    }

    /// Waits until this node may write to the bucket, and returns the prefix for which that holds.
    /// `held_prefix` is the prefix that it last wrote under.
    async fn wait_for_claim(&self, store: &Store, held_prefix: Option<ClusterId>) -> ClusterId {
        let mut pause_ms = CHECK_INTERVAL_MS / 5;
        let mut tried_prefix = held_prefix;
        loop {
            let before = self.metadata.image();
            let prefix = before.bucket_prefix();
            if tried_prefix != Some(prefix) {
                if let Some(former_prefix) = tried_prefix.replace(prefix) {
                    self.withdraw_dispute_after_leaving(store, former_prefix).await;
                }
                self.competitors.forget();
            }
            let verification = async {
                self.find_or_write_marker(store).await?;
                self.verify_and_claim(store).await?;
                self.withdraw_dispute(store, prefix).await
            };
            match verification.await {
                Ok(()) => return prefix,
                Err(Error::Fenced(cause)) => {
                    self.set_fenced(&cause);
                    self.stay_fenced(store, &before, held_prefix == Some(prefix)).await;
                    pause_ms = CHECK_INTERVAL_MS / 5;
                }
                // The attempt is repeated without recording a problem, because the health report
                // shows a missing metadata quorum separately.
                Err(Error::Metadata(_) | Error::Superseded) => {}
                // A missing marker is not reported at first, because the controller may be about to
                // write it.
                Err(Error::Refused(_)) if pause_ms < BACKOFF_MS_MAX => {}
                Err(error) => self.set_problem(Some(error.to_string())),
            }
            sleep(Duration::from_millis(pause_ms)).await;
            pause_ms = (2 * pause_ms).min(BACKOFF_MS_MAX);
        }
    }

    /// Keeps a dispute in the bucket, until it is time to compare the bucket with the metadata
    /// again. `lost_bucket_while_running` is true if this process could write under the same prefix
    /// earlier.
    async fn stay_fenced(&self, store: &Store, before: &Image, lost_bucket_while_running: bool) {
        let ends = Instant::now() + Duration::from_millis(FENCED_RETRY_MS);
        let is_over = || {
            Instant::now() >= ends
                || self.metadata.image().state().bucket() != before.state().bucket()
        };
        let mut has_failed = false;
        loop {
            let since = Instant::now();
            let failure =
                self.dispute(store, before.bucket_prefix(), lost_bucket_while_running).await.err();
            if let Some(error) = failure.as_ref().filter(|_| !has_failed) {
                purlin_base::warn!(%error, "cannot object in the bucket, so the other copy of this cluster may delete records there");
            }
            has_failed = failure.is_some();
            let retry_ms = if has_failed { BACKOFF_MS_MAX } else { FENCED_RETRY_MS };
            sleep(Duration::from_millis(CHECK_INTERVAL_MS / 5)).await;
            let due = until(|| is_over() || self.is_claim_read_due(since));
            let _ = timeout(Duration::from_millis(retry_ms), due).await;
            if is_over() {
                return;
            }
        }
    }

    /// Checks that the bucket has the marker, and writes it if this node is the controller and
    /// nothing was uploaded yet. A node with a wrong endpoint, or a directory that is not shared,
    /// would upload where the others cannot read. So one node writes a marker before the first
    /// upload, and all must see it.
    async fn find_or_write_marker(&self, store: &Store) -> Result<(), Error> {
        let cluster = self.metadata.image().bucket_prefix();
        let name = format!("{cluster}/owner");
        // If the bucket is a local directory, other users of the machine are kept out of the
        // prefix. Each write restricts the directory's permissions too, but a cluster that writes
        // nothing would leave the objects that are already there readable.
        store.bucket().close_to_others(&cluster.to_string()).await;
        if store.get(&name).await?.is_some() {
            return Ok(());
        }
        let may_write = || {
            let image = self.metadata.image();
            let mut pointers = image.topics().flat_map(|topic| topic.pointers());
            image.controller() == Some(self.host.node)
                && pointers.all(|pointer| pointer.cluster != cluster)
        };
        if may_write() && self.commits.submit(Vec::new()).await.is_ok() && may_write() {
            return Ok(store.put(&name, vec![format!("{cluster}\n").into()]).await?);
        }
        Err(Error::Refused(format!(
            "the bucket lacks this cluster's marker {name}; every node must reach the same bucket"
        )))
    }
}

/// Polls `is_done` until it returns true.
async fn until(is_done: impl Fn() -> bool) {
    while !is_done() {
        sleep(Duration::from_millis(CHECK_INTERVAL_MS)).await;
    }
}

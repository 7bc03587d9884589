//! Watches this node's disk, and reports its faults to the controller in the broker's heartbeats.
//! It also disconnects clients once other nodes have taken over this node's partitions.
//!
//! It has a thread of its own and takes no partition lock: a hung disk can block every async worker.

use super::disk_state::{DiskState, Observation};
use super::readiness::Readiness;
use super::sync_speed::SyncSpeed;
use crate::vitals::DiskFault;
use purlin_base::env::disk::{Disk, OpenMode};
use purlin_base::env::disk_watch::Activity;
use purlin_base::env::shutdown::Shutdown;
use purlin_base::env::spawn;
use purlin_broker::kafka::ClientSockets;
use purlin_settings::broker::DISK_TIMEOUT_MS;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak, mpsc};
use std::time::Duration;

/// Milliseconds between two checks of the disk.
const DISK_CHECK_MS: u64 = 500;

/// The file that a probe writes and removes, to test whether the disk takes writes.
const PROBE_FILE: &str = "disk-probe";

/// Starts monitoring the data directory `root`, until the shutdown.
pub(crate) fn start(
    readiness: &Arc<Readiness>,
    root: PathBuf,
    activity: Arc<Activity>,
    clients: Arc<ClientSockets>,
    shutdown: Shutdown,
) -> io::Result<()> {
    let (requests, requested) = mpsc::sync_channel(0);
    let (finished, results) = mpsc::sync_channel(1);
    let disk = Arc::clone(&readiness.reconciler.disk);
    spawn::thread("disk-probe", move || {
        for write in requested {
            let _ = finished.try_send(probe(&*disk, &root, write));
        }
    })?;
    let state = DiskState::default();
    let monitor = Monitor {
        activity,
        clients,
        requests,
        results,
        state,
        speed: SyncSpeed::default(),
        available_bytes: u64::MAX,
    };
    let readiness = Arc::downgrade(readiness);
    spawn::thread("disk-monitor", move || monitor.run(&readiness, &shutdown)).map(drop)
}

/// Returns the free bytes. With `write`, first makes one block durable.
fn probe(disk: &dyn Disk, root: &Path, write: bool) -> io::Result<u64> {
    if write {
        let path = root.join(PROBE_FILE);
        let file = disk.open(&path, OpenMode::CreateOrTruncate)?;
        let written = file.write_all_at(&[1; 4096], 0).and_then(|()| file.sync_data());
        drop(file);
        disk.remove_file(&path).and(written)?;
    }
    Ok(disk.space(root).map_or(u64::MAX, |space| space.available_bytes))
}

/// The state of the monitoring thread.
struct Monitor {
    /// Measures the node's disk operations, such as how long its syncs take.
    activity: Arc<Activity>,
    /// The open client connections, which the monitor can close.
    clients: Arc<ClientSockets>,
    /// Asks the probe thread to measure the free space, and with `true` to test a write first. It
    /// accepts a request only while no probe is in flight.
    requests: mpsc::SyncSender<bool>,
    /// The result of each probe: the free bytes, or the error of its write.
    results: mpsc::Receiver<io::Result<u64>>,
    /// Decides from the observations whether the disk has a fault.
    state: DiskState,
    /// Decides from the sync times whether the disk is slow.
    speed: SyncSpeed,
    /// The free space at the latest successful probe, or `u64::MAX` before the first.
    available_bytes: u64,
}

impl Monitor {
    fn run(mut self, readiness: &Weak<Readiness>, shutdown: &Shutdown) {
        while let Some(readiness) = readiness.upgrade().filter(|_| !shutdown.has_begun()) {
            self.check(&readiness);
            drop(readiness);
            std::thread::sleep(Duration::from_millis(DISK_CHECK_MS));
        }
    }

    fn check(&mut self, readiness: &Readiness) {
        let ms = |span: Duration| u64::try_from(span.as_millis()).unwrap_or(u64::MAX);
        let image = readiness.metadata.image();
        let node = readiness.broker.node_id();
        let statics = readiness.reconciler.statics();
        let configs = image.config_layers(None, node, &statics);
        let probed = self.results.try_recv().ok().and_then(Result::ok);
        if let Some(bytes) = probed {
            self.available_bytes = bytes;
            readiness.vitals.conditions.lock().usable_bytes =
                bytes.saturating_sub(purlin_storage::limits::DISK_RESERVE_BYTES);
        }
        let sample = self.activity.take_sample();
        let observation = Observation {
            // The wait in the flusher's queue counts too, because syncs that each stay below the
            // timeout can still queue up for much longer.
            slowest_ms: ms(sample.slowest.max(readiness.reconciler.flusher.longest_wait())),
            timeout_ms: DISK_TIMEOUT_MS.get(&configs),
            available_bytes: self.available_bytes,
            out_of_space: readiness.reconciler.shared.take_space_rejection() || sample.out_of_space,
            probed: probed.is_some(),
        };
        let now_ms = readiness.reconciler.clock.monotonic_ms().unsigned_abs();
        let fault = self.state.step(now_ms, observation);
        let sync_ms = self.speed.step(
            now_ms,
            sample.syncs.into(),
            ms(sample.sync_time),
            observation.timeout_ms,
        );
        let _ = self.requests.try_send(fault.is_some() || self.speed.needs_probe());
        if std::mem::replace(&mut readiness.vitals.conditions.lock().slow_sync_ms, sync_ms)
            != sync_ms
        {
            match sync_ms {
                Some(sync_ms) => purlin_base::warn!(sync_ms, "the disk is slow"),
                None => purlin_base::info!("the disk is fast again"),
            }
        }
        if std::mem::replace(&mut readiness.vitals.conditions.lock().disk, fault) != fault {
            readiness.broker.set_disk_healthy(fault.is_none());
            match fault {
                Some(fault) => purlin_base::error!(?fault, "the disk cannot take writes"),
                None => purlin_base::info!("the disk recovered"),
            }
        }

        // Other nodes may lead this node's partitions by now. Clients are then disconnected if this
        // node's metadata does not show that yet, or if its disk hangs. Their requests would only
        // time out here.
        let status = readiness.broker.status().borrow().clone();
        let replaced = status.may_stop || !status.unfenced;
        let has_stale_metadata =
            replaced && image.state().is_active(node) && !readiness.quorum.is_read_only();
        let blocked = fault == Some(DiskFault::Hung)
            && image.state().broker_count() > 1
            && (replaced || readiness.metadata.is_isolated());
        self.clients.sweep(readiness.vitals.is_serving() && (has_stale_metadata || blocked));
    }
}

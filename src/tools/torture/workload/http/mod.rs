//! The torture run's writers and readers on the HTTP port. They use the same partitions and checks
//! as the workload `queue`. The clients in `growing` and `consumer` are the exception, with a topic
//! and checks of their own.

mod client;
mod consumer;
mod cursor;
mod growing;
mod reader;
mod shared;
mod writer;

pub(crate) use client::{Client, Failure};
pub(crate) use shared::Http;

use super::World;
use super::options::RETRY_BACKOFF;
use crate::check::REACHED;
use crate::check::routine::Event;
use consumer::Consumer;
use cursor::Mode;
use growing::GrowingTopic;
use purlin_base::env::spawn;
use reader::Reader;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::task::JoinHandle;

/// `record_wait` leaves waits up to this length out of the history.
const RECORDED_WAIT_MIN: Duration = Duration::from_secs(1);

/// How long a reader may make no progress after the last fault.
const STALL_MAX: Duration = Duration::from_secs(120);

impl Http {
    /// Starts the writers and readers, and returns their tasks. Each topic is read in both modes:
    /// page by page, and as server-sent events.
    pub(super) fn start(self: &Arc<Self>, world: &Arc<World>) -> Vec<JoinHandle<Option<()>>> {
        let mut running = Vec::new();
        for keys in world.keys().chunks(world.load.partitions as usize) {
            for mode in [Mode::Pages, Mode::Events] {
                let writing = writer::run(world.clone(), self.clone(), keys.to_vec());
                let reader = Reader::new(world.clone(), self.clone(), keys.to_vec(), mode);
                running.push(spawn::spawn("torture http writer", writing));
                running.push(spawn::spawn("torture http reader", reader.run()));
            }
        }
        let growing = GrowingTopic::new(world.clone(), self.clone());
        for mode in [Mode::Pages, Mode::Events] {
            running.push(spawn::spawn("torture slow reader", growing.clone().read(mode)));
        }
        running.push(spawn::spawn("torture v2 consumer", Consumer::new(growing.clone()).run()));
        running.push(spawn::spawn("torture growth", growing.grow()));
        running
    }
}

/// Backs off after a failure. Every request of a run is valid, so a refusal is an anomaly.
pub(super) async fn back_off_after(world: &World, role: &str, failure: &Failure) {
    match failure {
        Failure::Refused(..) => {
            let role = role.to_owned();
            let text = failure.to_string();
            world.observe(&Event::Error { role, retriable: false, text });
        }
        // This is no error. The history only notes that the run has reached this rare state.
        Failure::Abandoned => world.recorder.fault(REACHED, "HTTP request abandoned", true),
        Failure::Retriable(_) | Failure::NoResponse(_) => {}
    }
    tokio::time::sleep(RETRY_BACKOFF).await;
}

/// Records how long a client has made no progress. This applies only to a routine run, which
/// performs maintenance instead of injecting faults.
pub(super) fn record_wait(world: &World, role: &str, since: Instant) {
    let waited = since.elapsed();
    if world.load.is_routine && waited > RECORDED_WAIT_MIN {
        world.observe(&Event::Waited { role: role.to_owned(), waited });
    }
}

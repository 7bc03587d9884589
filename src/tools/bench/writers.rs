//! The producers of `purlin bench`. They write as fast as the brokers allow, or at a fixed rate,
//! which gives each record a time at which it is due.
//!
//! Each writer has a thread of its own, because the timers of an async runtime fire a millisecond
//! late, which is more than a good broker takes to respond.

use super::error::Error;
use super::meter::Meter;
use super::options::{Options, Target};
use super::payload::{ValueGenerator, ValueHeader};
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use purlin_base::env::shutdown::{Shutdown, Trigger, channel};
use purlin_base::env::spawn;
use purlin_client_core::producer::{Delivery, Totals};
use purlin_client_core::{Error as ClientError, Producer, ProducerRecord};
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::thread::JoinHandle;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::mpsc;
use tokio::task::JoinHandle as Task;

/// How many records may queue for the task that times them, before their writer blocks.
const TIMED_DELIVERIES_MAX: usize = 65_536;

/// When the records of one writer are due.
#[derive(Debug, Clone, Copy)]
struct Schedule {
    /// When the first record is due, on the meter's clock.
    first_ns: u64,
    /// The time between the due times of two records.
    step_ns: f64,
}

/// All writers of a run.
pub(super) struct Writers {
    producers: Vec<Arc<Producer>>,
    threads: Vec<JoinHandle<()>>,
    /// The tasks that time deliveries, each until its writer's last response.
    timing_tasks: Vec<Task<Option<()>>>,
    /// Tells the writers to stop.
    trigger: Arc<Trigger>,
    /// The first error with which a producer refused to queue a record.
    refusal: Arc<OnceLock<ClientError>>,
}

/// How much to write.
#[derive(Debug, Clone, Copy)]
pub(super) struct WriteLimits {
    /// Records a second, all writers together.
    pub(super) rate: Option<u64>,
    /// The total number of records to write, or `None` for no limit.
    pub(super) records_max: Option<u64>,
}

impl Writers {
    pub(super) async fn start(
        cluster: &Target,
        options: &Options,
        topic: &str,
        meter: &Arc<Meter>,
        limits: WriteLimits,
    ) -> Result<Self, Error> {
        let (trigger, shutdown) = channel();
        let trigger = Arc::new(trigger);
        let generator = Arc::new(ValueGenerator::new(options.value_bytes));
        let refusal = Arc::new(OnceLock::new());
        let count = u64::from(options.producers);
        let mut producers = Vec::new();
        for _ in 0..count {
            let cluster = cluster.connect().await?;
            cluster.require_topic(topic).await?;
            producers.push(Arc::new(Producer::start(cluster, options.producer.clone()).await?));
        }
        let mut threads = Vec::new();
        let mut timing_tasks = Vec::new();
        // No record is due before all producers are connected.
        let first_ns = meter.now_ns();
        for (index, producer) in (0_u32..).zip(&producers) {
            let schedule = limits.rate.map(|rate| {
                let step_ns = 1e9 * count as f64 / rate.max(1) as f64;
                // The writers are staggered, so that they do not all send at once.
                Schedule {
                    first_ns: first_ns + (step_ns * f64::from(index) / count as f64) as u64,
                    step_ns,
                }
            });
            let (timing_queue, deliveries) = mpsc::channel(TIMED_DELIVERIES_MAX);
            timing_tasks.push(spawn::spawn(
                "bench acknowledgements",
                time_deliveries(deliveries, meter.clone()),
            ));
            let writer = Writer {
                producer: producer.clone(),
                meter: meter.clone(),
                topic: Arc::from(topic),
                index,
                generator: generator.clone(),
                schedule,
                records_max: limits.records_max.map_or(u64::MAX, |records| records.div_ceil(count)),
                timing_queue,
                shutdown: shutdown.clone(),
                refusal: refusal.clone(),
                runtime: Handle::current(),
            };
            threads.push(spawn::thread("bench-writer", move || writer.write())?);
        }
        Ok(Self { producers, threads, timing_tasks, trigger, refusal })
    }

    /// The first error with which a producer refused to queue a record, if any.
    pub(super) fn refusal(&self) -> Option<ClientError> {
        self.refusal.get().cloned()
    }

    /// The delivery counts of all writers so far.
    pub(super) fn totals(&self) -> Totals {
        sum(&self.producers)
    }

    /// As [`Self::finish`], but the writers send no more records once `stop` begins.
    pub(super) async fn finish_unless_stopped(self, stop: &mut Shutdown) -> Totals {
        let trigger = self.trigger.clone();
        let mut finishing = pin!(self.finish());
        tokio::select! {
            totals = &mut finishing => return totals,
            () = stop.wait() => trigger.begin(),
        }
        finishing.await
    }

    /// Waits until each writer has sent its records, and all are acknowledged or have failed. A
    /// refusal to queue a record counts as one failure.
    pub(super) async fn finish(self) -> Totals {
        let threads = self.threads;
        let join = move || threads.into_iter().for_each(|thread| drop(thread.join()));
        spawn::blocking("bench writers", join).await;
        for producer in &self.producers {
            producer.flush().await;
        }
        for timer in self.timing_tasks {
            // A timing task's failure is ignored, because it only means that fewer records were
            // timed.
            let _ = timer.await;
        }
        let mut totals = sum(&self.producers);
        if let Some(error) = self.refusal.get() {
            totals.failed += 1;
            totals.first_error.get_or_insert_with(|| error.clone());
        }
        totals
    }

    /// Stops the writers, and waits for the records in flight.
    pub(super) async fn stop(self) -> Totals {
        self.trigger.begin();
        self.finish().await
    }
}

/// Adds up the producers' delivery counts.
fn sum(producers: &[Arc<Producer>]) -> Totals {
    let mut sum = Totals::default();
    for totals in producers.iter().map(|producer| producer.totals()) {
        sum.acknowledged += totals.acknowledged;
        sum.failed += totals.failed;
        sum.packing_ns += totals.packing_ns;
        sum.first_error = sum.first_error.or(totals.first_error);
    }
    sum
}

/// One writer.
struct Writer {
    producer: Arc<Producer>,
    /// The run's clock and measurements.
    meter: Arc<Meter>,
    topic: Arc<str>,
    /// Its number among the writers.
    index: u32,
    generator: Arc<ValueGenerator>,
    /// When its records are due, or `None` to write as fast as possible.
    schedule: Option<Schedule>,
    records_max: u64,
    /// Sends each sampled record's due time and pending delivery to `time_deliveries`.
    timing_queue: mpsc::Sender<(u64, Delivery)>,
    shutdown: Shutdown,
    refusal: Arc<OnceLock<ClientError>>,
    runtime: Handle,
}

impl Writer {
    /// Sends records until the limit, the shutdown, or the producer's refusal to queue one.
    fn write(self) {
        let _entered = self.runtime.enter();
        let mut now_ns = self.meter.now_ns();
        for number in 0..self.records_max {
            if self.shutdown.has_begun() {
                return;
            }
            let due_ns = match self.schedule {
                None => now_ns,
                Some(schedule) => {
                    let due_ns = schedule.first_ns + (schedule.step_ns * number as f64) as u64;
                    if due_ns > now_ns {
                        std::thread::sleep(Duration::from_nanos(due_ns - now_ns));
                        let before_ns = std::mem::replace(&mut now_ns, self.meter.now_ns());
                        self.meter.add_send_wait(now_ns - before_ns);
                    }
                    due_ns
                }
            };
            let head = ValueHeader { run: self.meter.run, writer: self.index, due_ns, number };
            let record = ProducerRecord::new(self.topic.clone(), self.generator.value(head));
            let mut sending = pin!(self.producer.send(record));
            // The send is polled once before `block_on` is used, because it seldom has to wait, and
            // `block_on` costs more than the send itself.
            let sent = sending.as_mut().now_or_never().unwrap_or_else(|| {
                let since_ns = self.meter.now_ns();
                let sent = self.runtime.block_on(sending);
                self.meter.add_send_wait(self.meter.now_ns() - since_ns);
                sent
            });
            let delivery = match sent {
                Ok(delivery) => delivery,
                Err(error) => {
                    // Only the first refusal is kept.
                    let _ = self.refusal.set(error);
                    return;
                }
            };
            now_ns = self.meter.now_ns();
            if self.meter.is_timed(number)
                && self.timing_queue.blocking_send((due_ns, delivery)).is_err()
            {
                return;
            }
        }
    }
}

/// Times deliveries, in the order in which they complete.
async fn time_deliveries(mut deliveries: mpsc::Receiver<(u64, Delivery)>, meter: Arc<Meter>) {
    let mut open = FuturesUnordered::new();
    let mut is_over = false;
    while !is_over || !open.is_empty() {
        tokio::select! {
            received = deliveries.recv(), if !is_over => match received {
                Some((due_ns, delivery)) => {
                    open.push(async move { (due_ns, delivery.wait().await) });
                }
                None => is_over = true,
            },
            Some((due_ns, result)) = open.next(), if !open.is_empty() => {
                match result {
                    Ok(stored) => meter.acknowledged(stored.partition, due_ns),
                    Err(ClientError::DeliveryTimeout { .. }) => meter.note_timed_out(due_ns),
                    // Other errors are not timed, because a quick failure must not count as a low
                    // latency. The producer counts the record as failed.
                    Err(_) => {}
                }
            }
        }
    }
}

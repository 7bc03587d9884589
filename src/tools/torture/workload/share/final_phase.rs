//! The last phase of the torture workload `share`, after all faults. Members consume each queue (a
//! topic with its share group) until no lag is left. Its records and its dead letters (the records
//! that the group gave up on) are then read for the checker. A redrive sends dead letters back to
//! the queue. `record_reached` notes that the run has covered a situation.

use super::{PARTITIONS, QueueWorkload, number};
use crate::check::UNREADABLE;
use crate::check::share::events::{Event, RecordPosition};
use crate::workload::options::RETRY_BACKOFF;
use crate::workload::retry_until;
use futures::future::try_join;
use purlin_client_core::consumer::{ConsumerRecord, Isolation, OffsetQuery, list_offsets};
use purlin_client_core::{Admin, Consumer, ConsumerOptions, Error, StartAt};
use std::time::{Duration, Instant};

impl QueueWorkload {
    /// Drains the queue and reads it back. `timeout` bounds the time without progress, so that a
    /// slow machine raises no alarm.
    pub(crate) async fn finish(self, timeout: Duration) {
        let members = futures::future::join(self.work_without_faults(), self.work_without_faults());
        let drained = tokio::select! {
            drained = self.drain(timeout) => drained,
            _ = members => return,
        };
        let finished = match drained {
            Ok(ends) => self.read_back(ends, timeout).await,
            Err(stall) => Err(stall),
        };
        if let Err(what) = finished {
            let what = format!("queue {}: {what}", self.queue.number);
            self.world.recorder.fault(UNREADABLE, what, true);
        } else if self.is_tiered() {
            self.world.expect_uploaded(&self.name(), PARTITIONS).await;
        }
    }

    /// Waits until the group's lag is zero, and returns its start offsets.
    async fn drain(&self, timeout: Duration) -> Result<Vec<i64>, String> {
        let mut lowest_lag = i64::MAX;
        let mut since = Instant::now();
        loop {
            let query =
                async { Admin::new(self.cluster().await?).share_offsets(&self.name()).await };
            let offsets = query.await;
            let known = offsets.iter().flatten().filter_map(|(_, at)| Some((at.start?.0, at.lag?)));
            let (starts, lags): (Vec<i64>, Vec<i64>) = known.unzip();
            let lag: i64 = lags.iter().sum();
            if i32::try_from(starts.len()) == Ok(PARTITIONS) && lag < lowest_lag {
                (lowest_lag, since) = (lag, Instant::now());
            }
            if lowest_lag == 0 {
                return Ok(starts);
            }
            if since.elapsed() > timeout {
                return Err(format!("no progress for {} s: {offsets:?}", timeout.as_secs()));
            }
            tokio::time::sleep(RETRY_BACKOFF * 3).await;
        }
    }

    /// Resends the remaining dead letters, and then records the contents of the queue's topic and
    /// of its dead-letter topic. `ends` has the group's start offsets after the drain.
    async fn read_back(&self, ends: Vec<i64>, timeout: Duration) -> Result<(), String> {
        let until = Instant::now() + timeout;
        let redriven = retry_until(until, RETRY_BACKOFF, || self.redrive()).await;
        redriven.map_err(|error| format!("the last redrive failed: {error}"))?;
        let until = Instant::now() + timeout;
        let name = self.name();
        let dead = self.dead_letter_topic();
        let read = || try_join(self.read(&name, PARTITIONS), self.read(&dead, 1));
        let (records, letters) =
            retry_until(until, RETRY_BACKOFF, read).await.map_err(|error| error.to_string())?;
        let mut dead_letters = Vec::new();
        for letter in &letters {
            let (at, count) =
                self.source(letter).ok_or_else(|| format!("malformed: {letter:?}"))?;
            dead_letters.push((at, count, number(letter.value.as_deref())));
            if count >= self.queue.delivery_limit {
                self.record_reached("delivery limit reached");
            }
        }
        // If over half of the offsets have no record, compaction must have run, because markers and
        // aborted records leave far fewer holes.
        if self.queue.is_compacted && records.len() as i64 * 2 < ends.iter().sum() {
            self.record_reached("queue compacted");
        }
        let records = records.iter().map(|record| self.job(record)).collect();
        self.record(&Event::Drained { queue: self.queue.number, ends, records, dead_letters });
        Ok(())
    }

    /// Where a dead letter comes from, and its delivery count.
    fn source(&self, letter: &ConsumerRecord) -> Option<(RecordPosition, i16)> {
        let header = |name: &str| {
            let key = format!("__dlq.errors.{name}");
            letter.headers.iter().find(|header| header.key == key)?.value.as_deref()
        };
        let name = self.name();
        if [header("topic")?, header("group")?] != [name.as_bytes(); 2] {
            return None;
        }
        let at = (self.queue.number, number(header("partition"))?, number(header("offset"))?);
        Some((at, number(header("delivery.count"))?))
    }

    /// Reads the committed records up to the high watermark. The read waits for any open
    /// transaction below it to end.
    async fn read(&self, topic: &str, partitions: i32) -> Result<Vec<ConsumerRecord>, Error> {
        let cluster = self.cluster().await?;
        let all: Vec<i32> = (0..partitions).collect();
        let mut consumer = Consumer::new(cluster.clone(), ConsumerOptions::default());
        consumer.assign(topic, &all, StartAt::Earliest).await?;
        let isolation = Isolation::ReadUncommitted;
        for (partition, end) in
            list_offsets(&cluster, topic, &all, OffsetQuery::Latest, isolation).await?
        {
            consumer.stop_at(topic, partition, end);
        }
        let mut records = Vec::new();
        while let Some(batch) = consumer.next().await? {
            for record in batch {
                records.push(record?);
            }
        }
        Ok(records)
    }
}

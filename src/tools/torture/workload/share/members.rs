//! The share group members of the torture workload `share`. They accept, release, reject and renew
//! records (called jobs), and sometimes omit an acknowledgement, stall or crash.

use super::QueueWorkload;
use crate::check::share::events::{Ack, Event, RecordPosition, Session};
use crate::history::Process;
use crate::workload::options::RETRY_BACKOFF;
use purlin_base::env::rng::Seeded;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::share::{AckKind, Acknowledgement};
use purlin_client_core::{ShareConsumer, ShareOptions, ShareRecord};
use std::collections::BTreeMap;
use std::sync::atomic::Ordering;
use std::time::Duration;

/// How long one poll waits for records.
const POLL: Duration = Duration::from_millis(250);

/// One member, from its join until it closes or crashes.
struct Member<'a> {
    run: &'a QueueWorkload,
    /// The member's client number in the run's history.
    process: u32,
    rng: Seeded,
    consumer: ShareConsumer,
    /// Whether the member never misbehaves, as is needed while the remaining jobs are worked off at
    /// the end of the run.
    is_well_behaved: bool,
}

impl QueueWorkload {
    /// Runs one member after another, until the run is over.
    pub(super) async fn work(self) {
        while self.back_off().await {
            let Some(mut member) = self.join(false).await else { continue };
            while !self.world.is_over() && member.step().await {}
            if member.rng.chance(30) || self.world.is_over() {
                // Closing needs no history entry, because it sends no acknowledgement that is not
                // recorded already.
                drop(member.consumer.close().await);
            } else {
                self.record_reached("member crashed");
            }
        }
    }

    /// Runs well-behaved members, one after another, until the future is dropped.
    pub(super) async fn work_without_faults(&self) {
        loop {
            if let Some(mut member) = self.join(true).await {
                while member.step().await {}
            }
            tokio::time::sleep(RETRY_BACKOFF).await;
        }
    }

    async fn join(&self, is_well_behaved: bool) -> Option<Member<'_>> {
        let Process::Client(process) = self.world.new_process() else { return None };
        let mut rng = self.world.new_rng(Process::Client(process));
        let mut options = ShareOptions::new(self.name(), vec![self.name()]);
        options.records_max = if is_well_behaved { 100 } else { 2 << rng.below(5) };
        options.whole_batches = rng.chance(50);
        (options.fetch_wait_ms_max, options.patience_ms) = (250, 5_000);
        let consumer = ShareConsumer::join(self.cluster().await.ok()?, options).await.ok()?;
        Some(Member { run: self, process, rng, consumer, is_well_behaved })
    }
}

impl Member<'_> {
    /// Returns true in `per_thousand` of a thousand calls, and never for a well-behaved member.
    fn misbehaves(&mut self, per_thousand: u64) -> bool {
        !self.is_well_behaved && self.rng.below(1_000) < per_thousand
    }

    /// Identifies the share session in which this member acquired the record.
    fn session(&self, record: &ShareRecord) -> Session {
        (self.process, record.lock.session)
    }

    /// Polls once, and deals with the records. False if the member ends.
    async fn step(&mut self) -> bool {
        let Ok(records) = self.consumer.poll(POLL).await else { return false };
        if records.is_empty() {
            return true;
        }
        let run = self.run;
        let is_one_fetch = |a: &ShareRecord, b: &ShareRecord| {
            (a.lock.session, a.lock.received) == (b.lock.session, b.lock.received)
        };
        for fetch in records.chunk_by(is_one_fetch) {
            let Some(first) = fetch.first() else { continue };
            run.record(&Event::Acquired {
                session: self.session(first),
                node: first.lock.node.0,
                requested: run.time(first.lock.requested),
                received: run.time(first.lock.received),
                jobs: fetch.iter().map(|record| (run.job(record), record.delivery_count)).collect(),
            });
        }
        let lock = Duration::from_millis(run.queue.lock_ms);
        if self.misbehaves(8) {
            return false;
        }
        if self.misbehaves(3) {
            tokio::time::sleep(lock + RETRY_BACKOFF).await;
        } else if self.misbehaves(15) {
            self.commit(records.iter().map(|record| (record, Ack::Renew)).collect()).await;
            tokio::time::sleep(lock / 4).await;
        } else if !self.is_well_behaved {
            // The member sometimes holds its records for longer, so that a wrong delivery to a
            // second member would overlap and be detected.
            let ms_max = if self.rng.chance(8) { 500 } else { 40 };
            tokio::time::sleep(Duration::from_millis(self.rng.below(ms_max))).await;
        }
        let acks =
            records.iter().filter_map(|record| Some((record, self.decide(record)?))).collect();
        if self.misbehaves(4) {
            let limit = Duration::from_millis(self.rng.below(5));
            // The member crashes while it commits.
            let _ = tokio::time::timeout(limit, self.commit(acks)).await;
            return false;
        }
        self.commit(acks).await;
        true
    }

    /// Chooses a record's acknowledgement, or none. Some jobs always fail, and others at random.
    fn decide(&mut self, record: &ShareRecord) -> Option<Ack> {
        // A job's first header has the timestamp with which it was first written. A copy that was
        // written back from the dead-letter topic has another timestamp.
        let written =
            record.headers.first().and_then(|header| super::number(header.value.as_deref()));
        let is_original = written == Some(record.timestamp.0);
        if is_original && record.headers.len() > 1 {
            self.run.record_reached("delayed job delivered");
        }
        match super::planned_failure_ack(self.run.job(record), is_original) {
            Some(ack) => Some(ack),
            _ if self.misbehaves(3) => None,
            _ if self.misbehaves(60) => Some(Ack::Release),
            _ => Some(Ack::Accept),
        }
    }

    /// Sends acknowledgements one session at a time, so that each outcome belongs to one session.
    async fn commit(&mut self, acks: Vec<(&ShareRecord, Ack)>) {
        let run = self.run;
        let mut by_session: BTreeMap<Session, Vec<(&ShareRecord, Ack)>> = BTreeMap::new();
        for (record, ack) in acks {
            by_session.entry(self.session(record)).or_default().push((record, ack));
        }
        for (session, acks) in by_session {
            // A later acknowledgement of a record replaces an earlier one, as in the client.
            let last: BTreeMap<RecordPosition, Ack> =
                acks.iter().map(|(record, ack)| (run.job(record).0, *ack)).collect_tree();
            let sent = run.now();
            let recorded_acks = last.into_iter().collect();
            run.record(&Event::Acknowledging { session, sent, acks: recorded_acks });
            for (record, ack) in acks {
                match ack {
                    Ack::Accept => self.consumer.accept(record),
                    Ack::Release => self.consumer.release(record),
                    Ack::Reject => self.consumer.reject(record),
                    Ack::Renew => self.consumer.renew(record),
                }
            }
            let commit = self.consumer.commit().await;
            let at = |ack: &Acknowledgement| (run.queue.number, ack.partition, ack.offset.0);
            let (refused, unknown): (Vec<_>, Vec<_>) =
                commit.failed.iter().partition(|(_, error)| {
                    use ErrorCode::{InvalidRecordState, ShareSessionNotFound};
                    matches!(error.code(), Some(InvalidRecordState | ShareSessionNotFound))
                });
            run.record(&Event::Acknowledged {
                session,
                received: run.now(),
                confirmed: commit.confirmed.iter().map(at).collect(),
                refused: refused.iter().map(|(ack, _)| at(ack)).collect(),
            });
            let has = |kind| commit.confirmed.iter().any(|ack| ack.kind == kind);
            run.share.has_accepted.fetch_or(has(AckKind::Accept), Ordering::Relaxed);
            let states = [
                (has(AckKind::Renew), "lock renewed"),
                (!refused.is_empty(), "lock lost"),
                (!unknown.is_empty(), "acknowledgement indeterminate"),
            ];
            states
                .iter()
                .filter(|(was_reached, _)| *was_reached)
                .for_each(|(_, state)| run.record_reached(state));
        }
    }
}

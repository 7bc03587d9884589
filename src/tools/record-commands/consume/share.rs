//! `purlin consume --share`: prints records as a member of a share group. Each record is
//! acknowledged as accepted only after it was written to stdout.

use super::sink::Sink;
use super::{ConsumeArgs, exit_after_interrupt, until_stopped};
use purlin_base::env::spawn;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::Offset;
use purlin_base::types::text::shell_word;
use purlin_client_core::admin::{ShareOffset, TopicPartition};
use purlin_client_core::bulk::{Bulk, Described, Resource};
use purlin_client_core::consumer::{Isolation, Lookup};
use purlin_client_core::requests::default_if_no_group;
use purlin_client_core::share::{AckKind, Commit, ShareConsumer, ShareOptions};
use purlin_client_core::{Admin, Cluster, Consumer, ConsumerOptions, Error, StartAt};
use purlin_settings::group::SHARE_AUTO_OFFSET_RESET;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::progress::note;
use purlin_terminal::text::counted;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How long a poll waits, and how often `--exit-at-end` looks at the group's progress.
const POLL: Duration = Duration::from_millis(500);

/// How often acknowledgements are sent while the records of one poll are being printed, which takes
/// long if stdout is read slowly.
const COMMIT_EVERY: Duration = Duration::from_secs(1);

/// The timeout for reading the group's configs from the cluster.
const CONFIG_TIMEOUT: Duration = Duration::from_secs(5);

type Offsets = BTreeMap<TopicPartition, Offset>;

/// A member of a share group, and the state that `consume` keeps for it.
pub(super) struct Queue {
    consumer: ShareConsumer,
    admin: Admin,
    group: String,
    /// The most records that one poll fetches, unless `--count` allows fewer.
    records_max: usize,
    /// With `--exit-at-end`, the end offset of each partition when the command started.
    ends: Option<Offsets>,
    unconfirmed: UnconfirmedAccepts,
}

/// Counts the records that were printed, but whose accept the broker did not confirm.
#[derive(Default)]
struct UnconfirmedAccepts(usize);

impl UnconfirmedAccepts {
    fn add(&mut self, commit: &Commit) {
        for (ack, error) in commit.failed.iter().filter(|(ack, _)| ack.kind == AckKind::Accept) {
            if self.0 == 0 {
                warn(&format!(
                    "{}-{} at offset {} was printed, but may be delivered again: {error}",
                    ack.topic, ack.partition, ack.offset
                ));
            }
            self.0 += 1;
        }
    }
}

/// Starts the group at `start` in the partitions where it has no position.
async fn init_start_offsets(
    cluster: &Arc<Cluster>,
    args: &ConsumeArgs,
    group: &str,
    start: StartAt,
) -> Result<(), Failure> {
    let admin = Admin::new(Arc::clone(cluster));
    let mut lookup = Consumer::new(Arc::clone(cluster), ConsumerOptions::default());
    for topic in &args.topics {
        lookup.assign(topic, &[], start).await?;
    }
    let progress = lookup.progress().into_iter();
    let mut offsets: Offsets = progress
        .map(|entry| ((entry.topic.to_string(), entry.partition), entry.position))
        .collect_tree();
    let retain_unstarted = async |offsets: &mut Offsets| {
        let known = default_if_no_group(admin.share_offsets(group).await)?;
        offsets.retain(|topic_partition, _| {
            known.get(topic_partition).is_none_or(|entry| entry.start.is_none())
        });
        Ok::<_, Error>(!offsets.is_empty())
    };
    if !retain_unstarted(&mut offsets).await? {
        return Ok(());
    }
    match admin.seek_share_group(group, &offsets).await {
        Err(error) if error.code() == Some(ErrorCode::NonEmptyGroup) => {
            // A group with members cannot be moved. That is no error if another member has set the
            // start offsets meanwhile, or if the group's config leads to the same start.
            if !retain_unstarted(&mut offsets).await?
                || reset_config_matches(cluster, group, start).await
            {
                return Ok(());
            }
            Err(Failure::new(
                format!(
                    "group '{group}' has members, so it would start at its {SHARE_AUTO_OFFSET_RESET} instead"
                ),
                format!(
                    "stop them, or set that config with purlin group alter {}; or leave out --offset and --from-beginning",
                    shell_word(group)
                ),
            ))
        }
        result => Ok(result?),
    }
}

/// Whether the group's `share.auto.offset.reset` selects the same position as `start`. It is false
/// if the config cannot be read.
async fn reset_config_matches(cluster: &Arc<Cluster>, group: &str, start: StartAt) -> bool {
    const KEY: &str = SHARE_AUTO_OFFSET_RESET.name;
    let expected = match start {
        StartAt::Earliest => "earliest",
        StartAt::Latest => "latest",
        _ => return false,
    };
    let bulk = Bulk::new(Arc::clone(cluster), CONFIG_TIMEOUT);
    let agrees =
        |configs: Described| configs.effective.get(KEY).is_some_and(|value| value == expected);
    let described = bulk.describe(Resource::Group, &[group], Some(&[KEY]), agrees).await;
    described.is_ok_and(|groups| groups.get(group) == Some(&true))
}

impl Queue {
    pub(super) async fn join(
        cluster: &Arc<Cluster>,
        args: &ConsumeArgs,
        group: &str,
        start: Option<StartAt>,
    ) -> Result<Self, Failure> {
        let admin = Admin::new(Arc::clone(cluster));
        let mut ends = Offsets::new();
        for topic in &args.topics {
            let count = cluster.require_topic(topic).await?.partitions.len();
            if args.exit_at_end {
                let isolation = Isolation::ReadCommitted;
                let lookup = Lookup { cluster, topic, isolation, accepts_read_only: false };
                let end_offsets = lookup.ends(&(0..).take(count).collect::<Vec<_>>()).await?;
                ends.extend(
                    end_offsets
                        .into_iter()
                        .map(|(partition, end)| ((topic.clone(), partition), end.offset)),
                );
            }
        }
        match start {
            Some(start) => init_start_offsets(cluster, args, group, start).await?,
            None if !args.quiet
                && default_if_no_group(admin.share_offsets(group).await)
                    .is_ok_and(|offsets| offsets.is_empty()) =>
            {
                note(&format!(
                    "share group '{group}' is new, and starts where its share.auto.offset.reset \
                     says: by default at the end"
                ));
            }
            None => {}
        }
        let options = ShareOptions::new(group, args.topics.clone());
        let records_max = options.records_max;
        Ok(Self {
            consumer: ShareConsumer::join(Arc::clone(cluster), options).await?,
            admin,
            group: group.to_owned(),
            records_max,
            ends: args.exit_at_end.then_some(ends),
            unconfirmed: UnconfirmedAccepts::default(),
        })
    }

    /// Prints until `--count`, `--exit-at-end` or an interrupt ends it, and leaves the group.
    /// Records that were not printed are released, so that the group can deliver them again.
    pub(super) async fn print(mut self, mut sink: Sink) -> Result<(), Failure> {
        let mut interrupts = Interrupts::listen()?;
        let exit_watchdog = spawn::spawn("last-resort", exit_after_interrupt(interrupts.clone()));
        let result = until_stopped(self.print_all(&mut sink), &mut interrupts).await;
        let written = sink.finish();
        exit_watchdog.abort();
        let Self { consumer, mut unconfirmed, .. } = self;
        let commit = tokio::select! {
            commit = consumer.close() => commit,
            () = interrupts.wait(2) => return Err(Failure::plain(
                "interrupted before the group knew what was printed; it will deliver some of it again",
            )),
        };
        unconfirmed.add(&commit);
        result?;
        written?;
        if unconfirmed.0 > 1 {
            warn(&format!("{} may be delivered again", counted(unconfirmed.0, "printed record")));
        }
        Ok(())
    }

    async fn print_all(&mut self, sink: &mut Sink) -> Result<(), Failure> {
        let mut end_checked_at = Instant::now();
        while !sink.is_full() {
            // Fetch no more than will be printed, because each fetch raises a record's delivery
            // count.
            let remaining_count = usize::try_from(sink.remaining_count()).unwrap_or(usize::MAX);
            self.consumer.set_records_max(remaining_count.min(self.records_max));
            let records = self.consumer.poll(POLL).await?;
            let mut committed_at = Instant::now();
            let mut locked_at = Instant::now();
            for (index, acquired) in records.iter().enumerate() {
                // `print_now` returns false if the user's filter failed on the record.
                match sink.print_now(acquired.record.clone()).await? {
                    true => self.consumer.accept(acquired),
                    false => self.consumer.reject(acquired),
                }
                if sink.is_full() {
                    return Ok(());
                }
                let is_expiring = self
                    .consumer
                    .lock_duration()
                    .is_some_and(|lock| locked_at.elapsed() > lock / 3);
                if is_expiring {
                    records[index + 1..].iter().for_each(|later| self.consumer.renew(later));
                    locked_at = Instant::now();
                }
                if is_expiring || committed_at.elapsed() >= COMMIT_EVERY {
                    self.unconfirmed.add(&self.consumer.commit().await);
                    committed_at = Instant::now();
                }
            }
            self.unconfirmed.add(&self.consumer.commit().await);
            // The end is also checked periodically, because polls may never be empty on a busy
            // topic.
            if records.is_empty() || end_checked_at.elapsed() >= POLL {
                if self.is_at_end().await? {
                    break;
                }
                end_checked_at = Instant::now();
            }
        }
        Ok(())
    }

    /// With `--exit-at-end`, whether the whole group has finished the records that the topics held
    /// when the command started.
    async fn is_at_end(&self) -> Result<bool, Failure> {
        let Some(ends) = &self.ends else { return Ok(false) };
        let known = default_if_no_group(self.admin.share_offsets(&self.group).await)?;
        let is_done = |share_offset: &ShareOffset, end| {
            share_offset.lag == Some(0) || share_offset.start >= Some(end)
        };
        Ok(ends.iter().all(|(topic_partition, end)| {
            known.get(topic_partition).is_some_and(|share_offset| is_done(share_offset, *end))
        }))
    }
}

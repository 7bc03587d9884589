//! Restores a backup's snapshot into a cluster, the *target*. A run checks everything, creates the
//! topics, loads them, commits group offsets, and releases the topics.
//!
//! While a topic is loaded, it is *marked* with the config `purlin.restore`, which keeps producers
//! out. The config's value, the *marker*, identifies the restore. *Releasing* a topic removes it.
//!
//! The target holds all state of a run: the markers say which topics belong to it, and the log ends
//! say how far it is. Every step can be repeated.

use super::error::listed;
use super::format::{Snapshot, Topic};
use super::inventory::{INVENTORY, Kind};
use super::load::{LoadStats, Loader};
use super::options::RestoreOptions;
use super::origin::Origin;
use super::plan::{Plan, RestoreJob, topic_marker};
use super::report::{RestoreReport, RestoredOffsets};
use super::retention::source_defaults;
use super::transactions::warn_unless_atomic;
use super::verify::{verify_snapshot, warn_of_pending, warn_unless_caught_up};
use super::{Error, Session, Store};
use futures::future::LocalBoxFuture;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::ErrorCode;
use purlin_base::types::TopicId;
use purlin_base::types::restore::RESTORE_CONFIG;
use purlin_client_core::bulk::{Resource, concurrently, described, offset_of};
use purlin_client_core::requests::none_if;
use purlin_settings::broker::ACL_GROUPS_ENABLE;
use std::collections::{BTreeSet, HashSet};

/// Loads a snapshot into the cluster.
pub fn restore<'a>(
    session: &'a Session<'_>,
    store: &'a Store,
    options: &'a RestoreOptions,
) -> LocalBoxFuture<'a, Result<RestoreReport, Error>> {
    Box::pin(restore_unboxed(session, store, options))
}

async fn restore_unboxed(
    session: &Session<'_>,
    store: &Store,
    options: &RestoreOptions,
) -> Result<RestoreReport, Error> {
    let mut snapshot = store.select(options.snapshot).await?;
    let source_defaults = source_defaults(&snapshot);
    options.topics.narrow(store, &mut snapshot).await?;
    let describe = async || session.admin.describe_cluster().await;
    let target = session.retrying(Some(&[]), describe).await?.id;
    apply_options(&mut snapshot, options, &target)?;
    let mut marker = format!("{}:{}", snapshot.number, snapshot.id);
    // With `--as`, the marker includes the source topic's id, so that a later run that gives the
    // same new name to another source topic does not resume this one's half-loaded topic.
    if let (Some(_), Some(topic)) = (&options.rename, snapshot.topics.first()) {
        marker = format!("{marker}:{}", topic.id);
    }
    let job = RestoreJob {
        session,
        snapshot: &snapshot,
        options,
        marker,
        source_defaults,
        incomplete_topics: Vec::new(),
    };
    // Verifying may take hours. The first plan therefore only reports conflicts with the target
    // early, and the plan is made again afterwards.
    job.plan().await?;
    job.check_retention(store).await?;
    verify_snapshot(store, &snapshot, session.meter, &mut HashSet::new()).await?;
    let plan = job.plan().await?;
    warn_of_pending(store, session.meter).await;
    job.warn(&plan);
    warn_unless_atomic(&snapshot, session.meter);
    warn_unless_caught_up(&snapshot, session.meter);
    job.finish(store, plan).await
}

/// Renames the selected topic, and drops what the options leave out.
pub(super) fn apply_options(
    snapshot: &mut Snapshot,
    options: &RestoreOptions,
    target: &str,
) -> Result<(), Error> {
    if !options.topics.is_all() {
        super::subjects::select(snapshot, options.rename.as_deref(), target);
    }
    if let Some(name) = &options.rename {
        let [topic] = &mut snapshot.topics[..] else {
            let names: Vec<&str> =
                snapshot.topics.iter().map(|topic| topic.name.as_str()).collect();
            let cause = format!("--as renames one topic, but --topic matches {}", listed(&names));
            return Err(Error::refused(cause, "one --topic, with the whole name"));
        };
        topic.name.clone_from(name);
    }
    if options.without_groups || options.rename.is_some() {
        (snapshot.groups, snapshot.share_groups) = Default::default();
    }
    if options.without_access {
        snapshot.access = Default::default();
        // `purlin.acl.groups.enable` is left out too. It decides whether ACLs for `Group:NAME`
        // apply to that group's members, and so would change what the target's own ACLs allow.
        for saved in &mut snapshot.configs {
            saved.values.remove(ACL_GROUPS_ENABLE.name);
        }
    }
    if options.without_schemas {
        snapshot.schemas.clear();
    }
    Ok(())
}

impl<'a> RestoreJob<'a> {
    /// Warns of the plan's problems, of a snapshot of only some topics, and of topics that get
    /// fewer replicas than they had.
    pub(super) fn warn(&self, plan: &Plan<'_>) {
        let meter = self.session.meter;
        plan.warnings.iter().for_each(|warning| meter.warn(warning.clone()));
        if self.options.topics.is_all() && !self.snapshot.selected.is_empty() {
            let patterns: Vec<&str> = self.snapshot.selected.iter().map(String::as_str).collect();
            meter.warn(format!(
                "the snapshot was taken of these topics only: {}",
                listed(&patterns)
            ));
        }
        let names = |filter: &dyn Fn(&Topic) -> bool| -> Vec<&str> {
            let topics = self.snapshot.topics.iter().filter(|topic| filter(topic));
            topics.map(|topic| topic.name.as_str()).collect()
        };
        let reduced = names(&|topic| self.has_unrequested_fewer_replicas(topic, plan.brokers));
        if !reduced.is_empty() {
            meter.warn(format!("fewer replicas than in the source: {}", listed(&reduced)));
        }
    }

    /// Carries out the plan, unless this is a dry run.
    pub(super) async fn finish(
        &self,
        origin: &impl Origin,
        plan: Plan<'a>,
    ) -> Result<RestoreReport, Error> {
        let dry_run = self.options.dry_run;
        let loaded = if dry_run { Vec::new() } else { self.run(origin, &plan).await? };
        let offsets = self.snapshot.partitions().map(|(topic, partition, saved)| RestoredOffsets {
            topic: topic.name.clone(),
            partition,
            start: saved.start,
            end: saved.end,
        });
        Ok(RestoreReport {
            summary: self.snapshot.summary(),
            sent_bytes: loaded.iter().map(|load| load.sent_bytes).sum(),
            aborted_transactions: loaded.iter().map(|load| load.aborted_transactions).sum(),
            resumed: !plan.target_topics.loading.is_empty(),
            target_cluster: plan.target_cluster,
            dry_run,
            tier: None,
            offsets: offsets.collect(),
            shortfall: None,
        })
    }

    /// Restores each kind of state in order, with the records from `origin`, and then releases the
    /// topics.
    async fn run(&self, origin: &impl Origin, plan: &Plan<'a>) -> Result<Vec<LoadStats>, Error> {
        let session = self.session;
        let mut topics = Vec::new();
        let mut loaded = Vec::new();
        for kind in INVENTORY {
            match kind {
                Kind::Memberships => session.restore_memberships(&plan.access).await?,
                Kind::Rights => session.restore_users_and_acls(&plan.access).await?,
                Kind::Schemas => session.import_schemas(&self.snapshot.schemas, false).await?,
                Kind::Settings => session.alter(&plan.configs, false).await?,
                Kind::Topics => (topics, loaded) = self.load_topics(origin, plan).await?,
                Kind::Groups => self.commit_groups(&topics).await?,
                Kind::Queues => self.restore_share_groups(&topics).await?,
                Kind::Quotas => session.restore_quotas(&plan.access).await?,
            }
        }
        session.meter.begin("opening the topics", 0);
        topics.retain(|topic| !self.incomplete_topics.contains(&topic.id));
        let added = self.retention_configs(&topics).await?;
        let releases: Vec<_> =
            topics.iter().zip(added).map(|(topic, added)| self.release(topic, added)).collect();
        session.alter(&releases, false).await?;
        if let Some(last) = topics.last() {
            self.wait_released(&last.name).await;
        }
        Ok(loaded)
    }

    /// Creates the marked topics, and loads each partition from where it ends in the target.
    async fn load_topics(
        &self,
        origin: &impl Origin,
        plan: &Plan<'a>,
    ) -> Result<(Vec<&'a Topic>, Vec<LoadStats>), Error> {
        let session = self.session;
        let loading = self.create_topics(plan).await?;
        let topics: Vec<&Topic> = loading.iter().map(|(topic, _)| *topic).collect();
        let ends = self.ends(&topics).await?;

        // A renamed topic gets none of the saved idempotency keys of HTTP writes, because a key's
        // id depends on its topic's name.
        let keeps_keys = self.options.rename.is_none();

        let summary = self.snapshot.summary();
        let ends = &ends;
        origin.begin_loading(session.meter, &summary);
        let loaded = concurrently(loading.iter().flat_map(|&(topic, target_id)| {
            (0..).zip(&topic.partitions).map(move |(index, partition)| async move {
                let restored = offset_of(ends, &topic.name, index)?;
                let marker = &topic_marker(&self.marker, topic);
                let loader = Loader { session, marker, topic, target_id, index, keeps_keys };
                origin.load_partition(loader, partition, restored).await
            })
        }))
        .await?;

        // A topic's former ends are the end offsets that its partitions had each time that
        // partitions were added to it.
        session.restore_former_ends(&topics).await?;
        // The lineage marks a topic as the continuation of the saved one. A renamed topic gets
        // none, because the saved topic may still exist beside it under the old name.
        if self.options.rename.is_none() {
            session.restore_lineage(&topics).await?;
        }
        Ok((topics, loaded))
    }

    /// Creates the missing topics, and waits until the metadata has them. Returns all marked
    /// topics, each with its id in the target.
    async fn create_topics(&self, plan: &Plan<'a>) -> Result<Vec<(&'a Topic, TopicId)>, Error> {
        let session = self.session;
        session.meter.begin("creating topics", plan.target_topics.missing.len() as u64);
        concurrently(plan.target_topics.missing.iter().map(|topic| {
            let topic = self.marked_topic(topic, plan.brokers);
            session.retrying(Some(&[]), async move || {
                let created = session.admin.create_topic(&topic, false).await;
                // The topic may exist because an earlier attempt created it and lost the response.
                // `target_topics` then checks that it has this restore's marker.
                none_if(ErrorCode::TopicAlreadyExists, created)?;
                session.meter.advance(1, 0);
                Ok(())
            })
        }))
        .await?;
        let target_topics = async || match self.target_topics().await {
            Ok(target_topics) if !target_topics.missing.is_empty() => {
                let what = format!("topic '{}'", target_topics.missing[0].name);
                Err(purlin_client_core::Error::refused(
                    what,
                    ErrorCode::UnknownTopicOrPartition,
                    None,
                ))
            }
            result => Ok(result),
        };
        Ok(session.retrying(Some(&[]), target_topics).await??.loading)
    }

    /// Commits the groups' saved offsets for `topics`, which are still marked. Topics that an
    /// earlier run has released may have newer offsets, and are left alone.
    async fn commit_groups(&self, topics: &[&Topic]) -> Result<(), Error> {
        let session = self.session;
        let count = self.snapshot.groups.len() + self.snapshot.share_groups.len();
        session.meter.begin("committing group offsets", count as u64);
        let names: &BTreeSet<&String> = &topics.iter().map(|topic| &topic.name).collect_tree();
        concurrently(self.snapshot.groups.iter().map(|group| async move {
            let offsets: Vec<_> =
                group.offsets.iter().filter(|entry| names.contains(&entry.topic)).collect();
            let committed = session.commit(&group.name, &offsets).await;
            committed.map_err(|error| with_active_members_hint(&group.name, error))?;
            session.meter.advance(1, 0);
            Ok::<(), Error>(())
        }))
        .await
        .map(drop)
    }

    /// Restores the state of the share groups in `topics`.
    async fn restore_share_groups(&self, topics: &[&Topic]) -> Result<(), Error> {
        let session = self.session;
        let names: BTreeSet<&String> = topics.iter().map(|topic| &topic.name).collect_tree();
        for group in &self.snapshot.share_groups {
            let saved = group.partitions.iter().filter(|entry| names.contains(&entry.topic));
            let jobs = saved.map(|entry| session.restore_share(&group.name, entry));
            concurrently(jobs)
                .await
                .map_err(|error| with_active_members_hint(&group.name, error))?;
            session.meter.advance(1, 0);
        }
        Ok(())
    }

    /// Waits until the live brokers have applied the last release, and so accept producers.
    async fn wait_released(&self, topic: &str) {
        let session = self.session;
        let request = Resource::Topic.request(&[topic], None);
        let applied = async || {
            for node in session.cluster.snapshot().brokers.into_keys() {
                let configs = described(Resource::Topic, session.call(node, &request).await?)?;
                if configs.values().any(|configs| configs.own.contains_key(RESTORE_CONFIG)) {
                    let what = format!("waiting for broker {node}");
                    return Err(purlin_client_core::Error::refused(
                        what,
                        ErrorCode::RequestTimedOut,
                        None,
                    ));
                }
            }
            Ok(())
        };
        if let Err(error) = session.retrying(Some(&[]), applied).await {
            session.meter.warn(format!("a broker may reject producers a little longer: {error}"));
        }
    }
}

/// Adds the operator's next step to an error that means that the group has active members.
fn with_active_members_hint(group: &str, error: purlin_client_core::Error) -> Error {
    match error.code() {
        Some(ErrorCode::UnknownMemberId | ErrorCode::NonEmptyGroup) => Error::refused(
            format!("group '{group}' got members during the restore"),
            "stop these consumers, then run this command again",
        ),
        _ => error.into(),
    }
}

//! `purlin mirror failback`: reverses a mirror after its promotion or failover. The old source
//! (`old`) then copies from this cluster (`new`). Records that only the old source has are saved to
//! a backup, and then truncated. An interrupted run can be repeated. A partition's "fork" is the
//! offset at which the two clusters' logs diverge.

use super::{Mirror, MirrorArgs, addresses, failback_plan, login};
use crate::cluster::backup::{location, with_progress};
use crate::confirm::Confirm;
use purlin_backup::{BackupOptions, Meter, Session, Store, TopicFilter};
use purlin_base::ordered::Tree as _;
use purlin_base::types::{Offset, TopicId};
use purlin_bucket::{ConnectOptions, Location};
use purlin_client_core::admin::SHARE;
use purlin_client_core::admin::assessment::Assessor;
use purlin_client_core::bulk::{Bound, Bulk};
use purlin_client_core::{Address, Admin, Cluster, ClusterOptions, Security};
use purlin_mirror::api::{self, Command, Description, Settings, State, TopicRow};
use purlin_mirror::history::share_history;
use purlin_mirror::site::{self, Split, TopicOffsets};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::printable;
use purlin_terminal::text::counted;
use serde::Serialize;
use std::collections::BTreeSet;
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Run it against the cluster that has the mirror. The old source then copies from there under the same name; promote it to return.\n\n\
    Examples:\n  \
    purlin mirror failback main -b standby:9092 --dry-run\n  \
    purlin mirror failback main -b standby:9092 --save ./unmirrored\n  \
    purlin mirror promote main -b primary:9092  # after you stop the producers"
)]
pub(crate) struct Args {
    /// The old source, as this command reaches it [default: the mirror's address]
    #[arg(long, value_name = "HOST:PORT,…", value_parser = addresses)]
    from: Option<String>,
    /// An administrator's login for the old source
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// This cluster, as the old source's nodes reach it [default: its advertised addresses]
    #[arg(long, value_name = "HOST:PORT,…", value_parser = addresses)]
    to: Option<String>,
    /// The login with which the old source copies from this cluster
    #[arg(long, value_name = "FILE")]
    to_config: Option<PathBuf>,
    /// Where to back up the records that only the old source has [default: ./failback-NAME-CLUSTER]
    #[arg(long, value_name = "DIR", value_parser = location())]
    save: Option<Location>,
    /// Only make the checks, and show how much would be saved and copied
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    pub(super) mirror: MirrorArgs,
}

/// The result that the command prints.
#[derive(Default, Serialize)]
struct Outcome {
    /// The mirror's name.
    name: String,
    /// The old source's addresses.
    bootstrap: String,
    /// Where the records that only the old source had were backed up, if there were any.
    saved_to: Option<String>,
    saved_records: u64,
    /// The partitions that keep no records at the old source, and are copied again from the start.
    copied_afresh: Vec<String>,
    /// For each topic, how much is backed up, and how much the old source has to copy. It is `None`
    /// if the sizes are unknown.
    plan: Option<Vec<failback_plan::Row>>,
    dry_run: bool,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let new = args.mirror.open_to_change().await?;
    let name = &args.mirror.name;
    let mirror = new.describe().await?;
    // A mirror is open once its cut-over is complete, so that clients can write to its topics.
    if !mirror.state.is_open() {
        return Err(Failure::new(
            format!("mirror {name} is not cut over"),
            "purlin mirror promote, or failover, without --topic",
        ));
    }
    let from = args.from.as_ref().unwrap_or(&mirror.from);
    let options = ClusterOptions {
        bootstrap: Address::parse_list(from).map_err(|error| Failure::plain(error.to_string()))?,
        ..args.mirror.common.connect.options()?
    };
    let security = Security::from_literals(
        login::read(args.from_config.as_deref())?
            .0
            .into_iter()
            .filter(|property| Security::is_key(&property.0)),
    )?;
    let cluster = Cluster::connect_with(options, security).await.map_err(|error| {
        Failure::new(
            format!("cannot connect to the old source: {error}"),
            "start it, or set --from and --from-config",
        )
    })?;
    if cluster.snapshot().cluster_id.as_ref() != Some(&mirror.source_cluster) {
        return Err(Failure::new(
            "another cluster is at the old source's address",
            "--from; or for a new cluster, purlin mirror create",
        ));
    }
    let old = Mirror { cluster, name };
    let is_mirrored = |topic: &str| mirror.topics.iter().any(|mirrored| mirrored.topic == topic);
    let is_done = old.find().await?.is_some_and(|reverse| {
        !reverse.state.is_open()
            && Some(reverse.source_cluster) == new.cluster.snapshot().cluster_id
            && reverse.topics.iter().any(|topic| is_mirrored(&topic.topic))
    });
    let failback = Failback::new(&args, &mirror, [&old, &new])?;
    let mut outcome = Outcome {
        name: name.clone(),
        bootstrap: from.clone(),
        dry_run: args.dry_run,
        ..Outcome::default()
    };
    if !is_done {
        check_no_group_reads(&old, &mirror).await?;
        check_unprotected(&old, &mirror).await?;
        outcome.plan = failback.preview().await?;
    }
    if args.dry_run {
        return args.mirror.common.output.done(&outcome, "neither cluster was changed");
    }
    args.confirm.prompt(&format!(
        "Make {} of {from} read-only? {}",
        counted(mirror.topics.len(), "topic"),
        purlin_admin_api::risks::FAIL_BACK.text
    ))?;
    let work = async |meter: &Meter<'_>| {
        if !is_done {
            failback.execute_plan(meter, &mut outcome).await?;
        }
        new.change::<()>(Command::Delete).await?;
        let started_at = std::time::Instant::now();
        while old.describe().await?.state == State::FailingBack
            && started_at.elapsed() < super::WAIT_MAX
        {
            tokio::time::sleep(super::POLL).await;
        }
        Ok(outcome)
    };
    with_progress(&args.mirror.common.output, work, |outcome| {
        let mut text = format!(
            "{} now mirrors this cluster; to return, run purlin mirror promote {name} against it\n",
            printable(from)
        );
        text.extend(outcome.saved_to.iter().map(|to| {
            format!(
                "saved {} that only it had in {}\n",
                counted(outcome.saved_records as usize, "record"),
                printable(to)
            )
        }));
        text.extend(
            outcome
                .copied_afresh
                .iter()
                .map(|topic| format!("{} is copied afresh\n", printable(topic))),
        );
        Ok(text)
    })
    .await
}

/// Fails if a topic is protected against deletions at the old source. A failback truncates the
/// topics there, and they then follow every deletion at the new source.
async fn check_unprotected(old: &Mirror<'_>, mirror: &Description) -> Result<(), Failure> {
    let admin = Admin::new(old.cluster.clone());
    for mirrored in &mirror.topics {
        if let Some(refusal) = Assessor::new(&admin).refusal(&mirrored.topic).await {
            let next = "protect the topic on this cluster instead, and run this again";
            return Err(Failure::new(format!("at the old source, {refusal}"), next));
        }
    }
    Ok(())
}

/// Fails if a group still reads the topics at the old source. The failback truncates them there,
/// and copies other records to the same offsets. A client that ignores leader epochs would not
/// notice, and would skip the new records below its position.
async fn check_no_group_reads(old: &Mirror<'_>, mirror: &Description) -> Result<(), Failure> {
    let admin = Admin::new(old.cluster.clone());
    let mirrored_topics = BTreeSet::of(mirror.topics.iter().map(|topic| &topic.topic));
    for listed in
        admin.list_groups().await?.iter().filter(|group| group.state.as_deref() != Some("Empty"))
    {
        let group = match listed.kind.as_deref() {
            Some(SHARE) => admin.describe_share_group(&listed.group).await?,
            _ => admin.describe_group(&listed.group).await?,
        };
        for member in &group.members {
            if let Some((topic, _)) =
                member.partitions.iter().find(|(topic, _)| mirrored_topics.contains(topic))
            {
                return Err(Failure::new(
                    printable(&format!(
                        "group '{}' still reads '{topic}' at the old source, with client '{}' on {}",
                        group.group,
                        member.client_id,
                        member.host.trim_start_matches('/')
                    )),
                    "stop or move its members. One that has died counts until its session expires, \
                     by default 45 s after its last heartbeat or the old source's start. Then run \
                     this again; nothing was changed",
                ));
            }
        }
    }
    let selection = Settings { patterns: mirror.patterns.clone(), ..Settings::default() };
    for topic in admin.all_topics().await?.topics.values().filter(|topic| {
        !topic.internal && selection.selects(&topic.name) && !mirrored_topics.contains(&topic.name)
    }) {
        warn(&printable(&format!(
            "topic '{}' of the old source has no copy here, and stays as it is",
            topic.name
        )));
    }
    Ok(())
}

/// Returns the offset at which the backup of each partition begins. It also sets a partition's
/// entry in `forks` to 0 if the two logs differ even below the fork, as after the old source was
/// rolled back. `ends` are the old source's end offsets.
async fn backup_starts(
    topic: &TopicRow,
    forks: &mut [Offset],
    ends: &[Offset],
    [old, new]: [&Mirror<'_>; 2],
) -> Result<Vec<Offset>, Failure> {
    let mut starts = vec![Offset::ZERO; ends.len()];
    for (((row, fork), end), start) in topic.partitions.iter().zip(forks).zip(ends).zip(&mut starts)
    {
        let common = (*fork).min(*end);
        if common > Offset::ZERO
            && !share_history([&old.cluster, &new.cluster], &topic.topic, row.partition, common)
                .await
                .map_err(Failure::plain)?
        {
            *fork = Offset::ZERO;
        }
        // The backup starts at the fork, or earlier at a transaction that the failover aborted,
        // because the old source may have committed that transaction.
        *start = row.aborted.iter().copied().filter(|_| *end > *fork).fold(*fork, Ord::min);
    }
    Ok(starts)
}

/// The steps that reverse one mirror.
struct Failback<'a> {
    args: &'a Args,
    /// The existing mirror, as this cluster describes it.
    mirror: &'a Description,
    old: &'a Mirror<'a>,
    new: &'a Mirror<'a>,
    /// The id of the cluster that becomes the source.
    cluster: String,
    /// The settings of the reverse mirror, which the old source gets.
    settings: Settings,
}

/// The id that the topic has at the old source.
fn source_id(topic: &TopicRow) -> TopicId {
    TopicId::parse(&topic.source_topic_id).unwrap_or(TopicId::ZERO)
}

/// The backup start offsets of the topics that have records to save.
fn starts_to_save(split: &Split, ends: &TopicOffsets) -> TopicOffsets {
    let mut starts = split.starts.clone();
    starts.retain(|topic, starts| {
        starts.iter().zip(ends.get(topic).into_iter().flatten()).any(|(start, end)| start < end)
    });
    starts
}

async fn open_store(location: &Location) -> Result<Store, Failure> {
    let options = ConnectOptions { instance_credentials: false, retry_timeout: super::WAIT_MAX };
    let mut store = Store::at(location, options)?;
    store.open_for_writing().await?;
    Ok(store)
}

impl<'a> Failback<'a> {
    fn new(
        args: &'a Args,
        mirror: &'a Description,
        [old, new]: [&'a Mirror<'a>; 2],
    ) -> Result<Self, Failure> {
        let snapshot = new.cluster.snapshot();
        let mut settings = Settings {
            from: args.to.clone().unwrap_or_else(|| {
                Vec::from_iter(snapshot.brokers.values().map(|broker| broker.address.to_string()))
                    .join(",")
            }),
            login: login::read(args.to_config.as_deref())?,
            patterns: mirror.patterns.clone(),
            max_rate: mirror.max_rate,
            without_access: mirror.without_access,
            without_schemas: mirror.without_schemas,
        };
        for topic in &mirror.topics {
            if !settings.selects(&topic.topic) {
                settings.patterns.push(topic.topic.clone());
            }
        }
        Ok(Self {
            args,
            mirror,
            old,
            new,
            cluster: snapshot.cluster_id.unwrap_or_default(),
            settings,
        })
    }

    /// Builds the command that has the old source truncate its topics and start the reverse mirror.
    fn failback_command(&self, Split { forks, starts }: Split, dry_run: bool) -> Command {
        let settings = self.settings.clone();
        let cluster = self.cluster.clone();
        Command::Failback { settings, cluster, forks, starts, dry_run }
    }

    /// Finds where each partition forks and where its backup starts. `ends` are the old source's
    /// end offsets.
    async fn find_forks_and_starts(&self, ends: &TopicOffsets) -> Result<Split, Failure> {
        let mut split = Split::default();
        for topic in &self.mirror.topics {
            let mut forks = Vec::from_iter(
                topic.partitions.iter().map(|partition| partition.fork.unwrap_or_default()),
            );
            if let Some(ends) = ends.get(&topic.topic) {
                let starts = backup_starts(topic, &mut forks, ends, [self.old, self.new]).await?;
                split.starts.insert(topic.topic.clone(), starts);
            }
            split.forks.push((source_id(topic), forks));
        }
        Ok(split)
    }

    /// The old source's current high watermarks, which may still grow because it is not yet
    /// read-only.
    async fn current_end_offsets(&self) -> Result<TopicOffsets, Failure> {
        let bulk = Bulk::new(self.old.cluster.clone(), super::WAIT_MAX);
        let listed = bulk.admin.all_topics().await?.topics;
        let partitions: Vec<_> = (self.mirror.topics.iter())
            .filter_map(|row| listed.get(&row.topic).filter(|topic| topic.id == source_id(row)))
            .flat_map(|topic| (0..).take(topic.partitions.len()).map(|index| (&*topic.name, index)))
            .collect();
        let mut ends = TopicOffsets::new();
        for ((topic, _), end) in bulk.retry_offsets(&partitions, Bound::HighWatermark).await? {
            ends.entry(topic).or_default().push(end);
        }
        Ok(ends)
    }

    /// Has the old source check the failback in a dry run, and shows the plan. It changes nothing.
    async fn preview(&self) -> Result<Option<Vec<failback_plan::Row>>, Failure> {
        let ends = self.current_end_offsets().await?;
        let split = self.find_forks_and_starts(&ends).await?;
        let checked =
            self.old.change::<Vec<String>>(self.failback_command(split.clone(), true)).await;
        let flag =
            printable(&format!("-b {}", self.args.from.as_ref().unwrap_or(&self.mirror.from)));
        let recopied = checked.map_err(|failure| match failure {
            Failure::Failed { cause, next: None } => Failure::new(
                format!(
                    "the old source cannot mirror this cluster: {}",
                    cause.replace(api::OLD_SOURCE_FLAG, &flag)
                ),
                format!(
                    "fix that. The cause is in the old source's words, so its \"here\" and its \
                     commands without an address mean {flag}. Only purlin mirror update --waive \
                     goes to this cluster. --to and --to-config say how the old source reaches it"
                ),
            ),
            other => other,
        })?;
        if !starts_to_save(&split, &ends).is_empty() {
            self.check_store().await?;
        }
        match failback_plan::read([self.old, self.new], &self.settings, &split).await {
            // An older release cannot report the sizes, which must not prevent the failback.
            Err(Failure::Failed { cause, .. }) if site::is_unsupported(&cause) => {
                warn(&format!("the size of this failback is unknown: {cause}"));
                recopied
                    .iter()
                    .for_each(|name| warn(&printable(&format!("all of {name} has to be copied"))));
                Ok(None)
            }
            plan => {
                let plan = plan?;
                let output = &self.args.mirror.common.output;
                failback_plan::as_text(&plan)?.lines().for_each(|line| output.step(line));
                Ok(Some(plan))
            }
        }
    }

    /// Makes the old source read-only, saves the records that only it has, and reverses the mirror.
    async fn execute_plan(&self, meter: &Meter<'_>, outcome: &mut Outcome) -> Result<(), Failure> {
        meter.begin("checking", 0);
        let topics = self.mirror.topics.iter().map(source_id).collect();
        let to = Some(self.cluster.clone());
        let ends: TopicOffsets = self.old.change(Command::Move { topics, to }).await?;
        let split = self.find_forks_and_starts(&ends).await?;
        let starts = starts_to_save(&split, &ends);
        if !starts.is_empty() {
            self.save(starts, meter, outcome).await?;
        }
        meter.begin("truncating", 0);
        outcome.copied_afresh = self.old.change(self.failback_command(split, false)).await?;
        Ok(())
    }

    fn backup_location(&self) -> Result<Location, Failure> {
        let Description { name, source_cluster, .. } = self.mirror;
        let default = || {
            Location::parse(format!("failback-{name}-{}", source_cluster.replace('/', "_")).into())
                .map_err(|error| Failure::plain(error.to_string()))
        };
        self.args.save.clone().map_or_else(default, Ok)
    }

    /// Checks that the backup location is writable. This leaves at most an empty directory with its
    /// lock file.
    async fn check_store(&self) -> Result<(), Failure> {
        open_store(&self.backup_location()?).await?.close().await;
        Ok(())
    }

    /// Backs up the old source's records from `starts` onwards, and notes the result in `outcome`.
    async fn save(
        &self,
        starts: TopicOffsets,
        meter: &Meter<'_>,
        outcome: &mut Outcome,
    ) -> Result<(), Failure> {
        let location = self.backup_location()?;
        let options = BackupOptions {
            full: true,
            keep: None,
            topics: TopicFilter(
                starts.keys().filter_map(|topic| glob::Pattern::new(topic).ok()).collect(),
            ),
            without_access: true,
            allow_missing: false,
            // This accepts a backup that may have caught a transaction in the middle of its commit.
            // That is safe, because the saved topics refuse writes by now, so such a transaction
            // belongs to other topics.
            allow_partial_transactions: true,
            without_schemas: self.mirror.without_schemas,
            starts,
        };
        let store = open_store(&location).await?;
        let session = Session::new(self.old.cluster.clone(), meter, super::WAIT_MAX, None);
        let report = purlin_backup::backup(&session, &store, &options).await;
        store.close().await;
        outcome.saved_records = report?.summary.records;
        outcome.saved_to = Some(match location {
            Location::Directory(path) => path.display().to_string(),
            Location::Bucket(url) => url.to_string(),
        });
        Ok(())
    }
}

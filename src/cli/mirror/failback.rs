//! `purlin mirror failback`: turns a mirror around. An interrupted run can be repeated.

use super::{Mirror, Named, addresses, login};
use crate::backup::{self, BackupOptions, Meter, Session, Store, TopicFilter};
use crate::bucket::{ConnectOptions, Location};
use crate::cli::cluster::backup::{location, with_progress};
use crate::cli::confirm::Confirm;
use crate::cli::failure::{Failure, warn};
use crate::cli::output::printable;
use crate::cli::text::counted;
use crate::client::admin::SHARE;
use crate::client::{Address, Admin, Cluster, ClusterOptions, Security};
use crate::mirror::api::{self, Command, Description, Settings, State, TopicRow};
use crate::types::{Offset, TopicId};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Run it against the cluster that has the mirror. The old source then copies from there under the same name; promote it to return.\n\n\
    Examples:\n  \
    purlin mirror failback main -b standby:9092 --save ./unmirrored\n  \
    purlin mirror promote main -b primary:9092  # after you stop the producers"
)]
pub(in crate::cli) struct Args {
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
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    mirror: Named,
}

#[derive(Default, Serialize)]
struct Outcome {
    name: String,
    bootstrap: String,
    saved_to: Option<String>,
    saved_records: u64,
    copied_afresh: Vec<String>,
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let (new, name) = (args.mirror.open_to_change().await?, &args.mirror.name);
    let mirror = new.describe().await?;
    if !mirror.state.is_open() {
        return Err(Failure::new(
            format!("mirror {name} is not cut over"),
            "purlin mirror promote, or failover, without --topic",
        ));
    }
    let from = args.from.as_ref().unwrap_or(&mirror.from);
    let options = ClusterOptions {
        bootstrap: Address::parse_list(from).map_err(|it| Failure::plain(it.to_string()))?,
        ..args.mirror.common.connect.options()?
    };
    let security = Security::from_literals(
        login::read(args.from_config.as_deref())?
            .0
            .into_iter()
            .filter(|it| Security::is_key(&it.0)),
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
    let is_ours = |topic: &str| mirror.topics.iter().any(|it| it.topic == topic);
    let is_done = old.find().await?.is_some_and(|it| {
        !it.state.is_open()
            && Some(it.source_cluster) == new.cluster.snapshot().cluster_id
            && it.topics.iter().any(|it| is_ours(&it.topic))
    });
    if !is_done {
        check_unused(&old, &mirror).await?;
    }
    args.confirm.ask(&format!(
        "Make {} of {from} read-only, and move the records that only it has into a backup?",
        counted(mirror.topics.len(), "topic")
    ))?;
    let work = async |meter: &Meter<'_>| {
        let mut outcome =
            Outcome { name: name.clone(), bootstrap: from.clone(), ..Outcome::default() };
        if !is_done {
            turn(&args, &mirror, [&old, &new], meter, &mut outcome).await?;
        }
        new.change::<()>(Command::Delete).await?;
        let began = std::time::Instant::now();
        while old.describe().await?.state == State::FailingBack && began.elapsed() < super::WAIT_MAX
        {
            tokio::time::sleep(super::POLL).await;
        }
        Ok(outcome)
    };
    with_progress(&args.mirror.common.output, work, |it| {
        let mut text = format!(
            "{} now mirrors this cluster; to return, run purlin mirror promote {name} against it\n",
            printable(from)
        );
        text.extend(it.saved_to.iter().map(|to| {
            format!(
                "saved {} that only it had in {}\n",
                counted(it.saved_records as usize, "record"),
                printable(to)
            )
        }));
        text.extend(
            it.copied_afresh.iter().map(|it| format!("{} is copied afresh\n", printable(it))),
        );
        Ok(text)
    })
    .await
}

/// A client that ignores leader epochs would skip the records that replace those it has read.
async fn check_unused(old: &Mirror<'_>, mirror: &Description) -> Result<(), Failure> {
    let (admin, ours) = (
        Admin::new(old.cluster.clone()),
        BTreeSet::from_iter(mirror.topics.iter().map(|it| &it.topic)),
    );
    for listed in
        admin.list_groups().await?.iter().filter(|it| it.state.as_deref() != Some("Empty"))
    {
        let group = match listed.kind.as_deref() {
            Some(SHARE) => admin.describe_share_group(&listed.group).await?,
            _ => admin.describe_group(&listed.group).await?,
        };
        if let Some((topic, _)) =
            group.members.iter().flat_map(|it| &it.partitions).find(|it| ours.contains(&it.0))
        {
            return Err(Failure::new(
                printable(&format!(
                    "group '{}' still reads '{topic}' at the old source",
                    group.group
                )),
                "stop or move its members; nothing was changed",
            ));
        }
    }
    let selection = Settings { patterns: mirror.patterns.clone(), ..Settings::default() };
    for topic in admin
        .all_topics()
        .await?
        .topics
        .values()
        .filter(|it| !it.internal && selection.selects(&it.name) && !ours.contains(&it.name))
    {
        warn(&printable(&format!(
            "topic '{}' of the old source has no copy here, and stays as it is",
            topic.name
        )));
    }
    Ok(())
}

/// Lowers `forks` to 0 where the old source was rolled back below them. Returns where the backup of
/// each partition begins.
async fn starts_of(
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
            && !api::share_history(
                [&old.cluster, &new.cluster],
                &topic.topic,
                row.partition,
                common,
            )
            .await
            .map_err(Failure::plain)?
        {
            *fork = Offset::ZERO;
        }
        // The old source may have committed what the failover aborted.
        *start = row.aborted.iter().copied().filter(|_| *end > *fork).fold(*fork, Ord::min);
    }
    Ok(starts)
}

async fn turn(
    args: &Args,
    mirror: &Description,
    [old, new]: [&Mirror<'_>; 2],
    meter: &Meter<'_>,
    outcome: &mut Outcome,
) -> Result<(), Failure> {
    let own = new.cluster.snapshot();
    let cluster = own.cluster_id.unwrap_or_default();
    let mut settings = Settings {
        from: args.to.clone().unwrap_or_else(|| {
            Vec::from_iter(own.brokers.values().map(|it| it.address.to_string())).join(",")
        }),
        login: login::read(args.to_config.as_deref())?,
        patterns: mirror.patterns.clone(),
        max_rate: mirror.max_rate,
        without_access: mirror.without_access,
        without_schemas: mirror.without_schemas,
    };
    let (mut starts, mut forks) = (BTreeMap::new(), Vec::new());
    for topic in &mirror.topics {
        if !settings.selects(&topic.topic) {
            settings.patterns.push(topic.topic.clone());
        }
        let offsets: Vec<Offset> =
            topic.partitions.iter().map(|it| it.fork.unwrap_or_default()).collect();
        forks.push((TopicId::parse(&topic.source_topic_id).unwrap_or(TopicId::ZERO), offsets));
    }
    let command = |forks, dry_run| Command::Failback {
        settings: settings.clone(),
        cluster: cluster.clone(),
        forks,
        dry_run,
    };
    meter.begin("checking", 0);
    old.change::<Vec<String>>(command(forks.clone(), true)).await.map_err(
        |failure| match failure {
            Failure::Failed { cause, next: None } => Failure::new(
                format!("the old source cannot mirror this cluster: {cause}"),
                "fix that; --to and --to-config say how it reaches this cluster",
            ),
            other => other,
        },
    )?;

    let ends: BTreeMap<String, Vec<Offset>> = old
        .change(Command::Move {
            topics: forks.iter().map(|it| it.0).collect(),
            to: Some(cluster.clone()),
        })
        .await?;
    for (topic, (_, forks)) in mirror.topics.iter().zip(&mut forks) {
        let Some(ends) = ends.get(&topic.topic) else { continue };
        let from = starts_of(topic, forks, ends, [old, new]).await?;
        if from.iter().zip(ends).any(|(start, end)| start < end) {
            starts.insert(topic.topic.clone(), from);
        }
    }
    if !starts.is_empty() {
        let default = || {
            Location::parse(
                format!("failback-{}-{}", mirror.name, mirror.source_cluster.replace('/', "_"))
                    .into(),
            )
            .map_err(|it| Failure::plain(it.to_string()))
        };
        let place = args.save.clone().map_or_else(default, Ok)?;
        let topics =
            TopicFilter(starts.keys().filter_map(|it| glob::Pattern::new(it).ok()).collect());
        let options = BackupOptions {
            full: true,
            keep: None,
            topics,
            without_access: true,
            without_schemas: mirror.without_schemas,
            starts,
        };
        let mut store = Store::at(
            &place,
            ConnectOptions { instance_credentials: false, retry_timeout: super::WAIT_MAX },
        )?;
        store.open_for_writing().await?;
        let report = backup::backup(
            &Session::new(old.cluster.clone(), meter, super::WAIT_MAX, None),
            &store,
            &options,
        )
        .await;
        store.close().await;
        (outcome.saved_records, outcome.saved_to) = (
            report?.summary.records,
            Some(match place {
                Location::Directory(path) => path.display().to_string(),
                Location::Bucket(url) => url.to_string(),
            }),
        );
    }
    meter.begin("truncating", 0);
    outcome.copied_afresh = old.change(command(forks, false)).await?;
    Ok(())
}

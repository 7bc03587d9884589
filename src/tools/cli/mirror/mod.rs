//! `purlin mirror`: the commands that manage the copying of another cluster (the source), and the
//! cut-over, which ends the copying and makes the topics writable here.

mod cutover;
mod failback;
mod failback_plan;
mod fence;
mod login;
mod show;
mod verify;

use super::confirm::Confirm;
use purlin_client_core::cluster::{Backoff, Retry};
use purlin_client_core::{Address, Cluster, Error};
use purlin_mirror::api::{self, Command, Description, Report, Settings, Update};
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::printable;
use purlin_terminal::progress::StatusLine;
use serde::de::DeserializeOwned;
use serde_json::json;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

/// The pause before a request to a cluster is repeated.
const POLL: Duration = Duration::from_millis(200);
/// How long a command waits for a cluster that does not respond, or does not advance.
const WAIT_MAX: Duration = Duration::from_secs(60);

#[derive(Debug, clap::Subcommand)]
pub(super) enum MirrorCommand {
    /// Start copying the topics of another cluster, at the same offsets
    Create(CreateArgs),
    /// List the mirrors, with their state and lag
    List(ClusterArgs),
    /// Show a mirror's topics and lag, and whether it is ready for a cut-over
    Describe(show::DescribeArgs),
    /// Stop copying for now
    #[command(after_help = "Examples:\n  \
        purlin mirror pause old")]
    Pause(MirrorArgs),
    /// Continue copying, and check stopped partitions again
    #[command(after_help = "Examples:\n  \
        purlin mirror resume old")]
    Resume(MirrorArgs),
    /// Change a mirror's address, login, topics, rate or waivers
    #[command(after_help = "Examples:\n  \
        purlin mirror update old --max-rate 50MB\n  \
        purlin mirror update old --waive topic:scratch --waive 'group:test-*'\n  \
        purlin mirror update old --from kafka:9093 --from-config kafka.properties")]
    Update(UpdateArgs),
    /// End a mirror; its topics stay, and accept writes
    #[command(after_help = "Examples:\n  \
        purlin mirror delete old")]
    Delete(DeleteArgs),
    /// Compare records, groups, schemas, access and settings with the source's; exit code 1 for any gap
    Verify(verify::Args),
    /// Make mirrored topics writable without losing a record; stop their producers first
    #[command(after_help = "Examples:\n  \
        purlin mirror promote old --topic 'orders-*'  # some topics first\n  \
        purlin mirror promote old                     # all the others")]
    Promote(cutover::PromoteArgs),
    /// Make mirrored topics writable without the source; what is not copied yet is missing
    #[command(after_help = "Examples:\n  \
        purlin mirror failover main -b standby:9092\n  \
        purlin mirror failover main -b standby:9092 --topic 'orders-*' --yes\n  \
        purlin mirror failover main -b standby:9092 --keep-source  # a rehearsal")]
    Failover {
        #[command(flatten)]
        fencing: fence::FenceFlags,
        #[command(flatten)]
        args: cutover::Args,
    },
    /// After a cut-over, make the old Purlin source a mirror of this cluster
    Failback(failback::Args),
}

#[derive(Debug, clap::Args)]
pub(super) struct MirrorArgs {
    /// The mirror's name
    name: String,
    #[command(flatten)]
    common: ClusterArgs,
}

#[derive(Debug, clap::Args)]
struct CopyFlags {
    /// A client properties file with the source's TLS, SASL and schema.registry.* settings
    #[arg(long, value_name = "FILE")]
    from_config: Option<PathBuf>,
    /// Copy only the topics that match, such as 'orders-*'; may be repeated
    #[arg(short = 't', long = "topic", value_name = "GLOB", value_delimiter = ',')]
    topics: Vec<glob::Pattern>,
    /// Bytes per second over all nodes, such as 50MB; 0 for no limit
    #[arg(long, value_name = "BYTES", value_parser = purlin_terminal::units::bytes::<u64>(purlin_terminal::units::ANY))]
    max_rate: Option<u64>,
    /// Copy no ACLs and users
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    without_access: Option<bool>,
    /// Copy no schemas
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    without_schemas: Option<bool>,
}

#[derive(Debug, clap::Args)]
#[command(
    after_help = "Examples:\n  purlin mirror create old --from kafka:9092 --dry-run\n  purlin mirror create old --from kafka:9093 --from-config kafka.properties --topic 'orders-*'"
)]
pub(super) struct CreateArgs {
    /// Brokers of the source, as this cluster's nodes reach them
    #[arg(long, value_name = "HOST:PORT,…", value_parser = addresses)]
    from: String,
    #[command(flatten)]
    copy_flags: CopyFlags,
    /// Only report sizes, and what would not be copied
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    mirror: MirrorArgs,
}

#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("change").required(true).multiple(true).args(["from", "from_config", "topics", "max_rate", "without_access", "without_schemas", "waive", "unwaive"]))]
pub(super) struct UpdateArgs {
    /// New addresses of the same source
    #[arg(long, value_name = "HOST:PORT,…", value_parser = addresses)]
    from: Option<String>,
    /// Accept a gap, by the name that describe shows or a pattern such as 'group:test-*'; may be repeated
    #[arg(long, value_name = "ITEM", value_parser = api::check_waiver)]
    waive: Vec<String>,
    /// Take a waiver back; may be repeated
    #[arg(long, value_name = "ITEM")]
    unwaive: Vec<String>,
    #[command(flatten)]
    copy_flags: CopyFlags,
    #[command(flatten)]
    mirror: MirrorArgs,
}

#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    mirror: MirrorArgs,
}

fn addresses(text: &str) -> Result<String, String> {
    Address::parse_list(text).map(|_| text.to_owned()).map_err(|error| error.to_string())
}

fn pattern_strings(patterns: &[glob::Pattern]) -> Vec<String> {
    patterns.iter().map(ToString::to_string).collect()
}

/// One mirror on one cluster.
struct Mirror<'a> {
    cluster: Arc<Cluster>,
    name: &'a str,
}

impl Mirror<'_> {
    /// Sends a command that is safe to repeat, and retries it while nodes fail.
    async fn query<T: DeserializeOwned>(
        &self,
        command: impl Fn() -> Command,
    ) -> Result<T, Failure> {
        let send = || api::send_command(&self.cluster, self.name, command());
        Retry::new(Backoff::every(POLL), WAIT_MAX).run(send).await.map_err(to_failure)
    }

    /// Sends a command once, without retries.
    async fn change<T: DeserializeOwned>(&self, command: Command) -> Result<T, Failure> {
        api::send_command(&self.cluster, self.name, command).await.map_err(to_failure)
    }

    /// Adds and removes waivers. A waiver lets a cut-over proceed although an item of the source,
    /// such as a topic or a group, has not been copied.
    async fn waive(&self, add: Vec<String>, remove: Vec<String>) -> Result<(), Failure> {
        if add.is_empty() && remove.is_empty() {
            return Ok(());
        }
        self.change(Command::Waive { add, remove }).await
    }

    async fn describe(&self) -> Result<Description, Failure> {
        self.query(|| Command::Describe).await
    }

    /// The mirror's description, or `None` if the cluster has no such mirror.
    async fn find(&self) -> Result<Option<Description>, Failure> {
        Ok(self
            .query::<Vec<Description>>(|| Command::List)
            .await?
            .into_iter()
            .find(|mirror| mirror.name == self.name))
    }
}

/// Returns a failure that explains why the topic refuses writes, if a mirror keeps it read-only.
pub(super) async fn refusal(cluster: &Cluster, topic: &str) -> Option<Failure> {
    let id = cluster.topic(topic)?.id;
    // A `Lineage` describes a mirrored topic's origin, and also says why it refuses writes.
    let all = api::send_command::<Vec<api::Lineage>>(cluster, "", Command::Lineages).await.ok()?;
    Some(Failure::plain(printable(&all.into_iter().find(|lineage| lineage.topic == id)?.refusal?)))
}

fn to_failure(error: Error) -> Failure {
    match error {
        Error::Refused { message: Some(cause), .. } => Failure::plain(show::refusal(&cause)),
        other => Failure::of_change(other, "purlin mirror list"),
    }
}

impl MirrorArgs {
    async fn open(&self) -> Result<Mirror<'_>, Failure> {
        Ok(Mirror { cluster: self.common.connect.cluster().await?, name: &self.name })
    }

    /// As `open`, but first tells the user which saved cluster connection (context) is in use.
    async fn open_to_change(&self) -> Result<Mirror<'_>, Failure> {
        self.common.connect.show_context()?;
        self.open().await
    }

    async fn change(&self, command: Command, verb: &str) -> Result<(), Failure> {
        self.open_to_change().await?.change::<()>(command).await?;
        self.report(verb)
    }

    /// Prints that the command has succeeded. `verb` is a past participle, such as "paused".
    fn report(&self, verb: &str) -> Result<(), Failure> {
        self.common.output.done(
            &json!({ "name": self.name, verb: true }),
            &format!("{verb} mirror {}", self.name),
        )
    }
}

impl MirrorCommand {
    fn cluster(&self) -> &ClusterArgs {
        match self {
            Self::List(common) => common,
            Self::Create(CreateArgs { mirror, .. })
            | Self::Describe(show::DescribeArgs { mirror, .. })
            | Self::Pause(mirror)
            | Self::Resume(mirror)
            | Self::Update(UpdateArgs { mirror, .. })
            | Self::Delete(DeleteArgs { mirror, .. })
            | Self::Verify(verify::Args { mirror, .. })
            | Self::Promote(cutover::PromoteArgs { args: cutover::Args { mirror, .. }, .. })
            | Self::Failover { args: cutover::Args { mirror, .. }, .. }
            | Self::Failback(failback::Args { mirror, .. }) => &mirror.common,
        }
    }
}

pub(super) fn run(command: MirrorCommand) -> Result<(), Failure> {
    // The user's connection flags are added to the commands that a failure suggests. Two clusters
    // are involved, and a suggested command could otherwise reach the wrong one.
    let flags = command.cluster().connect.typed_flags();
    let result = match command {
        MirrorCommand::Create(args) => block_on(create(args)),
        MirrorCommand::List(args) => block_on(show::list(args)),
        MirrorCommand::Describe(args) => block_on(show::describe(args)),
        MirrorCommand::Pause(args) => block_on(args.change(Command::Pause, "paused")),
        MirrorCommand::Resume(args) => block_on(args.change(Command::Resume, "resumed")),
        MirrorCommand::Update(args) => block_on(update(args)),
        MirrorCommand::Delete(args) => block_on(delete(args)),
        MirrorCommand::Verify(args) => block_on(verify::run(args)),
        MirrorCommand::Promote(args) => block_on(cutover::promote(args)),
        MirrorCommand::Failover { fencing, args } => {
            block_on(cutover::run(args, Some(fencing), Vec::new()))
        }
        MirrorCommand::Failback(args) => block_on(failback::run(args)),
    };
    result.map_err(|failure| failure.with_cluster_flags_hint(&flags))
}

async fn create(
    CreateArgs { from, copy_flags, dry_run, mirror: args }: CreateArgs,
) -> Result<(), Failure> {
    let settings = Settings {
        from,
        login: login::read(copy_flags.from_config.as_deref())?,
        patterns: pattern_strings(&copy_flags.topics),
        max_rate: copy_flags.max_rate.filter(|rate| *rate > 0),
        without_access: copy_flags.without_access == Some(true),
        without_schemas: copy_flags.without_schemas == Some(true),
    };
    let mirror = args.open_to_change().await?;
    let line = StatusLine::new();
    line.show("reading the source");
    let report = mirror.change::<Report>(Command::Create { settings, dry_run }).await;
    line.show("creating topics");
    let is_sync_pending =
        report.is_ok() && !dry_run && mirror.change::<Vec<String>>(Command::Sync).await.is_err();
    line.finish();
    if is_sync_pending {
        let describe =
            args.common.connect.suggest(&format!("purlin mirror describe {}", args.name));
        warn(&format!("the topics are not created yet; see {describe}"));
    }
    show::report(&args, &report?, dry_run)
}

async fn update(
    UpdateArgs { from, waive, unwaive, copy_flags, mirror: args }: UpdateArgs,
) -> Result<(), Failure> {
    let CopyFlags { from_config, topics, max_rate, without_access, without_schemas } = copy_flags;
    let login = from_config.map(|path| login::read(Some(&path))).transpose()?;
    let patterns = Some(pattern_strings(&topics)).filter(|patterns| !patterns.is_empty());
    let update = Update { from, login, patterns, max_rate, without_access, without_schemas };
    let mirror = args.open_to_change().await?;
    mirror.change::<()>(Command::Update(update)).await?;
    mirror.waive(waive, unwaive).await?;
    args.report("updated")
}

async fn delete(DeleteArgs { confirm, mirror: args }: DeleteArgs) -> Result<(), Failure> {
    let mirror = args.open_to_change().await?;
    let name = &args.name;
    let description = mirror.find().await?;
    confirm.prompt(&match description {
        Some(_) => format!("Delete mirror {name}? {}", purlin_admin_api::risks::DELETE_MIRROR.text),
        None => format!("Let the topics that mirror {name} moved away accept writes here again?"),
    })?;
    if description.as_ref().is_some_and(|mirror| !mirror.state.is_open()) {
        cutover::finish(&mirror, &[], Some(fence::FenceFlags::KEEP)).await?;
    }
    mirror.change::<()>(Command::Delete).await?;
    let text = match description {
        Some(_) => format!("deleted mirror {name}; its topics stay"),
        None => format!("the topics that mirror {name} moved away accept writes again"),
    };
    args.common.output.done(&json!({ "name": name, "deleted": true }), &text)
}

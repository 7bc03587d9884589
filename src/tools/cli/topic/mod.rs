//! `purlin topic`: the commands that create, list, describe, alter and delete topics.

mod alter;
mod delete_records;
mod describe;

use super::confirm::{Confirm, is_stderr_terminal};
use purlin_base::ordered::SortDyn as _;
use purlin_base::protocol::ErrorCode;
use purlin_client_core::admin::assessment::{Assessment, Assessor};
use purlin_client_core::admin::{
    ConfigChange, ConfigEntry, CreatedTopic, Moves, NewTopic, Resource,
};
use purlin_client_core::cluster::TopicInfo;
use purlin_client_core::{Admin, Error};
use purlin_records::spelling::did_you_mean;
use purlin_records::spelling::nearest;
use purlin_settings::Visibility;
use purlin_terminal::connect::{ClusterArgs, block_on};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::{Output, table};
use purlin_terminal::units::pair;
use serde::Serialize;
use std::io::Write as _;

/// Commands about topics.
#[derive(Debug, clap::Subcommand)]
pub(super) enum TopicCommand {
    /// Create topics
    #[command(after_help = "Examples:\n  \
        purlin topic create logs\n  \
        purlin topic create orders --partitions 12 --replication-factor 3\n  \
        purlin topic create users -c cleanup.policy=compact --if-not-exists")]
    Create(CreateArgs),
    /// List topics
    List(ListArgs),
    /// Show partitions, replicas, offsets and settings of topics
    Describe(describe::DescribeArgs),
    /// Change settings of a topic, add partitions, or change the number of replicas
    #[command(after_help = "Examples:\n  \
        purlin topic alter logs -c retention.ms=86400000  # keep records for a day\n  \
        purlin topic alter logs -d retention.ms           # return to the default\n  \
        purlin topic alter orders --partitions 24\n  \
        purlin topic alter --all --replication-factor 3")]
    Alter(alter::AlterArgs),
    /// Delete topics, with all their records
    #[command(after_help = "Examples:\n  \
        purlin topic delete logs\n  \
        purlin topic delete scratch-1 scratch-2 --if-exists --yes")]
    Delete(DeleteArgs),
    /// Delete the records before an offset or a time
    DeleteRecords(delete_records::DeleteRecordsArgs),
}

/// Flags of `topic create`.
#[derive(Debug, clap::Args)]
pub(super) struct CreateArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Number of partitions [default: the cluster's num.partitions]
    #[arg(short = 'p', long, value_name = "N", value_parser = clap::value_parser!(i32).range(1..))]
    partitions: Option<i32>,
    /// Replicas of each partition [default: one per node, up to 3]
    #[arg(short = 'r', long, value_name = "N", value_parser = clap::value_parser!(i16).range(1..))]
    replication_factor: Option<i16>,
    /// A setting under Kafka's name, such as retention.ms=86400000; may be repeated
    #[arg(short = 'c', long = "config", value_name = "KEY=VALUE")]
    configs: Vec<String>,
    /// Nothing to do when the topic exists already
    #[arg(long)]
    if_not_exists: bool,
    /// Check everything, create nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `topic list`.
#[derive(Debug, clap::Args)]
pub(super) struct ListArgs {
    /// Show the cluster's own topics too
    #[arg(long)]
    internal: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

/// Flags of `topic delete`.
#[derive(Debug, clap::Args)]
pub(super) struct DeleteArgs {
    /// Names of the topics
    #[arg(required = true, value_name = "TOPIC")]
    topics: Vec<String>,
    /// Nothing to do when a topic does not exist
    #[arg(long)]
    if_exists: bool,
    #[command(flatten)]
    confirm: Confirm,
    #[command(flatten)]
    cluster: ClusterArgs,
}

pub(super) fn run(command: TopicCommand) -> Result<(), Failure> {
    match command {
        TopicCommand::Create(args) => block_on(create(args)),
        TopicCommand::List(args) => block_on(list(args)),
        TopicCommand::Describe(args) => block_on(describe::run(args)),
        TopicCommand::Alter(args) => block_on(alter::run(args)),
        TopicCommand::Delete(args) => block_on(delete(args)),
        TopicCommand::DeleteRecords(args) => block_on(delete_records::run(args)),
    }
}

/// Prints a line on stdout. Write errors are ignored, because a closed pipe does not mean that the
/// command's work failed.
pub(super) fn print_notice(text: &str) {
    let _ = writeln!(std::io::stdout(), "{text}");
}

/// Parses each `KEY=VALUE` in `texts`, and makes a config change of it with `change`. `flag` names
/// the command-line flag in an error message.
pub(super) fn parse_config_changes(
    flag: &str,
    texts: &[String],
    change: fn(String, String) -> ConfigChange,
) -> Result<Vec<ConfigChange>, Failure> {
    texts.iter().map(|text| pair(flag, text).map(|(key, value)| change(key, value))).collect()
}

#[derive(Serialize)]
struct CreatedRow {
    topic: String,
    id: Option<String>,
    partitions: Option<i32>,
    replication_factor: Option<i16>,
    /// Whether this command created the topic. It is false in a dry run, or if the topic existed.
    created: bool,
}

async fn create(args: CreateArgs) -> Result<(), Failure> {
    let configs: Vec<(String, String)> =
        args.configs.iter().map(|text| pair("config", text)).collect::<Result<_, _>>()?;
    let admin = args.cluster.admin().await?;
    let new_topic = |name: &String| NewTopic {
        name: name.clone(),
        partitions: args.partitions,
        replication_factor: args.replication_factor,
        configs: configs.clone(),
    };
    let topics: Vec<NewTopic> = args.topics.iter().map(new_topic).collect();
    // A dry run checks here that the cluster has room for all the topics together. A real run need
    // not, because the creation of each topic counts the topics created before it.
    if args.dry_run && topics.len() > 1 {
        admin.check_capacity(&topics).await?;
    }
    let mut rows = Vec::new();
    for topic in &topics {
        let name = &topic.name;
        let row = |created: Option<CreatedTopic>| CreatedRow {
            topic: name.clone(),
            id: created
                .as_ref()
                .filter(|created| !created.id.is_zero())
                .map(|created| created.id.to_string()),
            partitions: created.as_ref().and_then(|created| created.partitions),
            replication_factor: created.as_ref().and_then(|created| created.replication_factor),
            created: created.is_some() && !args.dry_run,
        };
        match admin.create_topic(topic, args.dry_run).await {
            Ok(created) => rows.push(row(Some(created))),
            Err(error)
                if args.if_not_exists && error.code() == Some(ErrorCode::TopicAlreadyExists) =>
            {
                rows.push(row(None));
            }
            Err(error) => {
                if !rows.is_empty() {
                    print_created(&args.cluster.output, &rows)?;
                }
                let keys = configs.iter().map(|(key, _)| key.as_str());
                let show_command = (!args.dry_run).then(|| format!("purlin topic describe {name}"));
                return Err(with_key_suggestion(&admin, error, keys, show_command.as_deref()).await);
            }
        }
    }
    print_created(&args.cluster.output, &rows)
}

fn print_created(output: &Output, rows: &[CreatedRow]) -> Result<(), Failure> {
    output.rows(&["topic", "id", "partitions", "replication_factor", "created"], rows)
}

/// Converts an error, and suggests the nearest key if a config is unknown. `show_command` is the
/// command that shows whether a change of unknown outcome was made, and is `None` for a dry run.
async fn with_key_suggestion<'a>(
    admin: &Admin,
    error: Error,
    keys: impl Iterator<Item = &'a str>,
    show_command: Option<&str>,
) -> Failure {
    if error.code() != Some(ErrorCode::InvalidConfig) {
        return match show_command {
            Some(show_command) => Failure::of_change(error, show_command),
            None => error.into(),
        };
    }
    let mut failure = Failure::from(error);
    let known = known_keys(admin).await;
    if let Failure::Failed { cause, .. } = &mut failure
        && !cause.contains("did you mean")
    {
        for unknown_key in keys.filter(|key| !known.is_empty() && !known.iter().any(|k| k == key)) {
            if let Some(suggestion) = nearest(unknown_key, known.iter().map(String::as_str)) {
                cause.push_str(&format!("; for '{unknown_key}', did you mean '{suggestion}'?"));
            }
        }
    }
    failure
}

/// Refuses to reset a config that does not exist, because brokers would report success.
async fn refuse_unknown_configs(admin: &Admin, keys: &[String]) -> Result<(), Failure> {
    if keys.is_empty() {
        return Ok(());
    }
    let known = known_keys(admin).await;
    let Some(unknown_key) = keys.iter().find(|key| !known.is_empty() && !known.contains(key))
    else {
        return Ok(());
    };
    let suggestion = did_you_mean(unknown_key, known.iter().map(String::as_str));
    Err(Failure::new(
        format!("topics have no setting '{unknown_key}'{suggestion}"),
        "purlin topic describe TOPIC --all, which lists every setting",
    ))
}

/// The names of all topic configs, read from any topic. The list is empty if there is no topic.
async fn known_keys(admin: &Admin) -> Vec<String> {
    let Ok(snapshot) = admin.all_topics().await else { return Vec::new() };
    let Some(any_topic) = snapshot.topics.keys().next() else { return Vec::new() };
    all_configs(admin, any_topic)
        .await
        .unwrap_or_default()
        .into_iter()
        .map(|entry| entry.name)
        .collect()
}

/// All configs of a topic, including those that a Purlin broker otherwise lists only where they are
/// set.
async fn all_configs(admin: &Admin, topic: &str) -> Result<Vec<ConfigEntry>, Failure> {
    let configs = admin.configs().explain(&Resource::Topic(topic.to_owned())).await?;
    let mut entries: Vec<ConfigEntry> = configs.into_iter().map(|config| config.entry).collect();
    // Nodes up to 0.1.4 explain nothing, and so leave those out.
    let omitted = omitted_defaults(&entries);
    if !omitted.is_empty() && admin.features().is_purlin().await? {
        entries.extend(omitted);
        entries.sort_dyn_by(|entry, other| entry.name.cmp(&other.name));
    }
    Ok(entries)
}

/// The defaults of the configs that are listed only where they are set, and that `entries` lacks.
fn omitted_defaults(entries: &[ConfigEntry]) -> Vec<ConfigEntry> {
    let omitted = purlin_settings::TOPIC.iter().filter(|definition| {
        definition.listed == Visibility::WhereSet
            && entries.iter().all(|entry| entry.name != definition.name())
    });
    let defaults = omitted.map(|definition| ConfigEntry {
        name: definition.name().to_owned(),
        value: definition.default.map(str::to_owned),
        source: "default",
        read_only: false,
        documentation: Some(definition.doc.to_owned()),
    });
    defaults.collect()
}

#[derive(Serialize)]
struct TopicRow {
    topic: String,
    id: Option<String>,
    partitions: usize,
    /// The fewest replicas that a partition has.
    replication_factor: usize,
    replication_factor_max: usize,
    internal: bool,
    /// The number of under-replicated partitions.
    under_replicated: usize,
    /// The number of partitions without a leader.
    leaderless: usize,
}

impl TopicRow {
    fn new(topic: &TopicInfo, moves: &Moves) -> Self {
        let replication = moves.replication(topic);
        let replicas = || replication.iter().map(|partition| partition.replicas);
        Self {
            topic: topic.name.clone(),
            id: (!topic.id.is_zero()).then(|| topic.id.to_string()),
            partitions: topic.partitions.len(),
            replication_factor: replicas().min().unwrap_or(0),
            replication_factor_max: replicas().max().unwrap_or(0),
            internal: topic.internal,
            under_replicated: replication
                .iter()
                .filter(|partition| partition.is_under_replicated)
                .count(),
            leaderless: topic
                .partitions
                .iter()
                .filter(|partition| partition.leader.is_none())
                .count(),
        }
    }

    /// The row for a table, which shows unequal numbers of replicas as a range.
    fn table_row(&self) -> serde_json::Value {
        let mut row = serde_json::json!(self);
        if self.replication_factor < self.replication_factor_max {
            let range = format!("{}-{}", self.replication_factor, self.replication_factor_max);
            row["replication_factor"] = range.into();
        }
        row
    }
}

async fn list(args: ListArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin().await?;
    let (snapshot, moves) = admin.replicas().topics_and_moves().await?;
    let rows: Vec<TopicRow> = snapshot
        .topics
        .values()
        .filter(|topic| args.internal || !topic.internal)
        .map(|topic| TopicRow::new(topic, &moves))
        .collect();
    let columns = ["topic", "partitions", "replication_factor", "under_replicated", "leaderless"];
    let text = || table(&columns, &Vec::from_iter(rows.iter().map(TopicRow::table_row)));
    args.cluster.output.list(&rows, text)
}

#[derive(Serialize)]
struct DeletedRow<'a> {
    topic: &'a str,
    deleted: bool,
}

async fn delete(args: DeleteArgs) -> Result<(), Failure> {
    let admin = args.cluster.admin_to_change().await?;
    let known =
        if is_stderr_terminal() { admin.all_topics().await?.topics } else { Default::default() };
    // An assessment describes what a deletion would affect, for the user to review.
    let mut assessments = Vec::new();
    for name in &args.topics {
        if let Some(contents) = internal_contents(name) {
            purlin_terminal::failure::warn(&format!(
                "topic '{name}' is internal: it holds {contents}"
            ));
            // Only a script is prompted here, because `review` below asks an interactive user to
            // confirm the deletion.
            if !super::confirm::is_run_interactively() {
                args.confirm.prompt("Delete it?")?;
            }
        }
        assessments.push(match known.contains_key(name) {
            true => Assessor::new(&admin).topic_deletion(name).await,
            false => Assessment::default(),
        });
    }
    args.confirm.review(&assessments)?;
    let mut rows = Vec::new();
    let mut failure = None;
    for (topic, assessment) in args.topics.iter().zip(&assessments) {
        let outcome = delete_one(&admin, topic, assessment, &args).await;
        let deleted = matches!(outcome, Ok(true));
        rows.push(DeletedRow { topic, deleted });
        if deleted {
            args.cluster.output.step(&format!("topic '{topic}' is deleted"));
        }
        failure = outcome.err();
        if failure.is_some() {
            break;
        }
    }
    let printed = args.cluster.output.steps(&rows);
    failure.map_or(printed, Err)
}

/// Describes what an internal topic holds, for the warning before its deletion. Returns `None` for
/// other topics.
fn internal_contents(topic: &str) -> Option<&'static str> {
    match topic {
        "__consumer_offsets" => Some("the members and committed offsets of every group"),
        "__transaction_state" => Some("the state of every transaction"),
        purlin_pipelines::STATE_TOPIC => Some("the positions of every pipeline"),
        _ => None,
    }
}

/// Runs a deletion that may include unsaved records. Those are not yet uploaded to the bucket, so
/// their deletion cannot be undone. A user at a terminal is asked first, unless the reviewed
/// `assessment` already warned of them. Otherwise they are deleted with a warning. The callback
/// `delete` refuses to delete unsaved records if its argument is true. It returns its outcome, and
/// a description of the unsaved records if there were any.
async fn delete_checking_unsaved<T>(
    confirm: &Confirm,
    assessment: &Assessment,
    delete: impl AsyncFn(bool) -> (T, Option<String>),
) -> T {
    // `is_partial` means that the assessment already says that the bucket lacks some records.
    let is_partial = assessment.undo.as_ref().is_some_and(|undo| undo.is_partial);
    let prompts = confirm.can_prompt() && !(is_partial && super::confirm::is_run_interactively());
    let (mut outcome, mut unsaved) = delete(prompts).await;
    if let Some(description) = unsaved.take_if(|_| prompts)
        && confirm.prompt(&format!("{description}. Delete them for good?")).is_ok()
    {
        (outcome, unsaved) = delete(false).await;
    }
    if let Some(description) = unsaved {
        purlin_terminal::failure::warn(&format!(
            "this deletion cannot be fully undone, because {description}"
        ));
    }
    outcome
}

/// Deletes one topic, and returns whether it existed.
async fn delete_one(
    admin: &Admin,
    name: &str,
    assessment: &Assessment,
    args: &DeleteArgs,
) -> Result<bool, Failure> {
    let delete =
        async |keeps_unsaved| admin.deletions().delete_saved_topic(name, keeps_unsaved).await;
    match delete_checking_unsaved(&args.confirm, assessment, delete).await {
        Ok(()) => Ok(true),
        Err(error) if error.code() != Some(ErrorCode::UnknownTopicOrPartition) => {
            Err(Failure::of_change(error, "purlin topic list"))
        }
        Err(_) if args.if_exists => Ok(false),
        Err(_) => {
            let known = admin.all_topics().await?.topics.keys().cloned().collect();
            Err(Error::UnknownTopic { topic: name.to_owned(), known }.into())
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_configs_that_a_node_omitted_are_added() {
        let mut listed = omitted_defaults(&[]);
        assert!(omitted_defaults(&listed).is_empty());
        listed.retain(|entry| entry.name != "purlin.deletion.protection");
        let [added] = &omitted_defaults(&listed)[..] else { panic!("one config is omitted") };
        assert_eq!(added.name, "purlin.deletion.protection");
        assert_eq!((added.value.as_deref(), added.source), (Some("false"), "default"));
    }
}

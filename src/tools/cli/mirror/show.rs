//! `purlin mirror list` and `describe`, and the report that `mirror create` prints.
//!
//! A mirror copies another cluster, the source, until a cut-over makes its topics writable here.
//! Its readiness list compares items such as topics, groups and ACLs with the source's. A gap is an
//! item that this cluster lacks.

use super::{ClusterArgs, Mirror, MirrorArgs, POLL};
use purlin_base::ordered::Tree as _;
use purlin_mirror::api::{
    self, Command, Description, ItemState, Lineage, Readiness, Report, State,
};
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::output::{printable, table};
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::{bytes_for_people, counted};
use serde_json::json;

#[derive(Debug, clap::Args)]
pub(crate) struct DescribeArgs {
    /// Show each partition
    #[arg(long)]
    partitions: bool,
    /// First wait until the lag is under two seconds, and show the progress
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    pub(super) mirror: MirrorArgs,
}

/// Formats `items` as indented lines under `title`. Without items, the result is empty.
pub(super) fn titled_list(title: &str, items: impl IntoIterator<Item = impl ToString>) -> String {
    let lines: String =
        items.into_iter().map(|line| format!("  {}\n", printable(&line.to_string()))).collect();
    if lines.is_empty() { lines } else { format!("\n{title}:\n{lines}") }
}

/// Formats a refusal from the cluster, with each gap that it names on its own line.
pub(super) fn refusal(cause: &str) -> String {
    Vec::from_iter(cause.split(api::GAP_SEPARATOR).map(printable)).join("\n")
}

/// The mirror's problems that its readiness list does not already show.
pub(super) fn problems_outside_readiness(mirror: &Description) -> Vec<String> {
    let gaps = Vec::from_iter(
        mirror.readiness.iter().flat_map(|readiness| &readiness.items).map(ToString::to_string),
    );
    mirror.problems.iter().filter(|problem| !gaps.contains(problem)).cloned().collect()
}

/// Lists the items that were missing at a failover, and the mirror's waivers. A waiver is an
/// operator's acceptance of a gap.
pub(super) fn accepted_gaps(mirror: &Description) -> String {
    titled_list("missing at the failover", &mirror.failover_gaps)
        + &titled_list("waivers", &mirror.waivers)
}

/// Formats the readiness list: the verdict, the counts of equal items, and the other items by
/// state.
fn readiness(args: &MirrorArgs, list: &Readiness) -> String {
    let equal = list.equal.iter().filter(|(kind, _)| *kind != "setting");
    let equal = Vec::from_iter(
        equal.map(|(kind, count)| counted(*count, if kind == "acl" { "ACL" } else { kind })),
    );
    let mut text =
        format!("\n{} for a cut-over", if list.is_ready { "ready" } else { "not ready" });
    text += &if equal.is_empty() {
        "\n".to_owned()
    } else {
        format!("; equal: {}\n", printable(&equal.join(", ")))
    };
    let advice = api::how_to_waive(&args.name, list.with(ItemState::LeftOut))
        .map(|command| args.common.connect.suggest(&command));
    text += &titled_list(
        "left out",
        list.with(ItemState::LeftOut).map(ToString::to_string).chain(advice),
    );
    for (title, state) in
        [("behind", ItemState::Behind), ("waived", ItemState::Waived), ("noted", ItemState::Noted)]
    {
        text += &titled_list(title, list.with(state));
    }
    text.extend((list.omitted > 0).then(|| format!("  and {} more\n", list.omitted)));
    text
}

pub(super) async fn list(args: ClusterArgs) -> Result<(), Failure> {
    let client = Mirror { cluster: args.connect.cluster().await?, name: "" };
    let all: Vec<Description> = client.query(|| Command::List).await?;
    let moved = client
        .query::<Vec<Lineage>>(|| Command::Lineages)
        .await?
        .into_iter()
        .filter_map(|lineage| lineage.moved);
    for (name, cluster) in std::collections::BTreeSet::of(moved) {
        warn(&printable(&format!(
            "topics here are read-only, because mirror {name} has moved them to cluster {cluster}"
        )));
    }
    let row = |mirror: &Description| {
        let mut row = json!(mirror);
        (row["topics"], row["problems"]) =
            (json!(mirror.topics.len()), json!(mirror.problems.len()));
        row
    };
    args.output.list(&all, || {
        table(
            &["name", "from", "state", "topics", "lag_records", "lag_seconds", "problems"],
            &Vec::from_iter(all.iter().map(row)),
        )
    })
}

/// The status line of a waiting command: the records left to copy, and the first problem.
pub(super) fn progress(mirror: &Description) -> String {
    let remaining = format!("{} left", counted(mirror.lag.lag_records as usize, "record"));
    mirror
        .problems
        .first()
        .map_or(remaining.clone(), |problem| format!("{remaining}; {}", printable(problem)))
}

pub(super) async fn describe(args: DescribeArgs) -> Result<(), Failure> {
    let mirror = args.mirror.open().await?;
    let line = StatusLine::new();
    let mut description = mirror.describe().await?;
    // The wait gives up only after the mirror has been failing for `WAIT_MAX` without a break.
    let mut healthy_at = std::time::Instant::now();
    // A partition or a mirror is *open* once its cut-over is complete, so that clients can write.
    let is_behind = |mirror: &Description| {
        mirror.lag.lag_seconds >= 2.0
            || mirror
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .any(|partition| !partition.has_caught_up && !partition.state.is_open())
    };
    while args.wait
        && is_behind(&description)
        && !matches!(description.state, State::Paused | State::Stopped)
        && healthy_at.elapsed() < super::WAIT_MAX
    {
        line.show(&progress(&description));
        tokio::time::sleep(2 * POLL).await;
        description = mirror.describe().await?;
        if description.state != State::Failing {
            healthy_at = std::time::Instant::now();
        }
    }
    line.finish();
    args.mirror.common.output.one(&description, |mirror| as_text(mirror, &args))?;
    if args.wait && is_behind(&description) {
        Err(Failure::plain("the mirror does not catch up"))
    } else {
        Ok(())
    }
}

fn as_text(mirror: &Description, args: &DescribeArgs) -> Result<String, Failure> {
    let rows = if args.partitions {
        let rows = mirror.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|partition| {
                let mut row = json!(partition);
                row["topic"] = json!(topic.topic);
                row
            })
        });
        table(
            &[
                "topic",
                "partition",
                "state",
                "copied",
                "source_end",
                "lag_records",
                "lag_seconds",
                "fork",
            ],
            &Vec::from_iter(rows),
        )?
    } else {
        table(&["topic", "partition_count", "state", "lag_records", "lag_seconds"], &mirror.topics)?
    };
    let fields = [
        ("mirror", mirror.name.clone()),
        ("state", json!(mirror.state).as_str().unwrap_or_default().to_owned()),
        ("from", format!("{} (cluster {})", mirror.from, mirror.source_cluster)),
        (
            "topics",
            if mirror.patterns.is_empty() { "all".to_owned() } else { mirror.patterns.join(", ") },
        ),
        (
            "rate",
            mirror
                .max_rate
                .map_or("unlimited".to_owned(), |rate| format!("{}/s", bytes_for_people(rate))),
        ),
        (
            "lag",
            format!(
                "{}, {} s",
                counted(mirror.lag.lag_records as usize, "record"),
                mirror.lag.lag_seconds
            ),
        ),
    ];
    let fields =
        fields.into_iter().chain(mirror.fences.iter().map(|fence| ("fence", fence.clone())));
    let head: String =
        fields.map(|(title, value)| format!("{title:8}{}\n", printable(&value))).collect();
    let list = mirror.readiness.as_ref().map(|list| match mirror.state.is_open() {
        true => {
            let is_unlisted = |name: &str| mirror.failover_gaps.iter().all(|gap| gap.name != name);
            titled_list(
                "left out",
                list.with(ItemState::LeftOut).filter(|check| is_unlisted(&check.name)),
            ) + &titled_list("noted", list.with(ItemState::Noted))
        }
        false => readiness(&args.mirror, list),
    });
    Ok(format!(
        "{head}\n{rows}{}{}{}{}",
        titled_list("problems", problems_outside_readiness(mirror)),
        list.unwrap_or_default(),
        accepted_gaps(mirror),
        titled_list(
            "the last promotion changed nothing",
            mirror.refusal.iter().flat_map(|refusal| refusal.split(api::GAP_SEPARATOR))
        )
    ))
}

/// Prints what a new mirror copies and leaves out, or with `dry_run` what it would.
pub(super) fn report(args: &MirrorArgs, report: &Report, dry_run: bool) -> Result<(), Failure> {
    let mut all = json!(report);
    (all["name"], all["dry_run"]) = (json!(args.name), json!(dry_run));
    args.common.output.one(&all, |_| report_as_text(args, report, dry_run))
}

fn report_as_text(args: &MirrorArgs, report: &Report, dry_run: bool) -> Result<String, Failure> {
    let name = &args.name;
    let counts = [
        (report.topics.len(), "topic"),
        (report.groups, "group"),
        (report.acls, "ACL"),
        (report.schemas, "schema"),
    ];
    let counts = counts.map(|(count, noun)| counted(count, noun)).join(", ");
    let size = report.topics.iter().map(|topic| topic.bytes).sum::<Option<u64>>();
    let size_text = |bytes, is_estimate| {
        format!("{}{}", if is_estimate { "about " } else { "" }, bytes_for_people(bytes))
    };
    let is_estimate = report.topics.iter().any(|topic| topic.is_estimate);
    let size = size
        .map_or(String::new(), |bytes| format!("; {} per replica", size_text(bytes, is_estimate)));
    let gaps = Vec::from_iter(report.gaps.iter().map(ToString::to_string));
    let others = report.not_copied.iter().filter(|omission| !gaps.contains(omission));
    let omissions = titled_list("to fix or waive before a cut-over", &gaps)
        + &titled_list("not carried over", others);
    if !dry_run {
        let next = args.common.connect.suggest(&format!("purlin mirror describe {name} --wait"));
        return Ok(format!(
            "created mirror {name}: {counts}{size}\n{omissions}\nfollow it with: {next}\n"
        ));
    }
    let rows = report.topics.iter().map(|topic| {
        let mut row = json!(topic);
        row["size"] = json!(topic.bytes.map(|bytes| size_text(bytes, topic.is_estimate)));
        row
    });
    let rows = table(&["topic", "partitions", "records", "size"], &Vec::from_iter(rows))?;
    Ok(format!("{rows}\nmirror {name} would copy {counts}{size}\n{omissions}"))
}

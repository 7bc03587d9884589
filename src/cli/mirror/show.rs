//! The commands that only report: `list`, `describe`, `verify` and the migration report.

use super::{ClusterArgs, Mirror, Named, POLL};
use crate::cli::failure::{Failure, warn};
use crate::cli::output::{printable, table};
use crate::cli::progress::StatusLine;
use crate::cli::text::{bytes_for_people, counted};
use crate::mirror::api::{Command, Description, Lineage, Report, State, Verification};
use serde_json::json;

#[derive(Debug, clap::Args)]
pub(in crate::cli) struct DescribeArgs {
    /// Show each partition
    #[arg(long)]
    partitions: bool,
    /// First wait until the lag is under two seconds, and show the progress
    #[arg(long)]
    wait: bool,
    #[command(flatten)]
    mirror: Named,
}

fn listed(title: &str, items: &[String]) -> String {
    if items.is_empty() {
        return String::new();
    }
    items.iter().fold(format!("\n{title}:\n"), |text, it| text + "  " + &printable(it) + "\n")
}

pub(super) async fn list(args: ClusterArgs) -> Result<(), Failure> {
    let any = Mirror { cluster: args.connect.cluster().await?, name: "" };
    let all: Vec<Description> = any.query(|| Command::List).await?;
    let moved = any
        .query::<Vec<Lineage>>(|| Command::Lineages)
        .await?
        .into_iter()
        .filter_map(|it| it.moved);
    for (name, cluster) in std::collections::BTreeSet::from_iter(moved) {
        warn(&printable(&format!(
            "topics here are read-only, because mirror {name} has moved them to cluster {cluster}"
        )));
    }
    let row = |it: &Description| {
        let mut row = json!(it);
        (row["topics"], row["problems"]) = (json!(it.topics.len()), json!(it.problems.len()));
        row
    };
    args.output.list(&all, || {
        table(
            &["name", "from", "state", "topics", "lag_records", "lag_seconds", "problems"],
            &Vec::from_iter(all.iter().map(row)),
        )
    })
}

pub(super) fn progress(mirror: &Description) -> String {
    let left = format!("{} left", counted(mirror.lag.lag_records as usize, "record"));
    mirror.problems.first().map_or(left.clone(), |it| format!("{left}; {}", printable(it)))
}

pub(super) async fn describe(args: DescribeArgs) -> Result<(), Failure> {
    let (mirror, line) = (args.mirror.open().await?, StatusLine::new());
    let (mut found, mut worked) = (mirror.describe().await?, std::time::Instant::now());
    let is_behind = |it: &Description| {
        it.lag.lag_seconds >= 2.0
            || it
                .topics
                .iter()
                .flat_map(|it| &it.partitions)
                .any(|it| !it.has_caught_up && !it.state.is_open())
    };
    while args.wait
        && is_behind(&found)
        && !matches!(found.state, State::Paused | State::Stopped)
        && worked.elapsed() < super::WAIT_MAX
    {
        line.show(&progress(&found));
        tokio::time::sleep(2 * POLL).await;
        found = mirror.describe().await?;
        if found.state != State::Failing {
            worked = std::time::Instant::now();
        }
    }
    line.finish();
    args.mirror.common.output.one(&found, |it| as_text(it, args.partitions))?;
    if args.wait && is_behind(&found) {
        Err(Failure::plain("the mirror does not catch up"))
    } else {
        Ok(())
    }
}

fn as_text(mirror: &Description, by_partition: bool) -> Result<String, Failure> {
    let rows = if by_partition {
        let rows = mirror.topics.iter().flat_map(|topic| {
            topic.partitions.iter().map(|it| {
                let mut row = json!(it);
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
    let facts = [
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
                .map_or("unlimited".to_owned(), |it| format!("{}/s", bytes_for_people(it))),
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
    let facts = facts.into_iter().chain(mirror.fences.iter().map(|it| ("fence", it.clone())));
    let head: String =
        facts.map(|(title, value)| format!("{title:8}{}\n", printable(&value))).collect();
    Ok(format!(
        "{head}\n{rows}{}{}",
        listed("problems", &mirror.problems),
        listed("the last promotion changed nothing", mirror.refusal.as_slice())
    ))
}

pub(super) fn report(args: &Named, report: &Report, dry_run: bool) -> Result<(), Failure> {
    let mut all = json!(report);
    (all["name"], all["dry_run"]) = (json!(args.name), json!(dry_run));
    args.common.output.one(&all, |_| {
let rows: Vec<_> = report.topics.iter().map(|it| { let mut row = json!(it); row["size"] = json!(it.bytes.map(bytes_for_people)); row }).collect();
let counts = [(rows.len(), "topic"), (report.groups, "group"), (report.acls, "ACL"), (report.schemas, "schema")].map(|(count, noun)| counted(count, noun)).join(", ");
let size = report.topics.iter().map(|it| it.bytes).sum::<Option<u64>>().map_or(String::new(), |it| format!("; {} per replica", bytes_for_people(it)));
let (name, left) = (&args.name, listed("not carried over", &report.not_copied));
Ok(match dry_run {
true => format!("{}\nmirror {name} would copy {counts}{size}\n{left}", table(&["topic", "partitions", "records", "size"], &rows)?),
false => format!("created mirror {name}: {counts}{size}\n{left}\nfollow it with: purlin mirror describe {name} --wait\n"),
})
})
}

pub(super) async fn verify(args: Named) -> Result<(), Failure> {
    let (mirror, id) = (args.open().await?, crate::env::rng::positive_i32());
    let mut missing: std::collections::BTreeMap<String, usize> =
        mirror.query(|| Command::Expected).await?;
    let left_out: Vec<String> = mirror.query(|| Command::Sync).await?;
    left_out.iter().for_each(|it| warn(&printable(it)));
    let topics = mirror.describe().await?.topics;
    missing.retain(|name, count| {
        !topics
            .binary_search_by(|it| it.topic.cmp(name))
            .is_ok_and(|at| topics[at].partition_count >= *count)
    });
    let (total, line) =
        (topics.iter().map(|it| it.partition_count).sum::<usize>(), StatusLine::new());
    let outcome = loop {
        match mirror.query::<Verification>(|| Command::Verify(id)).await {
            Ok(it) if !it.is_done => line
                .show(&format!("{} of {total} partitions, {} records", it.partitions, it.records)),
            outcome => break outcome,
        }
        tokio::time::sleep(POLL).await;
    };
    line.finish();
    let Verification { partitions, records, mut differences, .. } = outcome?;
    differences.extend(missing.iter().map(|(name, count)| {
        format!("{name}: the source has {}, and the copy fewer", counted(*count, "partition"))
    }));
    if differences.is_empty() && partitions < total {
        return Err(Failure::new("leaders changed during the comparison", "run it again"));
    }
    let result = json!({ "name": args.name, "equal": differences.is_empty(), "partitions": partitions, "records": records, "differences": differences, "not_copied": left_out });
    let verdict = if differences.is_empty() { "equal" } else { "compared" };
    args.common.output.one(&result, |_| {
        Ok(format!(
            "{verdict}: {}, {}\n{}",
            counted(partitions, "partition"),
            counted(records as usize, "record"),
            listed("differences", &differences)
        ))
    })?;
    differences.first().map_or(Ok(()), |it| {
        Err(Failure::new(printable(it), format!("purlin mirror describe {}", args.name)))
    })
}

//! `purlin mirror verify`: compares a mirror's records with those of the cluster that it copies
//! (the source), and then checks the readiness list for groups, schemas, access and settings.
//!
//! The readiness list compares such items with the source's. A gap is an item that is either
//! "behind", so that the mirror will still copy it, or "left out" until the operator acts.

use super::show::titled_list;
use super::{Mirror, MirrorArgs, POLL, WAIT_MAX, pattern_strings};
use purlin_mirror::api::{self, Command, Item, ItemState, Readiness, Scope, Verification};
use purlin_terminal::failure::Failure;
use purlin_terminal::output::printable;
use purlin_terminal::progress::StatusLine;
use purlin_terminal::text::counted;
use serde_json::json;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

/// How long the cluster may take to read a large schema registry at the source.
const REGISTRY_WAIT_MAX: Duration = Duration::from_secs(900);

#[derive(Debug, clap::Args)]
pub(crate) struct Args {
    /// Only the topics that match, and what their cut-over needs; may be repeated
    #[arg(short = 't', long = "topic", value_name = "GLOB", value_delimiter = ',')]
    topics: Vec<glob::Pattern>,
    /// Accept a gap in this run only, by its name or a pattern; may be repeated
    #[arg(long, value_name = "ITEM", value_parser = api::check_waiver)]
    waive: Vec<String>,
    #[command(flatten)]
    pub(super) mirror: MirrorArgs,
}

/// The items that count as differences. A topic that is only behind does not count, since its
/// records may have arrived at the source after the comparison began.
fn gaps(list: &Readiness) -> impl Iterator<Item = &Item> {
    list.items.iter().filter(|check| {
        check.state == ItemState::LeftOut || (check.is_gap() && check.kind() != "topic")
    })
}

/// Reads the readiness list. If `waits` is set and the list's first gap is "behind", this polls for
/// a limited time, so that the mirror can copy that item.
async fn poll_readiness(
    mirror: &Mirror<'_>,
    scope: &Scope,
    waits: bool,
    line: &StatusLine,
) -> Result<Readiness, Failure> {
    let started_at = Instant::now();
    loop {
        let list: Readiness = mirror.query(|| Command::Readiness(scope.clone())).await?;
        let limit = |gap: &Item| if gap.name == "subjects" { REGISTRY_WAIT_MAX } else { WAIT_MAX };
        // Gaps of single subjects are skipped, because while the schema registry is being read,
        // their states are those of an earlier read.
        let first = gaps(&list).find(|gap| gap.kind() != "subject").cloned();
        match first.filter(|gap| {
            waits && gap.state == ItemState::Behind && started_at.elapsed() < limit(gap)
        }) {
            Some(item) => line.show(&printable(&item.to_string())),
            None => return Ok(list),
        }
        tokio::time::sleep(POLL).await;
    }
}

/// Has the cluster compare the records, waits for the result, and then reads the readiness list.
async fn compare(
    args: &Args,
    mirror: &Mirror<'_>,
    line: &StatusLine,
) -> Result<(Verification, Readiness), Failure> {
    let scope = Scope { topics: pattern_strings(&args.topics), waivers: args.waive.clone() };
    // `expected` has the number of partitions of each topic that the mirror should have by now.
    let mut expected: BTreeMap<String, usize> = mirror.query(|| Command::Expected).await?;
    let left_out: Vec<String> = mirror.query(|| Command::Sync).await?;
    let mut description = mirror.describe().await?;
    let id = purlin_base::env::rng::positive_i32();
    // An older cluster has no readiness list. `--topic` and `--waive` need one, so with those flags
    // `VerifyRecords` is sent anyway, and such a cluster refuses it.
    let has_list =
        description.readiness.is_some() || !args.topics.is_empty() || !args.waive.is_empty();
    description.topics.retain(|row| {
        args.topics.is_empty() || args.topics.iter().any(|pattern| pattern.matches(&row.topic))
    });
    let total: usize = description.topics.iter().map(|topic| topic.partition_count).sum();
    let poll = || {
        if has_list {
            Command::VerifyRecords(id, scope.topics.clone())
        } else {
            Command::Verify(id)
        }
    };
    let mut records: Verification = mirror.query(poll).await?;
    while !records.is_done {
        line.show(&format!(
            "{} of {total} partitions, {} records",
            records.partitions, records.records
        ));
        tokio::time::sleep(POLL).await;
        records = mirror.query(poll).await?;
    }
    if records.differences.is_empty() && records.partitions < total {
        return Err(Failure::new("leaders changed during the comparison", "run it again"));
    }
    expected.retain(|name, count| {
        let index = description.topics.binary_search_by(|topic| topic.topic.cmp(name));
        index.map_or(!has_list, |index| description.topics[index].partition_count < *count)
    });
    records.differences.extend(expected.iter().map(|(name, count)| {
        format!("{name}: the source has {}, and the copy fewer", counted(*count, "partition"))
    }));
    if !has_list {
        records.differences.extend(left_out);
        return Ok((records, Readiness::default()));
    }
    // The mirror copies a group's offsets only as far as it has copied the records. The first sync
    // may therefore have left offsets behind, so it is repeated after the comparison.
    mirror.query::<Vec<String>>(|| Command::Sync).await?;
    let list = poll_readiness(mirror, &scope, records.differences.is_empty(), line).await?;
    let known = description
        .topics
        .iter()
        .map(|topic| &topic.topic)
        .chain(gaps(&list).flat_map(|gap| &gap.topics));
    let known = Vec::from_iter(known.cloned());
    if let Some(pattern) =
        args.topics.iter().find(|pattern| !known.iter().any(|name| pattern.matches(name)))
    {
        let cause = format!("mirror '{}' has no topic that matches '{pattern}'", mirror.name);
        return Err(Failure::plain(printable(&cause)));
    }
    Ok((records, list))
}

pub(super) async fn run(args: Args) -> Result<(), Failure> {
    let mirror = args.mirror.open().await?;
    let line = StatusLine::new();
    let name = &args.mirror.name;
    let outcome = compare(&args, &mirror, &line).await;
    line.finish();
    let (Verification { partitions, records, mut differences, .. }, list) = outcome?;
    differences.extend(gaps(&list).map(Item::to_string));
    let not_copied =
        Vec::from_iter(gaps(&list).chain(list.with(ItemState::Waived)).map(Item::to_string));
    let result = json!({
        "name": name,
        "equal": differences.is_empty(),
        "partitions": partitions,
        "records": records,
        "differences": differences,
        "not_copied": not_copied,
        "items": list.items,
    });
    args.mirror.common.output.one(&result, |_| {
        Ok(format!(
            "{}: {}, {}\n{}{}{}",
            if differences.is_empty() { "equal" } else { "compared" },
            counted(partitions, "partition"),
            counted(records as usize, "record"),
            titled_list("differences", &differences),
            titled_list("waived", list.with(ItemState::Waived)),
            titled_list("noted", list.with(ItemState::Noted)),
        ))
    })?;
    let next = match api::how_to_waive(name, gaps(&list)) {
        Some(advice) => format!("fix that; or, {advice}"),
        None => format!("purlin mirror describe {name}"),
    };
    let next = args.mirror.common.connect.suggest(&next);
    differences
        .first()
        .map_or(Ok(()), |difference| Err(Failure::new(printable(difference), printable(&next))))
}

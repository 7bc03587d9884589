//! `purlin cluster events`: lists what changed in the cluster, and follows further changes.

use crate::inspect::{self, name_cell, time_cell};
use clap::builder::{PossibleValue, PossibleValuesParser};
use purlin_admin_api::events::{EVENTS_MAX, Event, KINDS, Page, Query, Subject, SubjectKind};
use purlin_base::env::clock::{Clock as _, SystemClock};
use purlin_base::types::TimestampMs;
use purlin_client_core::Admin;
use purlin_client_core::admin::inspect::{Gathered, actor_of, change_of, subject_of};
use purlin_terminal::connect::ClusterArgs;
use purlin_terminal::failure::{Failure, warn};
use purlin_terminal::interrupt::Interrupts;
use purlin_terminal::output::{Format, Output, printable};
use purlin_terminal::progress::note;
use purlin_terminal::units;
use serde_json::json;
use std::time::Duration;

/// The highest `--limit`, which is more than the history holds.
const LIMIT_MAX: usize = 100_000;
/// The pause between two queries of `--follow`.
const FOLLOW_INTERVAL: Duration = Duration::from_millis(500);

const COLUMNS: [&str; 5] = ["TIME", "KIND", "SUBJECT", "BY", "CHANGE"];

/// Flags of `cluster events`.
#[derive(Debug, clap::Args)]
#[command(group = clap::ArgGroup::new("subject").args(["topic", "group", "node"]))]
pub(crate) struct EventsArgs {
    /// Only events within this time before now, such as 30m or 2d
    #[arg(long, value_name = "DURATION", conflicts_with = "since", value_parser = units::seconds::<u32>(1..=u64::MAX))]
    last: Option<u32>,
    /// Only events from this time on: a date such as 2026-03-01T12:00:00Z, or a span such as -2h
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time)]
    since: Option<TimestampMs>,
    /// Only events up to this time
    #[arg(long, value_name = "TIME", allow_hyphen_values = true, value_parser = point_in_time)]
    until: Option<TimestampMs>,
    /// Only events of these kinds
    #[arg(long, value_name = "KIND,…", value_delimiter = ',', value_parser = kinds())]
    kind: Vec<String>,
    /// Only events about this topic
    #[arg(short = 't', long)]
    topic: Option<String>,
    /// Only events about this group
    #[arg(short = 'g', long)]
    group: Option<String>,
    /// Only events about this node
    #[arg(long, value_name = "ID")]
    node: Option<u32>,
    /// Only changes that this user made
    #[arg(short = 'u', long, value_name = "NAME")]
    user: Option<String>,
    /// How many of the newest events to list
    #[arg(long, value_name = "N", default_value = "100", value_parser = inspect::limit(LIMIT_MAX))]
    limit: usize,
    /// Keep running, and print each new event
    #[arg(short = 'f', long, conflicts_with = "until")]
    follow: bool,
    #[command(flatten)]
    cluster: ClusterArgs,
}

fn kinds() -> PossibleValuesParser {
    let value = |(name, meaning): &(&'static str, &'static str)| {
        PossibleValue::new(*name).help(meaning.trim_end_matches('.'))
    };
    PossibleValuesParser::new(KINDS.iter().map(value))
}

fn point_in_time(text: &str) -> Result<TimestampMs, String> {
    let mistaken = text.parse().ok().and_then(purlin_records::time::unit_mistaken_for_ms);
    if let Some((unit, meant)) = mistaken {
        return Err(format!("it looks like {unit}; write milliseconds, as in {meant}"));
    }
    purlin_records::time::timestamp(text, SystemClock.now())
}

impl EventsArgs {
    fn query(&self) -> Result<Query, Failure> {
        let before_now = |seconds| TimestampMs(SystemClock.now().0 - i64::from(seconds) * 1_000);
        let since = self.since.or(self.last.map(before_now));
        if since.zip(self.until).is_some_and(|(since, until)| until < since) {
            return Err(Failure::Usage("--until is before the start of the time".to_owned()));
        }
        let subjects = [
            (SubjectKind::Topic, self.topic.clone()),
            (SubjectKind::Group, self.group.clone()),
            (SubjectKind::Node, self.node.map(|node| node.to_string())),
        ];
        Ok(Query {
            since,
            until: self.until,
            kinds: self.kind.clone(),
            subject: subjects
                .into_iter()
                .find_map(|(kind, name)| Some(Subject { kind, name: name? })),
            user: self.user.clone(),
            limit: EVENTS_MAX,
            ..Query::default()
        })
    }
}

pub(super) async fn run(args: EventsArgs) -> Result<(), Failure> {
    let query = args.query()?;
    let admin = args.cluster.admin().await?;
    let gathered = newest(&admin, &query, args.limit).await?;
    let page = &gathered.value;
    if let Some(why) = &page.disabled {
        let cause = format!("the cluster records no events: {why}");
        return Err(Failure::new(cause, "purlin cluster upgrade status"));
    }
    let output = &args.cluster.output;
    if args.follow {
        let mut interrupts = Interrupts::listen()?;
        return tokio::select! {
            result = follow(&admin, query, &gathered, output) => result,
            () = interrupts.wait(1) => Ok(()),
        };
    }
    let document = json!({
        "events": page.events,
        "has_more": page.has_more,
        "complete_since": page.complete_since,
        "unrecorded": page.unrecorded,
        "missing": gathered.missing,
    });
    inspect::print(output, &document, &page.events, || {
        let rows = page.events.iter().map(|event| cells(event).to_vec());
        inspect::text_table(&COLUMNS, rows.collect())
    })?;
    if page.has_more {
        note("there are older events; raise --limit, or add --until");
    } else if let Some(time) = page.complete_since.filter(|time| query.since < Some(*time)) {
        note(&format!("some events before {} were discarded", time_cell(time)));
    }
    // Every node has the history, so a majority of them has all of it.
    if gathered.missing.len() >= gathered.responded.len() {
        return inspect::require_complete(gathered.incomplete());
    }
    caveats(&gathered).iter().for_each(|caveat| warn(caveat));
    Ok(())
}

/// The `limit` newest events that match, from as many pages as that takes.
async fn newest(admin: &Admin, query: &Query, limit: usize) -> Result<Gathered<Page>, Failure> {
    let mut query = Query { limit: limit.min(EVENTS_MAX), ..query.clone() };
    let mut gathered = admin.inspect().events(&query).await?;
    let page = &mut gathered.value;
    while page.has_more
        && page.events.len() < limit
        && let Some(oldest) = page.events.first()
        && query.before != Some(oldest.sequence)
    {
        query.before = Some(oldest.sequence);
        query.limit = (limit - page.events.len()).min(EVENTS_MAX);
        let mut older = admin.inspect().events(&query).await?.value;
        older.events.append(&mut page.events);
        page.events = older.events;
        page.has_more = older.has_more;
    }
    Ok(gathered)
}

/// Why the newest events may be missing from a page.
fn caveats(gathered: &Gathered<Page>) -> Vec<String> {
    let mut caveats = Vec::from_iter(gathered.incomplete());
    if gathered.value.unrecorded > 0 {
        caveats.push(
            "some events are only in the nodes' logs, because there was no metadata quorum"
                .to_owned(),
        );
    }
    caveats
}

/// The sequence number up to which `page`, a reply to a query after `printed`, leaves nothing to
/// print. A node that is behind does not move it back.
fn advance(printed: u64, page: &Page) -> u64 {
    let last = page.events.last().map_or(printed, |event| event.sequence);
    if page.has_more { last.max(printed) } else { last.max(page.latest).max(printed) }
}

/// Prints the events of `first`, and then all later ones. The position is a sequence number, which
/// is the same on every node, so any node can go on where another has stopped.
async fn follow(
    admin: &Admin,
    mut query: Query,
    first: &Gathered<Page>,
    output: &Output,
) -> Result<(), Failure> {
    if output.format == Format::Table {
        output.one(&(), |()| Ok(line(&COLUMNS.map(str::to_owned))))?;
    }
    print_each(output, &first.value.events)?;
    let mut printed = advance(first.value.latest, &first.value);
    let mut caught_up_at = SystemClock.now();
    let mut warned = Vec::new();
    loop {
        query.after = Some(printed);
        let asked_at = SystemClock.now();
        let mut is_behind = false;
        let problems = match admin.inspect().events(&query).await {
            Ok(gathered) => {
                let page = &gathered.value;
                if let Some(time) = page.complete_since.filter(|time| *time > caught_up_at) {
                    warn(&format!("some events before {} were discarded unread", time_cell(time)));
                }
                print_each(output, &page.events)?;
                printed = advance(printed, page);
                is_behind = page.has_more && !page.events.is_empty();
                caught_up_at = asked_at.max(page.complete_since.unwrap_or(asked_at));
                caveats(&gathered)
            }
            Err(error) if error.is_retriable() => {
                vec!["no node responds; waiting for one".to_owned()]
            }
            Err(error) => return Err(error.into()),
        };
        problems.iter().filter(|problem| !warned.contains(*problem)).for_each(|text| warn(text));
        warned = problems;
        if !is_behind {
            tokio::time::sleep(FOLLOW_INTERVAL).await;
        }
    }
}

fn print_each(output: &Output, events: &[Event]) -> Result<(), Failure> {
    events.iter().try_for_each(|event| output.one(event, |event| Ok(line(&cells(event)))))
}

fn cells(event: &Event) -> [String; 5] {
    [
        time_cell(event.time),
        printable(&event.kind),
        printable(&subject_of(event)),
        name_cell(&actor_of(event)),
        printable(&change_of(event)),
    ]
}

/// A row of `--follow`. Its columns have fixed widths, because later rows are not known yet.
fn line([time, kind, subject, actor, change]: &[String; 5]) -> String {
    let line = format!("{time:20}  {kind:22}  {subject:24}  {actor:24}  {change}");
    format!("{}\n", line.trim_end())
}

#[cfg(test)]
mod tests {
    use super::*;
    use purlin_admin_api::events::Actor;
    use purlin_base::types::NodeId;

    fn event(sequence: u64) -> Event {
        Event {
            sequence,
            time: TimestampMs(0),
            kind: "k".to_owned(),
            subject: Subject { kind: SubjectKind::Group, name: "a\n\u{1b}[2J".to_owned() },
            detail: Some("b\nc".to_owned()),
            from: None,
            to: None,
            actor: Actor::Cluster { node: NodeId(1) },
            reason: None,
        }
    }

    #[test]
    fn following_skips_only_what_a_node_has_looked_through() {
        let page = |sequences: &[u64], has_more, latest| Page {
            events: sequences.iter().copied().map(event).collect(),
            has_more,
            latest,
            ..Page::default()
        };
        assert_eq!(advance(5, &page(&[6, 7], true, 20)), 7);
        assert_eq!(advance(5, &page(&[6, 7], false, 20)), 20);
        assert_eq!(advance(5, &page(&[], false, 3)), 5);
    }

    #[test]
    fn an_event_takes_one_line() {
        let line = line(&cells(&event(1)));
        assert!(line.contains(r"group a\n\u{1b}[2J") && line.ends_with("b\\nc\n"), "{line}");
        assert_eq!(line.lines().count(), 1);
    }
}

//! What the members of one group said, and what has to be true of it.
//!
//! The members' clocks are this machine's. A partition changes hands by way of the coordinator, so
//! that what its old owner says of it has an earlier time than what its new owner says.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

/// One thing that a member said.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Event {
    /// `assigned P…`: it owns these from now on, besides what it has.
    Assigned(Vec<i32>),
    /// `revoked P…`: it gives these back.
    Revoked(Vec<i32>),
    /// `lost P…`: these were taken from it.
    Lost(Vec<i32>),
    /// `handled P O N`: the record at offset O of partition P, which is the load's number N.
    Handled { partition: i32, offset: i64, number: u64 },
    /// `committed P O`: the coordinator has acknowledged O as the next offset of P.
    Committed { partition: i32, offset: i64 },
    /// `failed …`: something for a report.
    Failed(String),
    /// The process is gone. Not printed, but found.
    Gone,
}

/// An event, with whose it is and when it was, in milliseconds since 1970.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Line {
    pub at_ms: i64,
    pub member: usize,
    pub event: Event,
}

impl Line {
    /// Reads `MS WORD …`; none for anything else, such as what a test binary says of itself.
    pub fn parse(member: usize, text: &str) -> Option<Self> {
        let (time, rest) = text.split_once(' ')?;
        let at_ms = time.parse().ok().filter(|time| *time > 1_000_000_000_000)?;
        let (word, rest) = rest.split_once(' ').unwrap_or((rest, ""));
        let numbers = || rest.split_whitespace().map(|number| number.parse::<i64>().ok());
        let numbers = || numbers().collect::<Option<Vec<i64>>>();
        let partition = |number: i64| i32::try_from(number).ok();
        let partitions = || numbers()?.into_iter().map(partition).collect::<Option<Vec<i32>>>();
        let event = match word {
            "assigned" => Event::Assigned(partitions()?),
            "revoked" => Event::Revoked(partitions()?),
            "lost" => Event::Lost(partitions()?),
            "handled" => match numbers()?[..] {
                [topic_partition, offset, number] => Event::Handled {
                    partition: partition(topic_partition)?,
                    offset,
                    number: u64::try_from(number).ok()?,
                },
                _ => return None,
            },
            "committed" => match numbers()?[..] {
                [topic_partition, offset] => {
                    Event::Committed { partition: partition(topic_partition)?, offset }
                }
                _ => return None,
            },
            "failed" => Event::Failed(rest.to_owned()),
            _ => return None,
        };
        Some(Self { at_ms, member, event })
    }
}

/// What was said so far, as it comes in.
#[derive(Default)]
pub struct Journal(Mutex<State>);

/// The lines, and what they amount to.
#[derive(Default, Clone)]
pub struct State {
    /// All lines, each member's in its own order.
    pub lines: Vec<Line>,
    /// What each member owns by its own account.
    pub owned: BTreeMap<usize, BTreeSet<i32>>,
    /// The time of the last acknowledged commit.
    pub committed_ms: i64,
    /// The last things that went wrong.
    pub failed: Vec<String>,
}

impl Journal {
    /// What was said so far.
    pub fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Takes a line.
    pub fn push(&self, line: Line) {
        let mut state = self.state();
        let owned = state.owned.entry(line.member).or_default();
        match &line.event {
            Event::Assigned(partitions) => owned.extend(partitions),
            Event::Revoked(partitions) | Event::Lost(partitions) => {
                owned.retain(|partition| !partitions.contains(partition));
            }
            Event::Gone => {
                state.owned.remove(&line.member);
            }
            Event::Committed { .. } => state.committed_ms = state.committed_ms.max(line.at_ms),
            Event::Failed(why) => {
                let said = format!("{} member {}: {why}", line.at_ms, line.member);
                state.failed.push(said);
                if state.failed.len() > 20 {
                    state.failed.remove(0);
                }
            }
            Event::Handled { .. } => {}
        }
        state.lines.push(line);
    }
}

impl State {
    /// Whether each of so many partitions has exactly one owner.
    pub fn is_whole(&self, partitions: i32) -> bool {
        let mut all: Vec<i32> = self.owned.values().flatten().copied().collect();
        all.sort_unstable();
        all.into_iter().eq(0..partitions)
    }

    /// The longest time without an acknowledged commit between two moments, in milliseconds.
    pub fn longest_pause(&self, from_ms: i64, to_ms: i64) -> i64 {
        let commits =
            self.lines.iter().filter(|line| matches!(line.event, Event::Committed { .. }));
        let times = commits.map(|line| line.at_ms).filter(|at| (from_ms..to_ms).contains(at));
        let mut times: Vec<i64> = times.chain([from_ms, to_ms]).collect();
        times.sort_unstable();
        times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0)
    }

    /// How often each member gave partitions back, or had them taken, after a time.
    pub fn disturbed_since(&self, then_ms: i64) -> BTreeMap<usize, usize> {
        let mut found = BTreeMap::new();
        for line in self.lines.iter().filter(|line| line.at_ms >= then_ms) {
            if let Event::Revoked(partitions) | Event::Lost(partitions) = &line.event {
                *found.entry(line.member).or_default() += usize::from(!partitions.is_empty());
            }
        }
        found
    }
}

/// The committed offsets that somebody saw who asked between two times.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Poll {
    /// Before the question, in milliseconds since 1970.
    pub requested_ms: i64,
    /// The next offset of each partition that has one.
    pub offsets: BTreeMap<i32, i64>,
}

/// What came of a group.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Summary {
    /// Records handled, each as often as it was.
    pub handled: usize,
    /// Those beyond the first time.
    pub repeated: usize,
    /// Commits acknowledged.
    pub commits: usize,
    /// Assignments that brought partitions.
    pub assignments: usize,
}

/// Where a member is in a partition since it was assigned.
struct Session {
    /// The highest offset that had been acknowledged as committed before.
    min_offset: i64,
    /// The offset that has to come next; none before the first record.
    next: Option<i64>,
}

/// Checks that every record up to `ends` was handled; that each member, since it was assigned a
/// partition, handled it in order and without a gap, from no earlier than what was committed; and
/// that acknowledged commits and the committed offsets that were seen never went back.
///
/// Record `o` of partition `p` has to be the load's number `o * partitions + p`.
///
/// # Errors
/// Everything that is not so, up to twenty of a kind.
pub fn check(lines: &[Line], polls: &[Poll], ends: &[i64]) -> Result<Summary, Vec<String>> {
    let mut lines: Vec<&Line> = lines.iter().collect();
    lines.sort_by_key(|line| line.at_ms);
    let mut wrong = Vec::new();
    let mut summary = Summary::default();
    let mut seen: Vec<Vec<bool>> =
        ends.iter().map(|end| vec![false; usize::try_from(*end).expect("an offset")]).collect();
    let mut committed: BTreeMap<i32, i64> = BTreeMap::new();
    let mut sessions: BTreeMap<(usize, i32), Session> = BTreeMap::new();
    for line in &lines {
        let member = line.member;
        match &line.event {
            Event::Assigned(partitions) => {
                summary.assignments += usize::from(!partitions.is_empty());
                for partition in partitions {
                    let min_offset = committed.get(partition).copied().unwrap_or(0);
                    sessions.insert((member, *partition), Session { min_offset, next: None });
                }
            }
            Event::Handled { partition, offset, number } => {
                summary.handled += 1;
                let position = usize::try_from(*partition).ok().zip(usize::try_from(*offset).ok());
                let slot = position.and_then(|(p, o)| seen.get_mut(p)?.get_mut(o));
                let Some(slot) = slot else {
                    wrong.push(format!("{line:?} is beyond the end"));
                    continue;
                };
                summary.repeated += usize::from(std::mem::replace(slot, true));
                if position.map(|(p, o)| (o * ends.len() + p) as u64) != Some(*number) {
                    wrong.push(format!("{line:?} is another record than was written there"));
                }
                let Some(session) = sessions.get_mut(&(member, *partition)) else {
                    wrong.push(format!("{line:?} without an assignment"));
                    continue;
                };
                match session.next.replace(offset + 1) {
                    None if *offset < session.min_offset => wrong.push(format!(
                        "{line:?} begins below {}, which had been committed",
                        session.min_offset
                    )),
                    Some(next) if next != *offset => {
                        wrong.push(format!("{line:?} where {next} comes next"));
                    }
                    _ => {}
                }
            }
            Event::Committed { partition, offset } => {
                summary.commits += 1;
                let before = committed.entry(*partition).or_default();
                if *offset < *before {
                    wrong.push(format!("{line:?} after {before} had been committed"));
                }
                *before = *offset.max(before);
            }
            Event::Revoked(_) | Event::Lost(_) | Event::Failed(_) | Event::Gone => {}
        }
    }
    for (partition, seen) in seen.iter().enumerate() {
        let missing: Vec<usize> = (0..seen.len()).filter(|offset| !seen[*offset]).collect();
        if !missing.is_empty() {
            let first = &missing[..missing.len().min(10)];
            wrong.push(format!(
                "{} records of partition {partition} were never handled: {first:?}…",
                missing.len()
            ));
        }
    }
    wrong.truncate(20);
    wrong.extend(check_polls(&lines, polls));
    if wrong.is_empty() { Ok(summary) } else { Err(wrong) }
}

/// What was seen may not be below what was seen, or acknowledged to a member, before the question.
fn check_polls(lines: &[&Line], polls: &[Poll]) -> Vec<String> {
    let mut wrong = Vec::new();
    let mut known: BTreeMap<i32, (i64, i64)> = BTreeMap::new();
    let mut commits = lines
        .iter()
        .filter_map(|line| match line.event {
            Event::Committed { partition, offset } => Some((line.at_ms, partition, offset)),
            _ => None,
        })
        .peekable();
    for poll in polls {
        while let Some((at_ms, partition, offset)) =
            commits.next_if(|(at_ms, _, _)| *at_ms < poll.requested_ms)
        {
            let best = known.entry(partition).or_default();
            *best = (*best).max((offset, at_ms));
        }
        for (partition, (offset, at_ms)) in &known {
            let found = poll.offsets.get(partition).copied().unwrap_or(-1);
            if found < *offset {
                wrong.push(format!(
                    "partition {partition} was at {found} when asked at {}, though {offset} had \
                     been committed at {at_ms}",
                    poll.requested_ms
                ));
            }
        }
        for (partition, offset) in &poll.offsets {
            let best = known.entry(*partition).or_default();
            *best = (*best).max((*offset, poll.requested_ms));
        }
    }
    wrong.truncate(20);
    wrong
}

#[cfg(test)]
mod tests {
    use super::{Journal, Line, Poll, check};
    use std::collections::BTreeMap;

    const START: i64 = 1_700_000_000_000;

    /// Two members share two partitions of three records; the first leaves partition 1 to the
    /// second, which repeats a record that was not committed.
    const GOOD: [(usize, &str); 15] = [
        (1, "assigned 0 1"),
        (1, "handled 0 0 0"),
        (1, "handled 1 0 1"),
        (1, "committed 0 1"),
        (1, "committed 1 1"),
        (1, "handled 1 1 3"),
        (1, "revoked 1"),
        (2, "assigned 1"),
        (2, "handled 1 1 3"),
        (2, "handled 1 2 5"),
        (2, "committed 1 3"),
        (1, "handled 0 1 2"),
        (1, "handled 0 2 4"),
        (1, "committed 0 3"),
        (1, "failed for a reason"),
    ];

    fn lines(texts: &[(usize, &str)]) -> Vec<Line> {
        let times = START..;
        let line = |(at_ms, (member, text)): (i64, &(usize, &str))| {
            Line::parse(*member, &format!("{at_ms} {text}")).expect("a line")
        };
        times.zip(texts).map(line).collect()
    }

    fn poll(after: i64, offsets: &[(i32, i64)]) -> Poll {
        Poll { requested_ms: START + after, offsets: BTreeMap::from_iter(offsets.iter().copied()) }
    }

    /// The good lines with one replaced, and none that an empty text replaces.
    fn changed(index: usize, text: &str) -> Vec<Line> {
        let mut texts = GOOD.to_vec();
        texts[index].1 = text;
        texts.retain(|(_, text)| !text.is_empty());
        lines(&texts)
    }

    #[test]
    fn the_checks_see_loss_disorder_and_offsets_that_go_back() {
        let polls = [poll(2, &[]), poll(5, &[(0, 1), (1, 1)]), poll(20, &[(0, 3), (1, 3)])];
        let summary = check(&lines(&GOOD), &polls, &[3, 3]).expect("nothing is wrong");
        assert_eq!((summary.handled, summary.repeated, summary.commits), (7, 1, 4));

        let sees = |index: usize, text: &str, word: &str| {
            let wrong = check(&changed(index, text), &[], &[3, 3]).expect_err(text);
            assert!(wrong.iter().any(|line| line.contains(word)), "`{word}` in {wrong:?}");
        };
        sees(12, "", "never handled");
        sees(11, "handled 0 2 4", "where 1 comes next");
        sees(8, "handled 1 0 1", "begins below 1");
        sees(8, "handled 1 1 9", "another record");
        sees(9, "handled 1 3 7", "beyond the end");
        sees(13, "committed 0 0", "after 1 had been committed");
        sees(7, "assigned 0", "without an assignment");

        let lost = [poll(5, &[(0, 1), (1, 1)]), poll(20, &[(0, 3), (1, 1)])];
        let wrong = check(&lines(&GOOD), &lost, &[3, 3]).expect_err("a commit was lost");
        assert!(wrong[0].contains("partition 1 was at 1"), "{wrong:?}");
        let back = [poll(0, &[(0, 7)]), poll(1, &[(0, 6)])];
        let wrong = check(&lines(&GOOD), &back, &[3, 3]).expect_err("an offset went back");
        assert!(wrong[0].contains("partition 0 was at 6"), "{wrong:?}");
    }

    #[test]
    fn owners_are_known_from_what_the_members_say() {
        let journal = Journal::default();
        lines(&GOOD).into_iter().for_each(|line| journal.push(line));
        assert!(journal.state().is_whole(2));
        assert!(!journal.state().is_whole(3));
        assert_eq!(journal.state().longest_pause(START, START + 20), 7);
        assert_eq!(journal.state().disturbed_since(START), BTreeMap::from([(1, 1)]));
        journal.push(Line::parse(1, "1700000000100 assigned 1").expect("a line"));
        assert!(!journal.state().is_whole(2), "two own partition 1");
        assert!(Line::parse(1, "running 1 test").is_none());
    }
}

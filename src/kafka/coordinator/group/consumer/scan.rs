//! Matches the regular expressions (patterns) that a consumer group subscribes with against the
//! names of all topics. The work is split into bounded steps, so that other requests can run.

use super::Viewer;
use super::pattern::Pattern;
use super::state::ConsumerGroup;
use crate::limits::GROUP_PATTERN_WORK_PER_STEP;
use crate::machine::Topics;
use purlin_base::protocol::Str;

/// The most bytes of topic names that a group's patterns may match. Further names are left out.
const GROUP_PATTERN_NAMES_BYTES_MAX: usize = 4 * 1024 * 1024;

/// The work of compiling a pattern, for each byte of its text and each state of its automaton. Work
/// is counted in the units of `GROUP_PATTERN_WORK_PER_STEP`.
const COMPILE_WORK_FACTOR: usize = 20;

/// A scan of all topic names that is in progress. It matches one pattern against all names before
/// it compiles the next. Only one compiled pattern is therefore in memory, and the work between two
/// chances to pause does not grow with the number of patterns.
#[derive(Debug)]
pub(super) struct Scan {
    /// One search for each pattern, in the order in which they run.
    pub(super) searches: Vec<Search>,
    /// How many of the searches are complete.
    completed: usize,
    /// The pattern of the search that was interrupted, and the last name that it looked at.
    interrupted: Option<(Box<Pattern>, Str)>,
    /// Bytes of the names that were found, for all patterns together.
    bytes: usize,
    /// Whether topics have changed since the scan began.
    pub(super) is_outdated: bool,
}

/// One pattern, and the topics that it has matched so far.
#[derive(Debug)]
pub(super) struct Search {
    /// The pattern, as members subscribe with it.
    pub(super) text: Str,
    /// Limits the matches to the topics that a subscribing member's ACLs let it describe.
    viewer: Option<Viewer>,
    pub(super) topics: Vec<Str>,
}

impl Scan {
    pub(super) fn new(patterns: impl Iterator<Item = Str>, group: &ConsumerGroup) -> Self {
        let searches = patterns.map(|text| {
            let viewer = group.viewers.get(&text).map(|(_, viewer)| viewer.clone());
            Search { text, viewer, topics: Vec::new() }
        });
        let searches = searches.collect();
        Self { searches, completed: 0, interrupted: None, bytes: 0, is_outdated: false }
    }

    /// Matches more names, up to the work limit of a step. Returns whether the scan is complete.
    pub(super) fn advance(&mut self, topics: &dyn Topics) -> bool {
        let mut work = 0;
        while let Some(search) = self.searches.get_mut(self.completed) {
            if work > GROUP_PATTERN_WORK_PER_STEP {
                return false;
            }
            let (pattern, after) = self.interrupted.take().unzip();
            let Some(mut pattern) = pattern.or_else(|| Pattern::new(&search.text).map(Box::new))
            else {
                // A pattern that does not compile matches no topics. A newer release may have
                // accepted and stored a pattern that this release cannot compile.
                self.completed += 1;
                continue;
            };
            if after.is_none() {
                work += COMPILE_WORK_FACTOR * (search.text.len() + pattern.work_per_byte());
            }
            let mut last: Option<Str> = None;
            let mut has_more = false;
            topics.each_name(&mut |name| {
                if after.as_ref().is_some_and(|after| name <= after.as_str()) {
                    return;
                }
                if last.is_some() {
                    has_more = true;
                    return;
                }
                if self.bytes + name.len() <= GROUP_PATTERN_NAMES_BYTES_MAX
                    && pattern.matches(name)
                    && search.viewer.as_ref().is_none_or(|viewer| viewer.sees(name))
                {
                    self.bytes += name.len();
                    search.topics.push(Str::from(name));
                }
                work += (name.len() + 1) * (pattern.work_per_byte() + 1);
                if work > GROUP_PATTERN_WORK_PER_STEP {
                    last = Some(Str::from(name));
                }
            });
            match last.filter(|_| has_more) {
                Some(last) => self.interrupted = Some((pattern, last)),
                None => self.completed += 1,
            }
        }
        true
    }
}

//! Looks up what the patterns of a group stand for, some names at a time.

use super::Viewer;
use super::pattern::Pattern;
use super::state::ConsumerGroup;
use crate::group::record::{PatternValue, Record};
use crate::group::step::{Step, Topics};
use crate::group::timers::Timer;
use crate::group::{Group, Groups, TopicsChange};
use crate::limits::GROUP_PATTERN_WORK_PER_STEP;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use std::collections::BTreeSet;

/// Bytes of the names that the patterns of a group stand for; names beyond are left out.
const GROUP_PATTERN_NAMES_BYTES_MAX: usize = 4 * 1024 * 1024;
/// Milliseconds between two such steps: nobody else in the shard is served during one.
const GROUP_PATTERN_PAUSE_MS: i64 = 10;
/// Milliseconds that changes of topics are gathered for before patterns are looked up again.
const GROUP_PATTERN_DELAY_MS: i64 = 500;

/// The work of compiling a pattern, for each byte of its text and each of its states.
const COMPILING_WORK: usize = 20;

/// A look at the names of all topics, under way. It takes the patterns in turn, so that neither its
/// memory nor the work for one name grows with their number.
#[derive(Debug)]
pub(super) struct Scan {
    searches: Vec<Search>,
    /// How many of the searches are complete.
    completed: usize,
    /// The pattern of the search that was interrupted, and the last name that it looked at.
    interrupted: Option<(Box<Pattern>, Str)>,
    /// Bytes of the names that were found, for all patterns together.
    bytes: usize,
    /// Whether topics came since it began.
    is_outdated: bool,
}

/// One pattern, and what was found for it.
#[derive(Debug)]
struct Search {
    text: Str,
    viewer: Option<Viewer>,
    topics: Vec<Str>,
}

impl Scan {
    fn new(patterns: impl Iterator<Item = Str>, group: &ConsumerGroup) -> Self {
        let searches = patterns.map(|text| {
            let viewer = group.viewers.get(&text).map(|(_, viewer)| viewer.clone());
            Search { text, viewer, topics: Vec::new() }
        });
        let searches = searches.collect();
        Self { searches, completed: 0, interrupted: None, bytes: 0, is_outdated: false }
    }

    /// Looks at some more names. Gives whether these were the last.
    fn go_on(&mut self, topics: &dyn Topics) -> bool {
        let mut work = 0;
        while let Some(search) = self.searches.get_mut(self.completed) {
            if work > GROUP_PATTERN_WORK_PER_STEP {
                return false;
            }
            let (pattern, after) = self.interrupted.take().unzip();
            let Some(mut pattern) = pattern.or_else(|| Pattern::new(&search.text).map(Box::new))
            else {
                // A newer release may have let in a text that is no pattern to us.
                self.completed += 1;
                continue;
            };
            if after.is_none() {
                work += COMPILING_WORK * (search.text.len() + pattern.work_per_byte());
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

impl ConsumerGroup {
    /// The patterns that members have.
    pub(super) fn wanted_patterns(&self) -> BTreeSet<Str> {
        self.members.values().filter_map(|member| member.metadata.pattern.clone()).collect_tree()
    }
}

impl Groups {
    /// Looks up again what the group's patterns stand for: a part of it, when there are many topics.
    pub(in crate::group) fn refresh_patterns(&mut self, step: &mut Step<'_>, name: &Str) {
        if self.look_up_patterns(step, name) {
            self.bump_epoch(step, name);
        }
    }

    /// Begins to look up patterns that are new to the group, which mostly ends right away. The caller
    /// counts the group's epoch up.
    pub(super) fn look_up_new_patterns(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = self.consumer_group_mut(name) else { return };
        if !group.wanted_patterns().iter().all(|pattern| group.patterns.contains_key(pattern)) {
            self.look_up_patterns(step, name);
        }
    }

    /// Looks at some names, or all. Gives whether some pattern stands for other topics than before.
    fn look_up_patterns(&mut self, step: &mut Step<'_>, name: &Str) -> bool {
        let Some(group) = self.consumer_group_mut(name) else { return false };
        let scan = match group.scan.take() {
            Some(scan) => scan,
            None => {
                let wanted = group.wanted_patterns();
                if wanted.is_empty() {
                    return false;
                }
                Scan::new(wanted.into_iter(), group)
            }
        };
        let scan = group.scan.insert(scan);
        let timer = Timer::Patterns { group: name.clone() };
        let is_done = scan.go_on(step.topics);
        step.has_worked();
        if !is_done {
            self.timers.set(timer, step.now.monotonic_ms + GROUP_PATTERN_PAUSE_MS);
            return false;
        }
        let Some(scan) = group.scan.take() else { return false };
        let wanted = group.wanted_patterns();
        let mut changed = Vec::new();
        let mut known: BTreeSet<Str> = group.patterns.keys().cloned().collect_tree();
        for Search { text, topics, .. } in scan.searches {
            known.insert(text.clone());
            let old = group.patterns.get(&text).map(|old| &old.topics);
            if wanted.contains(&text) && old != Some(&topics) {
                let value = PatternValue { topics, time: step.now.time, ..Default::default() };
                changed.push(Record::Pattern {
                    group: name.clone(),
                    pattern: text,
                    value: Some(value),
                });
            }
        }
        if !wanted.is_subset(&known) {
            self.timers.set(timer, step.now.monotonic_ms + GROUP_PATTERN_PAUSE_MS);
        } else if scan.is_outdated {
            self.timers.set(timer, step.now.monotonic_ms + GROUP_PATTERN_DELAY_MS);
        }
        changed.iter().for_each(|record| self.write(step, record));
        !changed.is_empty()
    }

    /// Takes back what patterns stand for that no member has any more.
    pub(super) fn drop_unused_patterns(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = self.consumer_group_mut(name) else { return };
        if group.patterns.is_empty() {
            return;
        }
        let wanted = group.wanted_patterns();
        let unused = group.patterns.keys().filter(|pattern| !wanted.contains(*pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            self.write(step, &Record::Pattern { group: name.clone(), pattern, value: None });
        }
    }

    /// Takes note of topics that came, went or grew: groups that read them are assigned anew with the
    /// next heartbeat, and patterns are looked up soon.
    pub(in crate::group) fn consumer_topics_changed(
        &mut self,
        step: &mut Step<'_>,
        change: &TopicsChange,
    ) {
        // More names than this are not looked up in each group: it costs a group little to look at
        // its own topics once.
        const NAMES_MAX: usize = 16;
        let deleted = change.deleted.iter().map(|(name, _)| name);
        let names: Vec<&Str> = change.changed.iter().chain(deleted).take(NAMES_MAX + 1).collect();
        if names.is_empty() {
            return;
        }
        let soon_ms = step.now.monotonic_ms + GROUP_PATTERN_DELAY_MS;
        for (name, group) in &mut self.groups {
            let Group::Consumer(group) = group else { continue };
            if names.len() > NAMES_MAX || names.iter().any(|name| group.is_subscribed(name)) {
                group.is_stale = true;
            }
            if let Some(scan) = &mut group.scan {
                scan.is_outdated = true;
            } else if !group.patterns.is_empty() {
                let timer = Timer::Patterns { group: name.clone() };
                if self.timers.due_ms(&timer).is_none() {
                    self.timers.set(timer, soon_ms);
                }
            }
        }
    }
}

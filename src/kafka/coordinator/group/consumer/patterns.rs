//! Resolves the regular expressions (patterns) that a consumer group's members subscribe with to
//! topic names. A scan matches the patterns against all topic names, in steps of bounded work. A
//! `Step` is the coordinator's handling of one request or timer, and collects the records that it
//! writes. A pattern matches only topics that one of its subscribers may describe. That member is
//! the pattern's viewer.

use super::ConsumerGroups;
use super::scan::{Scan, Search};
use super::state::ConsumerGroup;
use crate::group::TopicsChange;
use crate::group::record::{PatternValue, Record};
use crate::group::step::Step;
use crate::group::table::Group;
use crate::group::timers::Timer;
use purlin_base::ordered::CollectTree as _;
use purlin_base::protocol::Str;
use std::collections::BTreeSet;

/// The pause between two steps of a scan, in which the shard serves other requests.
const SCAN_STEP_PAUSE_MS: i64 = 10;
/// How long a new scan waits after topics have changed, so that it covers several changes.
const RESCAN_DELAY_MS: i64 = 500;

impl ConsumerGroup {
    /// The distinct patterns that the members subscribe with.
    pub(super) fn subscribed_patterns(&self) -> BTreeSet<Str> {
        self.members.values().filter_map(|member| member.metadata.pattern.clone()).collect_tree()
    }
}

impl ConsumerGroups<'_> {
    /// Runs one step of matching the group's patterns, and raises the group epoch if their topics
    /// changed.
    pub(in crate::group) fn refresh_patterns(&mut self, step: &mut Step<'_>, name: &Str) {
        if self.run_scan_step(step, name) {
            self.bump_epoch(step, name);
        }
    }

    /// Starts to match patterns that are new to the group, which usually takes one step. The caller
    /// raises the group epoch.
    pub(super) fn look_up_new_patterns(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        if !group.subscribed_patterns().iter().all(|pattern| group.patterns.contains_key(pattern)) {
            self.run_scan_step(step, name);
        }
    }

    /// Runs one step of the scan. Returns whether the topics of any pattern changed.
    fn run_scan_step(&mut self, step: &mut Step<'_>, name: &Str) -> bool {
        let Some(group) = self.table.consumer_group_mut(name) else { return false };
        let scan = match group.scan.take() {
            Some(scan) => scan,
            None => {
                let wanted = group.subscribed_patterns();
                if wanted.is_empty() {
                    return false;
                }
                Scan::new(wanted.into_iter(), group)
            }
        };
        let scan = group.scan.insert(scan);
        let timer = Timer::Patterns { group: name.clone() };
        let is_done = scan.advance(step.topics);
        step.mark_slow_work();
        if !is_done {
            self.timers.set(timer, step.now.monotonic_ms + SCAN_STEP_PAUSE_MS);
            return false;
        }
        let Some(scan) = group.scan.take() else { return false };
        let wanted = group.subscribed_patterns();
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
            self.timers.set(timer, step.now.monotonic_ms + SCAN_STEP_PAUSE_MS);
        } else if scan.is_outdated {
            self.timers.set(timer, step.now.monotonic_ms + RESCAN_DELAY_MS);
        }
        changed.iter().for_each(|record| self.table.write(step, record));
        !changed.is_empty()
    }

    /// Writes tombstones for the patterns that no member subscribes to any more.
    pub(super) fn drop_unused_patterns(&mut self, step: &mut Step<'_>, name: &Str) {
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        if group.patterns.is_empty() {
            return;
        }
        let wanted = group.subscribed_patterns();
        let unused = group.patterns.keys().filter(|pattern| !wanted.contains(*pattern));
        for pattern in unused.cloned().collect::<Vec<_>>() {
            self.table.write(step, &Record::Pattern { group: name.clone(), pattern, value: None });
        }
    }

    /// Handles topics that were created, deleted or expanded. Groups that read them are reassigned
    /// with the next heartbeat, and patterns are matched again after a delay.
    pub(in crate::group) fn consumer_topics_changed(
        &mut self,
        step: &mut Step<'_>,
        change: &TopicsChange,
    ) {
        // If more topics than this changed, every group is marked stale, which is cheaper than
        // checking each name against each group.
        const NAMES_MAX: usize = 16;
        let deleted = change.deleted.iter().map(|(name, _)| name);
        let names: Vec<&Str> = change.changed.iter().chain(deleted).take(NAMES_MAX + 1).collect();
        if names.is_empty() {
            return;
        }
        let soon_ms = step.now.monotonic_ms + RESCAN_DELAY_MS;
        for (name, group) in &mut self.table.groups {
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

    /// Limits the pattern of member `id` to the topics that the sender of the current request may
    /// describe (`step.viewer`). Does nothing if the ACLs of another member with the same pattern
    /// limit it already. If the limit changes, the pattern is matched again.
    pub(super) fn update_viewer(&mut self, step: &Step<'_>, name: &Str, id: &Str) {
        let Some(group) = self.table.consumer_group_mut(name) else { return };
        let members = &group.members;
        let pattern_of =
            |id: &Str| members.get(id).and_then(|member| member.metadata.pattern.as_ref());
        let Some(pattern) = pattern_of(id) else { return };
        let current = group.viewers.get(pattern);
        if current.is_some_and(|(other, _)| other != id && pattern_of(other) == Some(pattern)) {
            return;
        }
        let before = current.map(|(member, viewer)| (member, viewer.revision));
        if before == step.viewer.as_ref().map(|viewer| (id, viewer.revision)) {
            return;
        }
        group.viewers.retain(|pattern, (member, _)| pattern_of(member) == Some(pattern));
        match step.viewer.clone() {
            Some(viewer) => group.viewers.insert(pattern.clone(), (id.clone(), viewer)),
            None => group.viewers.remove(pattern),
        };
        group.scan = None;
        self.timers.set(Timer::Patterns { group: name.clone() }, step.now.monotonic_ms);
    }
}

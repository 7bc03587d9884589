//! Limits a pattern to the topics that one of its members may describe, as Kafka does.
//!
//! Viewers are not stored. After a failover, the next heartbeats supply them again.

use crate::group::Groups;
use crate::group::step::Step;
use crate::group::timers::Timer;
use purlin_base::protocol::Str;
use std::fmt;
use std::sync::Arc;

/// The topics that one principal may describe, under one revision of the ACLs.
#[derive(Clone)]
pub struct Viewer {
    revision: u64,
    sees: Arc<dyn Fn(&str) -> bool + Send + Sync>,
}

impl fmt::Debug for Viewer {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Viewer").field("revision", &self.revision).finish_non_exhaustive()
    }
}

impl Viewer {
    pub fn new(revision: u64, sees: impl Fn(&str) -> bool + Send + Sync + 'static) -> Self {
        Self { revision, sees: Arc::new(sees) }
    }

    pub(super) fn sees(&self, topic: &str) -> bool {
        (self.sees)(topic)
    }
}

impl Groups {
    /// Makes the step's caller the viewer of its pattern, unless another member is, and matches the
    /// pattern again if its viewer changed.
    pub(super) fn note_viewer(&mut self, step: &Step<'_>, name: &Str, id: &Str) {
        let Some(group) = self.consumer_group_mut(name) else { return };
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

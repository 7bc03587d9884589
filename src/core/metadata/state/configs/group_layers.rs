//! Resolves and checks the configs of a consumer, share or streams group. The defaults and bounds
//! of a group's configs come from the broker's configs.
//!
//! Earlier releases stored these configs unchecked, and a broker's bounds can change. So only new
//! values are validated, and stored ones are clamped when they are read.

use super::super::{ConfigMap, State};
use super::ConfigLayers;
use super::resource::NamedResource;
use purlin_settings::{GROUP, Group, Key, Setting, Source};
use std::borrow::Cow;

/// The session timeout and the heartbeat interval of one type of group.
type Timeouts = [Key<i32, Group>; 2];

/// The configs of one group, with the broker's configs as their fallback. Each *layer* is one
/// source of values, and a `row` is the definition of one config.
pub(super) struct GroupLayers<'a> {
    pub(super) group_configs: Option<&'a ConfigMap>,
    pub(super) broker: &'a ConfigLayers<'a>,
}

impl Source<Group> for GroupLayers<'_> {
    fn lookup(&self, row: &Setting) -> Option<Cow<'_, str>> {
        let value = match row.bounds {
            Some([min, max]) => self.number(row).map(|value| {
                value.max(min.get(self.broker)).min(max.get(self.broker)).to_string().into()
            }),
            None => self.text(row).map(Cow::from),
        };
        value.or_else(|| Some(self.broker.inherited(row)?.0))
    }
}

impl<'a> GroupLayers<'a> {
    pub(super) fn of(state: &'a State, broker: &'a ConfigLayers<'a>, group: &str) -> Self {
        Self { group_configs: state.named_configs(&NamedResource::Group(group.to_owned())), broker }
    }

    /// The group's own value of a config, as it is stored.
    fn text(&self, row: &Setting) -> Option<&String> {
        self.group_configs?.get(row.name())
    }

    /// The group's own value of a config, if it is an integer.
    fn number(&self, row: &Setting) -> Option<i32> {
        self.text(row)?.trim().parse().ok()
    }

    /// The group's own value, if it differs from `before`.
    pub(super) fn new_value(&self, before: &ConfigMap, row: &Setting) -> Option<&str> {
        self.text(row)
            .filter(|value| before.get(row.name()) != Some(value))
            .map(|value| value.trim())
    }

    /// Checks the configs with this prefix that differ from `before`.
    pub(super) fn check_changes(
        &self,
        before: &ConfigMap,
        prefix: &str,
        timeouts: &Timeouts,
    ) -> Result<(), String> {
        let changed = GROUP.iter().filter(|row| before.get(row.name()) != self.text(row));
        for row in changed.filter(|row| row.name().starts_with(prefix)) {
            self.check_bounds(row)?;
            if timeouts.iter().any(|key| key.name == row.name()) {
                self.check_order(timeouts)?;
            }
        }
        Ok(())
    }

    /// Checks that the group's own value lies within the bounds that the broker's configs set.
    pub(super) fn check_bounds(&self, row: &Setting) -> Result<(), String> {
        let Some((value, [lower, upper])) = self.number(row).zip(row.bounds) else { return Ok(()) };
        match (row.name(), lower.get(self.broker), upper.get(self.broker)) {
            (name, min, _) if value < min => {
                Err(format!("{name} must be at least {min} ({lower})"))
            }
            (name, _, max) if value > max => Err(format!("{name} must be at most {max} ({upper})")),
            _ => Ok(()),
        }
    }

    /// Checks that the session timeout is greater than the heartbeat interval.
    pub(super) fn check_order(&self, [session, heartbeat]: &Timeouts) -> Result<(), String> {
        if session.get(self) <= heartbeat.get(self) {
            return Err(format!("{session} must be greater than {heartbeat}"));
        }
        Ok(())
    }
}

//! A group's configs over the broker's. `TYPE.X` defaults to `group.TYPE.X`, and is bounded by
//! `group.TYPE.min.X` and `group.TYPE.max.X`.
//!
//! Earlier releases stored these configs unchecked, and a broker's bounds can change. So only new
//! values are validated, and stored ones are clamped when they are read.

use super::super::ConfigMap;
use super::ConfigLayers;

pub(super) const ASSIGNMENT_INTERVAL: &str = "assignment.interval.ms";
pub(super) const HEARTBEAT_INTERVAL: &str = "heartbeat.interval.ms";
pub(super) const SESSION_TIMEOUT: &str = "session.timeout.ms";

pub(super) struct GroupLayers<'a> {
    kind: &'static str,
    own: Option<&'a ConfigMap>,
    broker: &'a ConfigLayers<'a>,
}

impl<'a> GroupLayers<'a> {
    pub(super) fn new(
        kind: &'static str,
        own: Option<&'a ConfigMap>,
        broker: &'a ConfigLayers<'a>,
    ) -> Self {
        Self { kind, own, broker }
    }

    pub(super) fn text(&self, name: &str) -> Option<&str> {
        Some(self.own?.get(name)?.trim())
    }

    pub(super) fn number(&self, name: &str) -> Option<i64> {
        self.text(name)?.parse().ok()
    }

    pub(super) fn flag(&self, name: &str) -> Option<bool> {
        Some(self.text(name)?.eq_ignore_ascii_case("true"))
    }

    pub(super) fn of_broker(&self, bound: &str, setting: &str) -> i64 {
        self.broker.broker_number(&format!("group.{}.{bound}{setting}", self.kind)).unwrap_or(0)
    }

    pub(super) fn bounded(&self, setting: &str) -> i64 {
        match self.number(&format!("{}.{setting}", self.kind)) {
            Some(own) => {
                own.max(self.of_broker("min.", setting)).min(self.of_broker("max.", setting))
            }
            None => self.of_broker("", setting),
        }
    }

    /// Checks those of `settings` that differ from `before`.
    pub(super) fn check_bounds(&self, before: &ConfigMap, settings: &[&str]) -> Result<(), String> {
        let kind = self.kind;
        for setting in settings {
            let name = format!("{kind}.{setting}");
            if before.get(&name) == self.own.and_then(|it| it.get(&name)) {
                continue;
            }
            let (min, max) = (self.of_broker("min.", setting), self.of_broker("max.", setting));
            return Err(match self.number(&name) {
                Some(own) if own < min => {
                    format!("{name} must be at least {min} (group.{kind}.min.{setting})")
                }
                Some(own) if own > max => {
                    format!("{name} must be at most {max} (group.{kind}.max.{setting})")
                }
                _ if [SESSION_TIMEOUT, HEARTBEAT_INTERVAL].contains(setting)
                    && self.bounded(SESSION_TIMEOUT) <= self.bounded(HEARTBEAT_INTERVAL) =>
                {
                    format!(
                        "{kind}.{SESSION_TIMEOUT} must be greater than {kind}.{HEARTBEAT_INTERVAL}"
                    )
                }
                _ => continue,
            });
        }
        Ok(())
    }
}

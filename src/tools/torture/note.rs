//! Notes in the history (the event log) of a torture run that serve only its report: how the run
//! was set up, and what each node did.
//!
//! No check reads these notes, and histories of earlier releases have none.

use super::check::NOTE;
use super::history::{Action, Op};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum Note {
    /// How the run was set up.
    Setup(Setup),
    /// The run has started, ended, paused or resumed the process of a node.
    Process { node: usize, state: State },
    /// A node has a new id. `node` is its number in the run, which a replacement keeps.
    Id { node: usize, id: i32 },
    /// The ids of the controller, and of the leaders of the main partitions. Both are empty
    /// while no node responds.
    Leaders { controller: Option<i32>, leaders: Vec<i32> },
}

/// Whether a process runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(super) enum State {
    /// It runs.
    Up,
    /// It is suspended by SIGSTOP.
    Paused,
    /// The run has stopped or killed it.
    Down,
}

#[derive(Debug, Clone, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Setup {
    /// The command that repeats the run.
    pub(super) command: String,
    pub(super) version: String,
    /// The wall clock at time 0 of the history, in milliseconds since 1970.
    pub(super) started_ms: i64,
    pub(super) workloads: Vec<String>,
    /// A description of the run's topics.
    pub(super) topics: String,
    /// Whether the cluster is external (`--cluster`), so that the run injected no faults.
    pub(super) is_standing: bool,
    /// Whether the run performed routine maintenance instead of injecting faults.
    pub(super) is_routine: bool,
    /// The names of the faults, or of the routine maintenance tasks, from which the run drew.
    pub(super) selected: Vec<String>,
    /// For each fault that could not be injected, by name, what the machine or the cluster lacked.
    pub(super) lacks: BTreeMap<String, String>,
}

impl Note {
    /// The note in an entry, if any. A note that this release cannot parse is skipped.
    pub(super) fn of(op: &Op) -> Option<Self> {
        match &op.action {
            Action::Fault(mark) if mark.name == NOTE => serde_json::from_str(&mark.what).ok(),
            _ => None,
        }
    }
}

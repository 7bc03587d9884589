//! The names of what a run leaves in its folder of results.

/// The file that says how to repeat a run. Its first line identifies the folder as one that holds a
/// torture run's results.
pub(crate) const RUN_FILE: &str = "run.txt";
pub(crate) const RUN_FILE_FIRST_LINE: &str =
    "results of purlin torture; the next run here removes them";

/// The files that a run writes, apart from the nodes' data and logs.
pub(crate) const RESULTS: [&str; 5] = [RUN_FILE, HISTORY, EDN, PAGE, HEALTH_FILE];
pub(crate) const HEALTH_FILE: &str = "health.json";
pub(crate) const HISTORY: &str = "history.jsonl";
/// The history in EDN, the format of Jepsen's tools.
pub(crate) const EDN: &str = "history.edn";
pub(crate) const PAGE: &str = "report.html";

pub(crate) const BACKUP: &str = "backup";
/// The directory into which the workload `state` restores backups.
pub(crate) const WORK: &str = "restored";

/// The directories of the workload `state`.
pub(crate) const FOLDERS: [&str; 2] = [BACKUP, WORK];

//! The names of what a run leaves in its folder of results.

/// The file that says how to repeat a run. Its first line identifies the folder as one that holds a
/// torture run's results.
pub(crate) const RUN_FILE: &str = "run.txt";
pub(crate) const RUN_FILE_FIRST_LINE: &str =
    "results of purlin torture; the next run here removes them";

/// The files that a run writes, apart from the nodes' data and logs.
pub(crate) const RESULTS: [&str; 5] = [RUN_FILE, HISTORY, EDN, PAGE, HEALTH_FILE];
/// The file for the cluster's health report.
pub(crate) const HEALTH_FILE: &str = "health.json";
/// The history, which is the record of the run's operations, as JSON lines.
pub(crate) const HISTORY: &str = "history.jsonl";
/// The history in EDN, the format of Jepsen's tools.
pub(crate) const EDN: &str = "history.edn";
/// The run's report as a web page.
pub(crate) const PAGE: &str = "report.html";

/// The directory into which the workload `state` writes backups.
pub(crate) const BACKUP: &str = "backup";
/// The directory into which the workload `state` restores backups.
pub(crate) const WORK: &str = "restored";

/// The directories of the workload `state`.
pub(crate) const FOLDERS: [&str; 2] = [BACKUP, WORK];

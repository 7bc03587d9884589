//! Opens a log after a clean stop or a crash. Start with `open`.
//!
//! Recovery reads the log and plans its changes before it truncates anything. If a truncation loses
//! records, recovery notes that loss before it removes their bytes.

pub(crate) mod epoch_reader;
pub(crate) mod hints;
pub(crate) mod leader_epochs;
pub(crate) mod old_logs;
pub(crate) mod open;
pub(crate) mod plan;
pub(crate) mod run;
pub(crate) mod transactions;

//! Transactions over the wire. Tests named `scenario_NN_*` cover the numbered scenarios of
//! tests/cluster/wire/README.md, together with those in `coordinator::txn` and `partition`.

mod failures;
mod late;
mod offsets;
mod protocol;
mod reading;
pub(crate) mod session;

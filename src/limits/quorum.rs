//! Bounds of quorum fault handling and of connection budgets.

//! The vocabulary of `base`, and the messages of features, which change more often.

pub mod audit;
pub mod findings;
pub mod health;
pub mod lag;
pub mod losses;
pub mod positions;
pub mod queues;
pub mod quorum;
pub mod rebalance;
pub mod receipts;
pub mod redrive;
pub mod registry;
pub mod risks;
pub mod span;
pub mod tags;
pub mod tier_usage;

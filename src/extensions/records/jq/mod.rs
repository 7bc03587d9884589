//! Runs users' jq programs, for connectors, `purlin consume --filter` and the console's search.
//!
//! jaq, the jq implementation in use, limits neither time, memory nor stack, and a stack overflow
//! or a failed allocation aborts a Rust process. Programs therefore run in a child process, so that
//! a bad record ends only the child.

mod ambiguity;
mod filter;
pub mod frame;
mod json;
mod members;
pub mod numbers;
pub mod process;
pub mod program;
pub mod sandbox;

pub use filter::Error;
pub use filter::Filter;
pub use filter::record_bytes;
pub use filter::serve as serve_filter;

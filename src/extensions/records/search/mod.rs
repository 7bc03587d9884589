//! The rules by which `purlin consume` and the console choose records, apart from a jq filter. Both
//! use these types, so the command that a page shows prints the records on that page.

mod criteria;
pub mod cursor;
mod range;

pub use criteria::{Criteria, InvalidCriterion, Terms};
pub use range::{Bound, Range};

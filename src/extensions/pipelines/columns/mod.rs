//! What the PostgreSQL source tells sinks about the columns of its tables.
//!
//! The WAL has no record of the values that `ALTER TABLE` changes, so the source *copies* an
//! altered table again: it sends a truncate event and then all rows. Record headers let a sink
//! follow that without knowing the table's history:
//!
//! - Events between the alteration and the copy have `SUPERSEDED_HEADER`. Sinks leave them out.
//! - The truncation and the copy's rows have an [`Alteration`], which describes the changes to the
//!   table. A sink either adapts to those changes or stops.
//! - They also have a `Repetition`, which marks them as sent before. A sink that only adds rows
//!   leaves them out.
//! - If the source does not copy an altered table again, later rows have `GONE_HEADER`, which lists
//!   the removed columns. That header stops only a transform that names such a column.
//! - A registered schema holds the [`Description`] of the table that its events come from.

mod alteration;
mod description;
mod neighbour;
mod repetition;

pub use alteration::{Alteration, Retyping};
pub use description::{ColumnType, Description, SourceColumn};
pub(super) use neighbour::Neighbour;
pub(super) use repetition::{COPY_HEADER, Repetition, copy_of};

/// The header with an [`Alteration`], as JSON.
pub(super) const ALTERATION_HEADER: &str = "purlin.altered";

/// The header of an event whose table is certain to be copied again.
pub(super) const SUPERSEDED_HEADER: &str = "purlin.superseded";

/// The header that lists the column names that an alteration has removed from a row, if the table
/// was not copied again afterwards.
pub(super) const GONE_HEADER: &str = "purlin.gone";

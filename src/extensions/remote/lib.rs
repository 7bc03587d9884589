//! Defines the objects of a partition's remote tier, and reads them through a cache (decision 080).
//!
//! Record batches lie in *blocks*, several to an object. A *manifest* lists a partition's blocks,
//! the older ones through index pages. The metadata points to the current manifest. Each new
//! manifest has a higher *generation*, and an object's name has the generation that it was uploaded
//! for.
//!
//! Invariants:
//! - Objects are immutable, and whatever names a block, page or manifest also has its checksum.
//! - An object joins the log only through the manifest of its own generation. Once that generation
//!   is committed, an object that the manifest lacks is garbage for good, whoever leads.
//! - A cluster writes only under its own id.

mod block;
mod cache;
pub mod format;
pub mod heads;
mod key_spans;
pub mod limits;
mod manifest;
mod objects;
mod pace;
mod read;
mod reader;
mod readers;
mod rebuild;
mod search;
mod slice;
mod store;
#[cfg(test)]
mod tests;

pub use block::BlockBuilder;
pub use block::Summary;
pub use format::Entry;
pub use format::Home;
pub use format::UnfinishedTransaction;
pub use manifest::Manifest;
pub use objects::{Inventory, Objects};
pub use purlin_base::remote_tier::{Error, Miss, retry_after_downloads};
pub use read::Remote;
pub use read::Source;
pub use reader::Reader;
pub use rebuild::{newest_pointer, rebuild};
pub use store::Counts;
pub use store::Store;

//! Defines the objects of a partition's remote tier, and reads them through a cache (decision 080).
//!
//! Record batches lie in *blocks*, several to an object. A *manifest* lists a partition's blocks.
//! It names the newer blocks directly, and the older ones through index pages. The metadata points
//! to the current manifest. Each new manifest has a higher *generation*, and an object's name
//! includes the generation of the manifest for which it was uploaded.
//!
//! Invariants:
//! - Objects are immutable, and whatever names a block, page or manifest also has its checksum.
//! - An object becomes part of the log only if the manifest of the object's own generation lists
//!   it. If that generation is committed without the object, no later leader can add the object, so
//!   it is garbage.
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

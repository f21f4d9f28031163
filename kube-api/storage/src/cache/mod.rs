//! The watch cache of one stored resource, shared by all versions that it is served in.
//!
//! A task follows the store, and after a lost connection goes on where it was; objects are kept in the order of their keys as their stored bytes, with a small index;
//! changes of the last five to ten minutes are kept within a budget in bytes, so that a watch can start in the past. Watchers who want the same share
//! one queue (`audience`). A watcher that does not read is cut when its queue is full; it is never waited for.
//!
//! Events outnumber all else and are seldom read, so their cache is hollow: it holds no objects, and lists come from the store. That one, and one
//! that packs its objects, keeps only the latest changes and reads the others from the store (`past`).
//! What is read so is shared by all who hold it at a time (`lent`).
//!
//! Objects are kept in the version that they are stored in. Whoever wants another one has them rewritten, once for all who do; where only a
//! converter can do that, each version has a cache of its own, which follows the first (`converted`).

mod ahead;
mod audience;
mod change;
mod converted;
mod counts;
mod driver;
mod entry;
mod feed;
mod fields;
mod filter;
mod follow;
mod history;
mod lent;
mod own;
mod past;
mod pick;
mod reader;
mod selectable;
mod state;
mod tally;
mod watcher;

#[cfg(test)]
mod tests;

pub use change::{ChangeKind, Told};
pub use driver::Cache;
pub use entry::Entry;
pub use filter::Filter;
pub use reader::{index, reader};
pub use state::{Sizes, Start};
pub use watcher::{Delivery, Watcher};

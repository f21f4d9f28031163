//! The watch cache of one stored resource, shared by all versions that it is served in.
//!
//! A task follows the store; objects are kept in the order of their keys as the bytes that clients read, with a small index;
//! recent changes are kept in a ring with a budget in bytes, so that a watch can start in the past. Watchers share the
//! bytes. A watcher that does not read is cut when its queue is full; it is never waited for.
//!
//! Objects are kept in the version that they are stored in. Whoever wants another one has them rewritten, once for all who do; where only a
//! converter can do that, each version has a cache of its own, which follows the first ([`converted`]).

mod ahead;
mod converted;
mod counts;
mod driver;
mod entry;
mod own;
mod pick;
mod reader;
mod selectable;
mod state;
mod watcher;

#[cfg(test)]
mod tests;

pub(crate) use ahead::Near;
pub(crate) use driver::Cache;
pub(crate) use entry::{ChangeKind, Entry, Filter};
pub(crate) use reader::{index, reader};
pub(crate) use state::{Sizes, Start};
pub(crate) use watcher::{Delivery, Watcher};

//! Decides whether a directory is a machine's data directory, and which of its files belong to the cluster.
//!
//! | module | purpose |
//! |---|---|
//! | `record` | the file that identifies the directory |
//! | `path_history` | the part of it that shows moves and copies |
//! | `layout` | the names and formats of the files that the cluster writes |
//! | `listing` | sorts a directory's content by that layout |
//! | `directory` | checks and claims a directory |
//! | `prepared_ca` | recognizes the CA that `cluster prepare` has made |
//! | `removal` | deletes the cluster's files, and no others |

mod directory;
mod layout;
mod listing;
mod path_history;
mod prepared_ca;
mod record;
mod removal;
#[cfg(test)]
mod tests;

pub use directory::{DataDir, is_disk_full};
pub(crate) use listing::check_component_dir;
pub use listing::generated_names;
pub use path_history::{Origin, PathHistory};
pub use prepared_ca::record_prepared_ca;
pub use record::DataDirRecord;
pub use removal::Removal;

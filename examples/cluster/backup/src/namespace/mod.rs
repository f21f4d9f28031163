//! Keeps deleted namespaces, and restores a single namespace from such a file or from a backup.
//!
//! | module | purpose |
//! |---|---|
//! | `stored_resource`, `stored_objects` | the keys of a namespace, and their decoding by the API server's storage layers |
//! | `kept`, `disk_space` | the files of kept namespaces, their expiry and their limits |
//! | `capture` | copies a namespace out of the store's history |
//! | `keeper`, `writer` | watches for deletions, and writes the files |
//! | `contents`, `reader` | reads a namespace from a file |
//! | `restore` | creates its objects through the API |

mod capture;
mod contents;
mod disk_space;
mod keeper;
mod kept;
mod reader;
mod restore;
mod stored_objects;
mod stored_resource;
#[cfg(test)]
mod tests;
mod writer;

pub use contents::{NamespaceContents, SavedObject, UnreadableObject};
pub use keeper::NamespaceKeeper;
pub use kept::KeptNamespace;
pub use reader::NamespaceReader;
pub use restore::{NamespaceRestore, NamespaceRestoreProgress, NamespaceRestoreReport};

//! Keeps a node away from the volumes of another one on the same host.

use std::fmt::Debug;
use std::path::{Path, PathBuf};

use crate::Result;

/// Decides which data a node may use and delete, when its directories can have been moved or copied. A
/// PersistentVolume cannot tell: its path is absolute and immutable. All methods may block, and may be called again
/// at any time.
pub trait VolumeGuard: Debug + Send + Sync {
    /// Returns the directory to mount for the provisioned volume `name`, whose PersistentVolume has the path
    /// `recorded`. `own` is the entry of that name in the node's directories, if there is one.
    ///
    /// # Errors
    /// An error keeps the volume's pods from starting.
    fn resolve(&self, name: &str, recorded: &Path, own: Option<&Path>) -> Result<PathBuf>;

    /// Precedes the deletion of the volume at `path`, which need not exist.
    ///
    /// # Errors
    /// An error keeps the data.
    fn release(&self, name: &str, path: &Path) -> Result<()>;

    /// Returns whether the deleted volumes in a directory of volumes are this node's to restore and erase.
    fn owns(&self, dir: &Path) -> bool;
}

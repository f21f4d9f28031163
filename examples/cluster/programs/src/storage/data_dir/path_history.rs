//! The paths at which a data directory has been.

use std::path::Path;

use serde::{Deserialize, Serialize};

const MAX_PATHS: usize = 64;

/// Shows which paths in stored objects once led into this directory. An earlier release drops it from the record
/// whenever it moves the directory, so it is never stale.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default, rename_all = "camelCase")]
#[non_exhaustive]
pub struct PathHistory {
    /// How far back the history goes.
    pub origin: Origin,
    /// The path before the last move or copy.
    pub previous: Option<String>,
    /// The directories whose data was this one's own at some start, oldest first.
    paths: Vec<String>,
}

/// The beginning of a [`PathHistory`]. Before that, a copy may have written into its original's volumes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum Origin {
    /// The directory's first start or restore.
    Creation,
    /// An upgrade, and the directory is where the earlier release has run it.
    #[default]
    UpgradeInPlace,
    /// An upgrade, and the directory has been moved, copied or restored since the earlier release ran it.
    Upgrade,
}

impl PathHistory {
    /// Whether `dir` is recorded.
    pub fn contains(&self, dir: &Path) -> bool {
        self.paths.iter().any(|path| Path::new(path) == dir)
    }

    /// Records a directory.
    pub fn add(&mut self, dir: &Path) {
        let dir = dir.to_string_lossy().into_owned();
        if !self.paths.contains(&dir) {
            self.paths.push(dir);
            self.paths.drain(..self.paths.len().saturating_sub(MAX_PATHS));
        }
    }

    /// Records that the stored objects may come from another directory.
    pub fn mark_relocated(&mut self) {
        if self.origin == Origin::UpgradeInPlace {
            self.origin = Origin::Upgrade;
        }
    }
}

//! The parameters of `cluster volume move`.

/// Points volumes of the built-in StorageClasses at a copy of their data on a node. No data is copied or deleted.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct VolumeMove {
    /// The volumes to move.
    pub volumes: VolumeSelection,
    /// The node that has the data in its local storage path. It may be the volumes' own node.
    pub to: String,
    /// Runs the checks and reports the steps without changing anything.
    pub dry_run: bool,
    /// Moves a volume even if its copy is an empty directory, or a disk image that is too small.
    pub force: bool,
}

impl VolumeMove {
    /// Describes a move of `volumes` to the node `to`.
    pub fn new(volumes: VolumeSelection, to: impl Into<String>) -> Self {
        Self { volumes, to: to.into(), dry_run: false, force: false }
    }
}

/// The volumes of a [`VolumeMove`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum VolumeSelection {
    /// The PersistentVolumes with these names.
    Named(Vec<String>),
    /// All built-in volumes of this node, which need not exist any more.
    OfNode(String),
}

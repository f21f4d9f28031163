//! Chooses between the path in a PersistentVolume and the machine's own entry of the same name. Does no I/O.

use kube_cluster_programs::data_dir::Origin;

/// The facts about one volume of the built-in provisioner.
#[derive(Clone, Copy, Debug)]
pub(super) struct VolumeFacts {
    pub(super) recorded: RecordedPath,
    /// Whether one of the machine's directories has an entry of the volume's name.
    pub(super) has_own_entry: bool,
    /// Whether the recorded path was the machine's own at a start of this release or a later one.
    pub(super) was_own: bool,
    /// Whether the recorded path is in a copy of this data directory, as after a copy of a worker has run.
    pub(super) is_in_own_copy: bool,
    pub(super) origin: Origin,
}

/// What is at the path in the PersistentVolume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RecordedPath {
    /// The volume, in one of the machine's directories.
    Own,
    /// The volume, in a directory of another data directory.
    OfOtherDataDir,
    /// The volume, in a directory that no data directory has.
    Unowned,
    /// Nothing: the volume, or a whole data directory, has left.
    Vacated,
    /// Nothing, but that may be a disk that is not mounted.
    Unavailable,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Choice {
    Recorded,
    Own,
    /// A conflict, during which pods keep the path that they have always had.
    KeepRecorded,
    /// A conflict, during which pods get no path.
    Refuse,
}

pub(super) fn choose(facts: VolumeFacts) -> Choice {
    use RecordedPath::{OfOtherDataDir, Own, Unavailable, Unowned, Vacated};

    match (facts.recorded, facts.has_own_entry) {
        (Own | Unavailable, _) | (Unowned | Vacated, false) => Choice::Recorded,
        (Vacated, true) => Choice::Own,
        (OfOtherDataDir | Unowned, true) if facts.was_own => Choice::Own,
        (OfOtherDataDir, true) if facts.origin == Origin::Creation || facts.is_in_own_copy => Choice::Own,

        // An earlier release has used the recorded path, so either may have the newer data.
        (OfOtherDataDir, _) if facts.origin == Origin::UpgradeInPlace && !facts.was_own => {
            Choice::KeepRecorded
        }
        (Unowned, true) => Choice::KeepRecorded,
        (OfOtherDataDir, _) => Choice::Refuse,
    }
}

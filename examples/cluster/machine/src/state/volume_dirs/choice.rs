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
    match facts.recorded {
        // A disk that is not mounted may come back with the data, so nothing takes its place.
        RecordedPath::Own | RecordedPath::Unavailable => Choice::Recorded,
        RecordedPath::Vacated if facts.has_own_entry => Choice::Own,
        RecordedPath::Vacated => Choice::Recorded,
        RecordedPath::Unowned => choose_for_unowned(facts),
        RecordedPath::OfOtherDataDir => choose_for_other_data_dir(facts),
    }
}

fn choose_for_unowned(facts: VolumeFacts) -> Choice {
    if !facts.has_own_entry {
        return Choice::Recorded;
    }

    // The own entry is known to be the successor only if the machine itself has left the recorded path.
    if facts.was_own { Choice::Own } else { Choice::KeepRecorded }
}

fn choose_for_other_data_dir(facts: VolumeFacts) -> Choice {
    // In these cases the machine cannot have written to the other data directory unnoticed under an earlier release.
    let is_own_entry_current = facts.was_own || facts.origin == Origin::Creation || facts.is_in_own_copy;
    if facts.has_own_entry && is_own_entry_current {
        return Choice::Own;
    }

    // An earlier release has used the recorded path, so either may have the newer data.
    let is_shared_since_earlier_release = facts.origin == Origin::UpgradeInPlace && !facts.was_own;
    if is_shared_since_earlier_release { Choice::KeepRecorded } else { Choice::Refuse }
}

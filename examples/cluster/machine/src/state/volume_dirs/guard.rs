//! Applies the [choice](super::choice) of a volume's path, and records the conflicts for `cluster status`.

use std::path::{Path, PathBuf};

use kube_cluster_programs::data_dir::DataDirRecord;
use kube_node::Error;
use kube_node::internal::VolumeGuard;

use super::choice::{Choice, RecordedPath, VolumeFacts, choose};
use super::owner::{is_marked, is_same_file, other_owner};
use super::record::{VolumeConflict, VolumeDirsRecord};
use super::{VolumeDirs, external};
use crate::config::local_storage::data_dir_of;

impl VolumeGuard for VolumeDirs {
    fn resolve(&self, name: &str, recorded: &Path, own: Option<&Path>) -> kube_node::Result<PathBuf> {
        let choice = choose(self.observe(recorded, own));
        let conflict = VolumeConflict {
            recorded: recorded.to_owned(),
            own: own.map_or_else(|| self.current.join(name), Path::to_owned),
            has_own_entry: own.is_some(),
        };

        let reported = match choice {
            Choice::KeepRecorded | Choice::Refuse => Some(conflict.clone()),
            Choice::Recorded | Choice::Own => None,
        };
        VolumeDirsRecord::set_conflict(&self.data_dir, name, reported);

        match choice {
            Choice::Recorded | Choice::KeepRecorded => Ok(conflict.recorded),
            Choice::Own => Ok(conflict.own),
            Choice::Refuse => Err(Error::Conflict(format!("{conflict}: see `cluster status`"))),
        }
    }

    fn release(&self, name: &str, path: &Path) -> kube_node::Result<()> {
        let owner = path.parent().and_then(|dir| other_owner(dir, &self.data_dir));
        if let Some(owner) = owner
            && path.exists()
        {
            let owner = owner.display();
            return Err(Error::Conflict(format!("{} belongs to the data directory {owner}", path.display())));
        }

        VolumeDirsRecord::set_conflict(&self.data_dir, name, None);
        Ok(())
    }

    fn owns(&self, dir: &Path) -> bool {
        other_owner(dir, &self.data_dir).is_none()
    }
}

impl VolumeDirs {
    fn observe(&self, recorded: &Path, own: Option<&Path>) -> VolumeFacts {
        let dir = recorded.parent().unwrap_or(recorded);
        let record = DataDirRecord::read(&self.data_dir).unwrap_or_default();
        // The PersistentVolume may name the directory through a symbolic link.
        let was_own =
            has_owned(&record, dir) || dir.canonicalize().is_ok_and(|real| has_owned(&record, &real));

        VolumeFacts {
            recorded: self.classify(recorded, dir),
            has_own_entry: own.is_some(),
            was_own,
            is_in_own_copy: other_owner(dir, &self.data_dir).is_some_and(|other| self.is_original_of(&other)),
            origin: record.history.origin,
        }
    }

    /// Whether the data directory `other` is a copy of this one, and so has this one's path in its history.
    fn is_original_of(&self, other: &Path) -> bool {
        let history = DataDirRecord::read(other).unwrap_or_default().history;
        self.data_dir.canonicalize().is_ok_and(|own| history.contains(&own))
    }

    /// Classifies the path in a PersistentVolume, which is in `dir`.
    fn classify(&self, recorded: &Path, dir: &Path) -> RecordedPath {
        match recorded.try_exists() {
            Ok(true) if self.is_own_dir(dir) => RecordedPath::Own,
            Ok(true) if other_owner(dir, &self.data_dir).is_some() => RecordedPath::OfOtherDataDir,
            Ok(true) => RecordedPath::Unowned,
            Ok(false) if self.is_vacated(dir) => RecordedPath::Vacated,
            Ok(false) | Err(_) => RecordedPath::Unavailable,
        }
    }

    /// Whether a volume that is missing from `dir` has left it, and is not on a disk that is yet to be mounted.
    fn is_vacated(&self, dir: &Path) -> bool {
        if external(&self.data_dir).contains(dir) {
            // The mount point of a missing disk is empty too, but lacks the marker.
            return self.is_own_dir(dir) && is_marked(dir);
        }

        // The default directory of a data directory moves with it.
        self.is_own_dir(dir) || data_dir_of(dir).is_some()
    }

    fn is_own_dir(&self, dir: &Path) -> bool {
        self.all().any(|own| is_same_file(own, dir))
    }
}

/// Whether the machine has had a directory of volumes, either by itself or as a part of its data directory.
fn has_owned(record: &DataDirRecord, dir: &Path) -> bool {
    record.history.contains(dir) || data_dir_of(dir).is_some_and(|data_dir| record.history.contains(data_dir))
}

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
}

impl VolumeDirs {
    fn observe(&self, recorded: &Path, own: Option<&Path>) -> VolumeFacts {
        let dir = recorded.parent().unwrap_or(recorded);
        let history = DataDirRecord::read(&self.data_dir).unwrap_or_default().history;
        let was_own =
            |dir: &Path| history.contains(dir) || data_dir_of(dir).is_some_and(|it| history.contains(it));

        VolumeFacts {
            recorded: self.classify(recorded, dir),
            has_own_entry: own.is_some(),
            was_own: was_own(dir) || dir.canonicalize().is_ok_and(|real| was_own(&real)),
            is_in_own_copy: other_owner(dir, &self.data_dir).is_some_and(|other| self.is_original_of(&other)),
            origin: history.origin,
        }
    }

    fn is_original_of(&self, other: &Path) -> bool {
        let history = DataDirRecord::read(other).unwrap_or_default().history;
        self.data_dir.canonicalize().is_ok_and(|own| history.contains(&own))
    }

    fn classify(&self, recorded: &Path, dir: &Path) -> RecordedPath {
        let is_own_dir = self.all().any(|own| is_same_file(own, dir));

        match recorded.try_exists() {
            Ok(true) if is_own_dir => RecordedPath::Own,
            Ok(true) if other_owner(dir, &self.data_dir).is_some() => RecordedPath::OfOtherDataDir,
            Ok(true) => RecordedPath::Unowned,
            // The mount point of a missing disk is empty too, but lacks the marker.
            Ok(false) if is_own_dir && (is_marked(dir) || !external(&self.data_dir).contains(dir)) => {
                RecordedPath::Vacated
            }
            Ok(false) if data_dir_of(dir).is_some() && !external(&self.data_dir).contains(dir) => {
                RecordedPath::Vacated
            }
            Ok(false) | Err(_) => RecordedPath::Unavailable,
        }
    }
}

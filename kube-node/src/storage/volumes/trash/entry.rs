//! One volume in the trash. The name of its directory is its whole state.

use std::{
    fs,
    io::ErrorKind,
    os::unix::fs::DirBuilderExt,
    path::{Path, PathBuf},
};

use jiff::Timestamp;
use kube_node_host::{
    safe_dir::SafeDir,
    usage::{DirUsage, measure_dir},
};
use serde_json::Value;

use super::{RESERVED_NAME, is_out_of_space, rename_durably};
use crate::{Result, storage::volumes::manager::io};

/// The reason for erasing a deleted volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum EraseCause {
    Expired,
    DiskShort,
    TooMany,
    Purged,
}

impl EraseCause {
    const ALL: [Self; 4] = [Self::Expired, Self::DiskShort, Self::TooMany, Self::Purged];

    fn prefix(self) -> &'static str {
        match self {
            Self::Expired => "expired.",
            Self::DiskShort => "disk-short.",
            Self::TooMany => "too-many.",
            Self::Purged => "purged.",
        }
    }
}

#[derive(Clone, Debug)]
pub(super) struct TrashEntry {
    /// The directory that held the volume, and holds its trash.
    volume_dir: PathBuf,
    pub(super) name: String,
    pub(super) deleted_at: Timestamp,
    /// Set once the erasure has begun, so that a part of a volume is never restored.
    pub(super) erased: Option<EraseCause>,
}

impl TrashEntry {
    pub(super) fn for_volume(path: &Path, deleted_at: Timestamp) -> Self {
        Self {
            volume_dir: path.parent().unwrap_or(path).to_owned(),
            name: path.file_name().unwrap_or_default().to_string_lossy().into_owned(),
            deleted_at,
            erased: None,
        }
    }

    /// Returns the entries in the trash of `volume_dir`. Files with other names are not ours, and are left alone.
    pub(super) fn all_in(volume_dir: &Path) -> Result<Vec<Self>> {
        let trash = trash_of(volume_dir);
        let listing = match trash.read_dir() {
            Ok(listing) => listing,
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
            Err(error) => return Err(io("list", &trash)(error)),
        };

        let mut entries = Vec::new();
        for file in listing {
            let file_name = file.map_err(io("list", &trash))?.file_name();
            if let Some(file_name) = file_name.to_str()
                && let Some(entry) = Self::parse(volume_dir, file_name)
            {
                entries.push(entry);
            }
        }
        Ok(entries)
    }

    fn parse(volume_dir: &Path, file_name: &str) -> Option<Self> {
        let erased = EraseCause::ALL.into_iter().find(|cause| file_name.starts_with(cause.prefix()));
        let (milliseconds, name) =
            file_name.trim_prefix(erased.map_or_default(EraseCause::prefix)).split_once('-')?;
        let deleted_at = Timestamp::from_millisecond(milliseconds.parse().ok()?).ok()?;

        Some(Self { volume_dir: volume_dir.to_owned(), name: name.to_owned(), deleted_at, erased })
    }

    pub(super) fn dir(&self) -> PathBuf {
        let prefix = self.erased.map_or_default(EraseCause::prefix);
        trash_of(&self.volume_dir).join(format!("{prefix}{}-{}", self.deleted_at.as_millisecond(), self.name))
    }

    pub(super) fn data(&self) -> PathBuf {
        self.dir().join("data")
    }

    fn record(&self) -> PathBuf {
        self.dir().join("record.json")
    }

    pub(super) fn volume_path(&self) -> PathBuf {
        self.volume_dir.join(&self.name)
    }

    pub(super) fn has_data(&self) -> bool {
        self.data().symlink_metadata().is_ok()
    }

    /// Creates the entry, and moves the volume at `path` into it.
    pub(super) fn fill(&self, path: &Path, record: &Value) -> std::io::Result<()> {
        // The data is world-writable, as a pod may run as any user.
        fs::DirBuilder::new().recursive(true).mode(0o700).create(self.dir())?;
        kube_shared_base::file::replace_durably(&self.record(), 0o600, record.to_string().as_bytes())?;
        rename_durably(path, &self.data())
    }

    /// Returns null for a damaged record, which must not hide the data.
    pub(super) fn read_record(&self) -> Value {
        let text = fs::read(self.record()).unwrap_or_default();
        serde_json::from_slice(&text).unwrap_or_default()
    }

    pub(super) fn usage(&self) -> DirUsage {
        measure_dir(&self.dir()).unwrap_or_default()
    }

    /// Erases the data. The entry stays until the erasure has been reported.
    pub(super) fn erase(self, cause: EraseCause) -> Result<()> {
        let kept = self.dir();
        let erased = Self { erased: Some(cause), ..self };

        match rename_durably(&kept, &erased.dir()) {
            Ok(()) => {}
            // A full disk may have no room for the new name, but the record's block is enough.
            Err(error) if is_out_of_space(&error) => {
                fs::remove_file(kept.join("record.json")).map_err(io("erase", &kept))?;
                rename_durably(&kept, &erased.dir()).map_err(io("erase", &kept))?;
            }
            Err(error) => return Err(io("erase", &kept)(error)),
        }

        let data = erased.data();
        SafeDir::remove_path(&data).map_err(io("erase", &data))
    }

    pub(super) fn remove(&self) -> Result<()> {
        let dir = self.dir();
        SafeDir::remove_path(&dir).map_err(io("remove", &dir))
    }
}

fn trash_of(volume_dir: &Path) -> PathBuf {
    volume_dir.join(format!(".{RESERVED_NAME}"))
}

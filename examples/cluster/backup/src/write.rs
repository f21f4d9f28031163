//! Writes a backup file from a snapshot and a data directory.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::manifest::{CLUSTER_FORMAT, NAMESPACE_FORMAT, SNAPSHOT_FILE};
use super::settings_files::SettingsFiles;
use super::staging_dir::PartialFile;
use super::{Error, Manifest, Recipient, Result, archive, encryption};

/// The entries of a data directory that hold cluster settings. Machine-specific files are not backed up.
pub(super) const SETTINGS_FILES: [&str; 5] =
    ["ranges.json", "registries.yaml", "config.yaml", "addons", "addons.json"];

/// The parameters of a backup to write.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backup {
    /// The data directory whose PKI and settings are backed up.
    pub data_dir: PathBuf,
    /// The name of this machine's node.
    pub node: String,
    /// The creation time to record for the backup.
    pub created: Timestamp,
    /// The age recipients that can decrypt the backup. Default: none, which leaves the backup unencrypted.
    pub recipients: Vec<Recipient>,
    /// The addon files to include, keyed by their restore path under `addons/`. Default: the files in that
    /// directory.
    pub addons: Option<BTreeMap<String, PathBuf>>,
}

impl Backup {
    /// Describes an unencrypted backup of `data_dir`.
    pub fn new(data_dir: impl Into<PathBuf>, node: impl Into<String>, created: Timestamp) -> Self {
        Self { data_dir: data_dir.into(), node: node.into(), created, recipients: Vec::new(), addons: None }
    }

    /// Writes the backup, including the store's `snapshot`, to a new file with mode 0600. The file gets its
    /// final name only after it has been synced, read back and verified. Performs blocking I/O.
    ///
    /// # Errors
    /// Returns [`Error::Io`] if I/O fails or the file already exists, and [`Error::Refused`] if the snapshot
    /// is corrupt.
    pub fn write(&self, snapshot: &Path, to: &Path) -> Result<Manifest> {
        self.write_archive(None, &self.read_files()?, snapshot, to)
    }

    /// Writes `files` and the `snapshot`, which holds a whole cluster or only one `namespace`.
    pub(crate) fn write_archive(
        &self,
        namespace: Option<&str>,
        files: &BTreeMap<String, Vec<u8>>,
        snapshot: &Path,
        to: &Path,
    ) -> Result<Manifest> {
        let snapshot_hash = kube_store::snapshot::verify(snapshot)
            .map_err(|error| Error::refused(snapshot, format!("is unusable: {error}")))?;
        let mut manifest = self.manifest(namespace, snapshot_hash);

        // The partial file is created beside the final one, because it can only be renamed within a file system.
        let io_error = Error::io_at(to);
        let parent_dir = to.parent().filter(|dir| !dir.is_empty()).unwrap_or(Path::new("."));
        let partial = PartialFile::create(parent_dir).map_err(io_error)?;

        let mut identities = Vec::new();
        if self.recipients.is_empty() {
            archive::pack(partial.as_file(), files, snapshot, &mut manifest).map_err(io_error)?;
        } else {
            let (out, ephemeral_identity) = encryption::encrypt(partial.as_file(), &self.recipients)?;
            let out = archive::pack(out, files, snapshot, &mut manifest).map_err(io_error)?;
            out.finish().map_err(io_error)?;
            identities.push(ephemeral_identity);
        }
        partial.as_file().sync_all().map_err(io_error)?;

        let manifest = archive::unpack(partial.path(), &identities, None)?;
        partial.file.persist_noclobber(to).map_err(|error| io_error(error.error))?;
        File::open(parent_dir).and_then(|parent_dir| parent_dir.sync_all()).map_err(io_error)?;
        Ok(manifest)
    }

    fn manifest(&self, namespace: Option<&str>, snapshot_hash: String) -> Manifest {
        Manifest {
            format: if namespace.is_some() { NAMESPACE_FORMAT } else { CLUSTER_FORMAT },
            namespace: namespace.map(str::to_owned),
            created: self.created,
            node: self.node.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            files: BTreeMap::from([(SNAPSHOT_FILE.into(), snapshot_hash)]),
        }
    }

    fn read_files(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        let mut files = SettingsFiles::default();
        if let Some(addons) = &self.addons {
            for (name, path) in addons {
                files.add(&format!("addons/{name}"), path)?;
            }
        }

        // Static pod manifests contain machine-specific addresses and paths, so they are saved for reference
        // but not restored.
        for name in SETTINGS_FILES.into_iter().chain(["manifests"]) {
            let path = self.data_dir.join(name);
            let is_overridden = name == "addons" && self.addons.is_some();
            if path.exists() && !is_overridden {
                files.add(name, &path)?;
            }
        }

        // Unlike the settings, the PKI must exist.
        files.add("pki", &self.data_dir.join("pki"))?;
        Ok(files.contents)
    }
}

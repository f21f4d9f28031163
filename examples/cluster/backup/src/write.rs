use std::collections::BTreeMap;
use std::fs::File;
use std::path::{Path, PathBuf};

use jiff::Timestamp;

use super::manifest::FORMAT;
use super::{Error, Manifest, Recipient, Result, archive, encryption};

/// The files of a data directory that are a cluster's settings. Those that describe the machine are left out.
pub(super) const SETTINGS: [&str; 5] =
    ["ranges.json", "registries.yaml", "config.yaml", "addons", "addons.json"];

/// A backup that is to be written.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Backup {
    /// The data directory, for its PKI and settings.
    pub data_dir: PathBuf,
    /// The name of this machine's node.
    pub node: String,
    /// When it is taken.
    pub created: Timestamp,
    /// Who can decrypt it. Default: none, and it is not encrypted.
    pub recipients: Vec<Recipient>,
    /// The files of the addons by their paths below `addons/`, where they are restored. Default: those in that directory.
    pub addons: Option<BTreeMap<String, PathBuf>>,
}

impl Backup {
    /// A backup of `data_dir` that is not encrypted.
    pub fn new(data_dir: impl Into<PathBuf>, node: impl Into<String>, created: Timestamp) -> Self {
        Self { data_dir: data_dir.into(), node: node.into(), created, recipients: Vec::new(), addons: None }
    }

    /// Writes it with the store's `snapshot` to a new file of mode 0600, which gets its name only after it was synced, read back
    /// and verified. Blocks.
    ///
    /// # Errors
    /// [`Error::Io`] also if the file exists; [`Error::Refused`] if the snapshot is damaged.
    pub fn write(&self, snapshot: &Path, to: &Path) -> Result<Manifest> {
        kube_store::snapshot::verify(snapshot)
            .map_err(|error| Error::refused(snapshot, format!("is unusable: {error}")))?;
        let (files, mut manifest, failed) = (self.files()?, self.manifest(), Error::at(to));
        let folder = to.parent().filter(|dir| !dir.as_os_str().is_empty()).unwrap_or(Path::new("."));
        let partial = tempfile::Builder::new().prefix(".partial-").tempfile_in(folder).map_err(failed)?;
        let mut identities = Vec::new();
        if self.recipients.is_empty() {
            archive::pack(partial.as_file(), &files, snapshot, &mut manifest).map_err(failed)?;
        } else {
            let (out, own) = encryption::encrypt(partial.as_file(), &self.recipients)?;
            archive::pack(out, &files, snapshot, &mut manifest)
                .and_then(|out| out.finish())
                .map_err(failed)?;
            identities.push(own);
        }
        partial.as_file().sync_all().map_err(failed)?;
        let manifest = archive::unpack(partial.path(), &identities, None)?;
        partial.persist_noclobber(to).map_err(|error| failed(error.error))?;
        File::open(folder).and_then(|folder| folder.sync_all()).map_err(failed)?;
        Ok(manifest)
    }

    fn manifest(&self) -> Manifest {
        Manifest {
            format: FORMAT,
            created: self.created,
            node: self.node.clone(),
            version: env!("CARGO_PKG_VERSION").into(),
            files: BTreeMap::new(),
        }
    }

    fn files(&self) -> Result<BTreeMap<String, Vec<u8>>> {
        let mut files = BTreeMap::new();
        // Manifests name the machine's addresses and paths, so they are kept for people and not restored.
        let settings = SETTINGS
            .into_iter()
            .chain(["manifests"])
            .filter(|name| self.data_dir.join(name).exists() && (*name != "addons" || self.addons.is_none()));
        for (name, path) in self.addons.iter().flatten() {
            files.insert(format!("addons/{name}"), std::fs::read(path).map_err(Error::at(path))?);
        }
        settings.chain(["pki"]).try_for_each(|name| self.collect(name, &mut files))?;
        Ok(files)
    }

    fn collect(&self, name: &str, files: &mut BTreeMap<String, Vec<u8>>) -> Result<()> {
        let path = self.data_dir.join(name);
        let failed = Error::at(&path);
        if !path.is_dir() {
            files.insert(name.to_owned(), std::fs::read(&path).map_err(failed)?);
            return Ok(());
        }
        // `Pki` holds this lock between writing a key and its certificate.
        let _lock = File::open(&path).and_then(|folder| folder.lock().map(|()| folder)).map_err(failed)?;
        for entry in path.read_dir().map_err(failed)? {
            self.collect(&format!("{name}/{}", entry.map_err(failed)?.file_name().display()), files)?;
        }
        Ok(())
    }
}

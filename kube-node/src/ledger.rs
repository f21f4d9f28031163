//! Which pod directories and log directories are this kubelet's to remove.
//!
//! The default directories are those of every kubelet, so being there makes nothing this kubelet's. It notes each pod that it runs as an empty file
//! `<root>/owners/<runtime>/<node>/<uid>` and removes only what is noted. The runtime's name is part of the key because a simulated node may have the name
//! of the machine's real one.
//!
//! Earlier versions kept no notes, and removed everything in both directories that was not theirs. So where the first audit finds a pod of this
//! kubelet's runtime that has a directory and no note, such a version has worked here, and all that nobody has noted is taken over.

use std::{
    collections::BTreeSet,
    fs, io,
    path::{Path, PathBuf},
    sync::Arc,
};

use crate::{
    Error, Result,
    config::{Config, Files},
    volumes::{blocking, make_private},
};

/// Uids of pods.
pub(crate) type Uids = BTreeSet<String>;

/// The notes of one kubelet. Clones are one.
#[derive(Debug, Clone, Default)]
pub(crate) struct Ledger(Option<Arc<Folders>>);

#[derive(Debug)]
struct Folders {
    /// The notes of all kubelets, and those of this one.
    owners: PathBuf,
    own: PathBuf,
    pods: PathBuf,
    logs: PathBuf,
}

/// What is in the kubelet's directories.
#[derive(Debug, Default)]
pub(crate) struct Survey {
    /// Pods that this kubelet has noted.
    pub(crate) owned: Uids,
    /// Pods that have a directory.
    pub(crate) pods: Uids,
    /// Log directories, each with its pod's uid.
    pub(crate) logs: Vec<(String, PathBuf)>,
    /// Pods that had a directory or logs before this kubelet first worked here, and that no kubelet has noted; empty after the first audit.
    pub(crate) unclaimed: Uids,
}

impl Ledger {
    /// The ledger of the kubelet with this configuration and runtime, and on its very first start [`Survey::unclaimed`].
    pub(crate) async fn open(config: &Config, runtime: &str) -> (Self, Uids) {
        if config.files == Files::Skip {
            return Default::default();
        }
        let owners = config.root_dir.join("owners");
        let part = |name: &str| name.replace(['/', '\0'], "_").replace("..", "_");
        let own = owners.join(part(runtime)).join(part(&config.node_name));
        let folders = Arc::new(Folders {
            owners,
            own,
            pods: config.root_dir.join("pods"),
            logs: config.log_dir.clone(),
        });
        let ledger = Self(Some(Arc::clone(&folders)));
        (ledger, blocking(move || Ok(folders.unclaimed())).await.unwrap_or_default())
    }

    /// Notes pods as this kubelet's.
    pub(crate) async fn claim(&self, uids: Uids) -> Result<()> {
        self.with("record the node's pods", move |folders| {
            make_private(&folders.own)?;
            folders
                .notes(&uids)
                .filter(|note| !note.exists())
                .try_for_each(|note| fs::File::create(note).map(drop))
        })
        .await
    }

    /// Forgets pods of which nothing is left.
    pub(crate) async fn release(&self, uids: Uids) -> Result<()> {
        self.with("delete the records of removed pods", move |folders| {
            folders.notes(&uids).try_for_each(fs::remove_file)
        })
        .await
    }

    /// Notes that the first audit has decided about what was there before.
    pub(crate) async fn settle(&self) -> Result<()> {
        self.claim(Uids::from([SETTLED.to_owned()])).await
    }

    /// Lists the directories.
    pub(crate) async fn survey(&self) -> Result<Survey> {
        self.with("list the node's pods", |folders| {
            let mut owned = names(&folders.own);
            owned.remove(SETTLED);
            Ok(Survey { owned, pods: names(&folders.pods), logs: folders.logs(), unclaimed: Uids::new() })
        })
        .await
    }

    async fn with<T: Default + Send + 'static>(
        &self,
        doing: &'static str,
        work: impl FnOnce(&Folders) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let Some(folders) = self.0.clone() else { return Ok(T::default()) };
        blocking(move || work(&folders).map_err(Error::io(format!("{doing} in {}", folders.own.display()))))
            .await
    }
}

/// The note that is of no pod.
const SETTLED: &str = ".settled";

impl Folders {
    /// Whoever made a sandbox has chosen its uid, so one that is more than a part of a path is none.
    fn notes<'a>(&'a self, uids: &'a Uids) -> impl Iterator<Item = PathBuf> + 'a {
        let is_name = |uid: &&String| Path::new(uid).file_name().is_some_and(|name| name == uid.as_str());
        uids.iter().filter(is_name).map(|uid| self.own.join(uid))
    }

    fn unclaimed(&self) -> Uids {
        if self.own.join(SETTLED).exists() {
            return Uids::new();
        }
        let agents = subfolders(&self.owners).flat_map(|runtime| subfolders(&runtime));
        let noted: Uids = agents.flat_map(|agent| names(&agent)).collect();
        let there = names(&self.pods).into_iter().chain(self.logs().into_iter().map(|(uid, _)| uid));
        there.filter(|uid| !noted.contains(uid)).collect()
    }

    /// What is not called `<namespace>_<name>_<uid>` is no pod's.
    fn logs(&self) -> Vec<(String, PathBuf)> {
        let of_pod = |path: PathBuf| {
            let parts: Vec<&str> = path.file_name()?.to_str()?.split('_').collect();
            let [_namespace, _name, uid] = parts[..] else { return None };
            Some((uid.to_owned(), path.clone()))
        };
        subfolders(&self.logs).filter_map(of_pod).collect()
    }
}

fn entries(folder: &Path) -> impl Iterator<Item = fs::DirEntry> + use<> {
    fs::read_dir(folder).into_iter().flatten().flatten()
}

fn subfolders(folder: &Path) -> impl Iterator<Item = PathBuf> + use<> {
    entries(folder)
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .map(|entry| entry.path())
}

fn names(folder: &Path) -> Uids {
    entries(folder).filter_map(|entry| entry.file_name().into_string().ok()).collect()
}

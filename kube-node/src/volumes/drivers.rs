//! Volumes of drivers: staged once per node, published once per pod.
//!
//! Who uses what is on disk only, in upstream's places: `vol_data.json` in a pod's volume directory says that the pod uses a volume,
//! `vol_data.json` in a staging directory says that the volume is staged. A note is made before the driver is asked and removed after it has
//! answered, so a kubelet that was killed in between finds everything that may have to be undone.

use std::{
    collections::{BTreeSet, HashMap},
    path::{Path, PathBuf},
    time::Duration,
};

use futures::{StreamExt, stream::FuturesUnordered};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::{
    Attached, PodDirs, blocking, dirs, exclusive,
    manager::io,
    notes::{self, Note, Staged},
    plugins::{Driver, Plugins},
};
use crate::{
    Error, Result,
    seam::{ExpandVolume, PublishVolume, StageVolume, VolumeRef},
    volumes::locks::Locks,
};

/// The drivers of a node, and what they have been asked for.
pub(super) struct Drivers {
    pub(super) plugins: Plugins,
    root: PathBuf,
    /// A volume is not unstaged while somebody begins to use it.
    locks: Locks<Note>,
    gone: Notify,
    /// What this kubelet has published, by target path, without secrets; and the size that it has there.
    published: Mutex<HashMap<PathBuf, (PublishVolume, Option<u64>)>>,
}

impl Drivers {
    pub(super) fn new(plugins: Plugins, root: PathBuf) -> Self {
        Self { plugins, root, locks: Locks::default(), gone: Notify::new(), published: Mutex::default() }
    }

    pub(super) fn published(&self, target: &Path) -> Option<PublishVolume> {
        self.published.lock().get(target).map(|(request, _)| request.clone())
    }

    pub(super) fn remember(&self, request: PublishVolume) {
        self.published.lock().insert(request.target_path.clone(), (request, None));
    }

    /// The size that a published volume was last expanded to, or else had at the first of these calls.
    pub(super) fn size(&self, target: &Path, now: u64) -> u64 {
        self.published.lock().get_mut(target).map_or(now, |(_, size)| *size.get_or_insert(now))
    }

    /// Notes that a pod uses a volume: from then on the node says so, and nobody unstages it.
    pub(super) async fn reserve(&self, note: &Note, target: &Path, is_exclusive: bool) -> Result<()> {
        let _alone = self.locks.lock(note).await;
        let (note, root, own) =
            (note.clone(), self.root.clone(), target.parent().unwrap_or(target).to_owned());
        blocking(move || {
            let is_other = |(dir, used): &(PathBuf, Note)| *used == note && dir.parent() != own.parent();
            if is_exclusive && notes::in_pods(&root)?.iter().any(is_other) {
                return Err(exclusive::in_use());
            }
            note.write(&own)
        })
        .await
    }

    pub(super) async fn stage(&self, driver: &Driver, note: &Note, request: &StageVolume) -> Result<()> {
        let _alone = self.locks.lock(note).await;
        let staged = Staged {
            note: note.clone(),
            dir: request.staging_path.parent().unwrap_or(&self.root).to_owned(),
        };
        let new = staged.clone();
        let is_first = blocking(move || {
            let is_first = !new.path().exists();
            new.note.write(&new.dir)?;
            dirs::make(&new.path()).map_err(io("create", &new.path())).map(|()| is_first)
        });
        let (is_first, result) = (is_first.await?, driver.plugin.stage(request).await);
        // In CSI a final error means that nothing was staged.
        let is_final = matches!(result, Err(Error::Failed(_) | Error::Invalid(_) | Error::Conflict(_)));
        if is_final && is_first && driver.socket.is_some() {
            let _unless_mounted = blocking(move || forget(&staged)).await;
        }
        result
    }

    pub(super) async fn expand(&self, driver: &Driver, note: &Note, request: &ExpandVolume) -> Result<()> {
        let _alone = self.locks.lock(note).await;
        driver.plugin.expand(request).await?;
        self.published.lock().entry(request.path.clone()).and_modify(|(_, size)| *size = Some(request.bytes));
        Ok(())
    }

    /// Takes all volumes of drivers away from a pod. One that fails keeps no other.
    pub(super) async fn unpublish_all(&self, dirs: &PodDirs) -> Result<()> {
        let volumes = dirs.volumes();
        let noted = blocking(move || notes::in_pod(&volumes)).await?;
        futures::future::join_all(noted.into_iter().map(|(dir, note)| self.unpublish(dir, note)))
            .await
            .into_iter()
            .collect()
    }

    async fn unpublish(&self, dir: PathBuf, note: Note) -> Result<()> {
        let target = dir.join(notes::TARGET);
        self.published.lock().remove(&target);
        let volume = VolumeRef { id: note.volume_handle, ..VolumeRef::default() };
        self.plugins.get(&note.driver_name)?.plugin.unpublish(&volume, &target).await
    }

    /// A pod has gone: perhaps it was the last one to use a volume.
    pub(super) fn look_for_unused(&self) {
        self.gone.notify_one();
    }

    /// Unstages what no pod uses: now, whenever a pod has gone or a driver has come, and at the latest after `every`. A driver that hangs
    /// holds up no other volume. Does not return.
    pub(super) async fn unstage_unused(&self, every: Duration, attached: &Attached) {
        let (mut busy, mut calls, mut plugins) =
            (BTreeSet::new(), FuturesUnordered::new(), self.plugins.changes());
        loop {
            let unused = self.unused().await.into_iter().filter(|staged| busy.insert(staged.note.clone()));
            calls.extend(unused.map(|staged| self.try_unstage(staged)));
            let mut audit = std::pin::pin!(tokio::time::timeout(every, self.gone.notified()));
            loop {
                tokio::select! {
                    Some(note) = calls.next() => {
                        busy.remove(&note);
                        attached.changed();
                    }
                    Ok(()) = plugins.changed() => break,
                    _ = &mut audit => break,
                }
            }
        }
    }

    /// One round of [`unstage_unused`](Self::unstage_unused).
    #[cfg(test)]
    pub(super) async fn unstage_unused_now(&self) {
        futures::future::join_all(self.unused().await.into_iter().map(|staged| self.try_unstage(staged)))
            .await;
    }

    async fn unused(&self) -> Vec<Staged> {
        match (self.staged().await, self.used().await) {
            (Ok(staged), Ok(used)) => {
                staged.into_iter().filter(|staged| !used.contains(&staged.note)).collect()
            }
            (Err(error), _) | (_, Err(error)) => {
                tracing::warn!(%error, "failed to list the volumes in use, skipping unstage");
                Vec::new()
            }
        }
    }

    async fn try_unstage(&self, staged: Staged) -> Note {
        if let Err(error) = self.unstage(&staged).await {
            let Note { driver_name, volume_handle, .. } = &staged.note;
            tracing::warn!(driver_name, volume_handle, %error, "NodeUnstageVolume failed");
        }
        staged.note
    }

    async fn staged(&self) -> Result<Vec<Staged>> {
        let root = self.root.clone();
        blocking(move || notes::staged(&root)).await
    }

    async fn used(&self) -> Result<BTreeSet<Note>> {
        let root = self.root.clone();
        blocking(move || notes::used(&root)).await
    }

    async fn unstage(&self, staged: &Staged) -> Result<()> {
        let _alone = self.locks.lock(&staged.note).await;
        if self.used().await?.contains(&staged.note) {
            return Ok(());
        }
        let volume = VolumeRef { id: staged.note.volume_handle.clone(), ..VolumeRef::default() };
        self.plugins.get(&staged.note.driver_name)?.plugin.unstage(&volume, &staged.path()).await?;
        let staged = staged.clone();
        blocking(move || forget(&staged)).await
    }
}

/// Removes the traces of a staged volume; its note stays while something is mounted there.
fn forget(staged: &Staged) -> Result<()> {
    remove(&staged.path())?;
    Note::remove(&staged.dir)?;
    remove(&staged.dir)
}

/// Removes an empty directory; one that is not empty is left, with what somebody still has there.
fn remove(path: &Path) -> Result<()> {
    match std::fs::remove_dir(path) {
        Err(error) if error.kind() != std::io::ErrorKind::NotFound => Err(io("remove", path)(error)),
        _ => Ok(()),
    }
}

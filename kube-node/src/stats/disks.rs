//! What pods have on disk: logs and volumes, counted now and then.

use std::{collections::HashMap, sync::Arc, time::Duration};

use jiff::{SignedDuration, Timestamp};
use kube_node_host::usage::{Content, content};
use tokio::task::JoinHandle;

use crate::config::Config;
use crate::node::{Left, disk_left};
use crate::pod::config::log_dir;
use crate::seam::{PodRef, VolumeStats};
use crate::volumes::{Plugins, PodDirs, blocking, of_drivers, places};
use crate::{Error, Result};

/// How long a count is good; upstream's.
const AGE: SignedDuration = SignedDuration::from_mins(1);
/// How long is waited for files to be counted. A disk that has stopped answering keeps nobody from the other figures.
const PATIENCE: Duration = Duration::from_secs(10);

/// What a pod has on disk.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct OnDisk {
    pub(super) at: Timestamp,
    /// By container.
    pub(super) logs: HashMap<String, Content>,
    pub(super) volumes: Vec<Counted>,
}

/// A volume, and the file system that it is on: bytes and inodes.
#[derive(Debug, Clone, Default, PartialEq)]
pub(super) struct Counted {
    pub(super) name: String,
    pub(super) content: Content,
    pub(super) left: [Left; 2],
}

/// What pods have on disk, by their uids.
type Counts = Vec<(String, Arc<OnDisk>)>;

/// The last counts, and the one that is under way.
#[derive(Default)]
pub(super) struct Disks {
    pub(super) plugins: Plugins,
    last: HashMap<String, Arc<OnDisk>>,
    /// Stays until it ends, however long that takes: there is no second one beside it.
    counting: Option<JoinHandle<Result<Counts>>>,
}

impl Disks {
    /// What these pods have on disk. Of others nothing is kept.
    pub(super) async fn look(
        &mut self,
        config: &Arc<Config>,
        pods: Vec<PodRef>,
        now: Timestamp,
    ) -> HashMap<String, Arc<OnDisk>> {
        if self.counting.as_ref().is_some_and(JoinHandle::is_finished) {
            self.wait().await;
        }
        self.last.retain(|uid, _| pods.iter().any(|pod| pod.uid == *uid));
        if self.counting.is_none() {
            self.begin(config, pods, now);
            self.wait().await;
        }
        self.last.clone()
    }

    /// Marks every count as old. Each stays in use until a new one is done.
    pub(super) fn expire(&mut self) {
        self.last.values_mut().for_each(|last| Arc::make_mut(last).at = Timestamp::MIN);
    }

    /// Begins to count for the pods whose last count is old, if there are any.
    fn begin(&mut self, config: &Arc<Config>, pods: Vec<PodRef>, now: Timestamp) {
        let is_old =
            |pod: &PodRef| self.last.get(&pod.uid).is_none_or(|last| now.duration_since(last.at) >= AGE);
        let old: Vec<PodRef> = pods.into_iter().filter(is_old).collect();
        if old.is_empty() {
            return;
        }
        for pod in &old {
            // Should it fail, nobody tries again at once.
            let last = self.last.get(&pod.uid).map(|last| OnDisk::clone(last)).unwrap_or_default();
            self.last.insert(pod.uid.clone(), Arc::new(OnDisk { at: now, ..last }));
        }
        self.counting = Some(tokio::spawn(count_all(Arc::clone(config), self.plugins.clone(), old, now)));
    }

    /// Takes what has been counted, if that comes in time.
    async fn wait(&mut self) {
        let Some(counting) = &mut self.counting else { return };
        let Ok(done) = tokio::time::timeout(PATIENCE, counting).await else {
            tracing::warn!("volume usage collection is slow, reporting it later");
            return;
        };
        self.counting = None;
        match done.unwrap_or_else(|error| Err(Error::Failed(error.to_string()))) {
            Ok(counted) => self.last.extend(counted),
            Err(error) => tracing::warn!(%error, "failed to get volume usage"),
        }
    }
}

async fn count_all(
    config: Arc<Config>,
    plugins: Plugins,
    pods: Vec<PodRef>,
    at: Timestamp,
) -> Result<Counts> {
    let dirs: Vec<_> = pods.iter().map(|pod| PodDirs::new(&config.root_dir, &pod.uid)).collect();
    let told = futures::future::join_all(dirs.iter().map(|dirs| of_drivers(&plugins, dirs))).await;
    blocking(move || {
        Ok(pods.into_iter().zip(told).map(|(pod, told)| count(&config, pod, told, at)).collect())
    })
    .await
}

fn of_driver((name, stats): (String, VolumeStats)) -> Counted {
    let left = |all: u64, used| Left { all, free: all.saturating_sub(used) };
    let left = [left(stats.capacity_bytes, stats.used_bytes), left(stats.inodes, stats.inodes_used)];
    Counted { name, content: Content { bytes: stats.used_bytes, files: stats.inodes_used }, left }
}

fn count(
    config: &Config,
    pod: PodRef,
    told: Vec<(String, VolumeStats)>,
    at: Timestamp,
) -> (String, Arc<OnDisk>) {
    let logs = std::fs::read_dir(log_dir(&config.log_dir, &pod)).into_iter().flatten().flatten();
    let logs = logs.filter_map(|log| Some((log.file_name().into_string().ok()?, content(&log.path()).ok()?)));
    let volumes = places(&PodDirs::new(&config.root_dir, &pod.uid)).into_iter().filter_map(|(name, path)| {
        Some(Counted { name, content: content(&path).ok()?, left: disk_left(&path) })
    });
    let found = OnDisk {
        at,
        logs: logs.collect(),
        volumes: volumes.chain(told.into_iter().map(of_driver)).collect(),
    };
    (pod.uid, Arc::new(found))
}

/// The file system of the kubelet's folder.
pub(super) async fn own(config: &Arc<Config>) -> Result<[Left; 2]> {
    let config = Arc::clone(config);
    blocking(move || Ok(disk_left(&config.root_dir))).await
}

#[cfg(test)]
mod tests {
    use test_support::Deadline;

    use super::*;

    #[tokio::test]
    async fn a_slow_count_is_the_only_one_and_told_later() {
        let (config, now) = (Arc::new(Config::default()), Timestamp::UNIX_EPOCH);
        let pods = || vec![PodRef { uid: "a".into(), ..PodRef::default() }];
        let (done, slow) = tokio::sync::oneshot::channel::<Counts>();
        let counting = tokio::spawn(async { slow.await.map_err(|error| Error::Failed(error.to_string())) });
        let mut disks = Disks { counting: Some(counting), ..Disks::default() };
        assert!(disks.look(&config, pods(), now).await.is_empty());
        let found = Arc::new(OnDisk { at: now, volumes: vec![Counted::default()], ..OnDisk::default() });
        done.send(vec![("a".into(), Arc::clone(&found))]).unwrap();
        let deadline = Deadline::start();
        while !disks.counting.as_ref().unwrap().is_finished() {
            deadline.yield_now().await;
        }
        assert_eq!(disks.look(&config, pods(), now).await["a"], found);
        assert!(disks.counting.is_none());
    }
}

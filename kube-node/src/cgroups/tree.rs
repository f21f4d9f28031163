//! The cgroups of this machine under the names of a driver.

use std::{io, path::Path, sync::Arc};

use kube_node_host::cgroup::Hierarchies;
use kube_node_host::cgroup::resources::limits;

use super::ALL_PODS;
use crate::seam::{CgroupDriver, Resources};
use crate::volumes::blocking;
use crate::{Config, Error, Result};

/// Makes, limits and removes cgroups, which it is told as `/kubepods/burstable/pod<uid>` whatever the driver.
#[derive(Debug, Clone)]
pub(crate) struct Tree {
    hierarchies: Arc<Hierarchies>,
    driver: CgroupDriver,
}

impl Tree {
    /// `None` where this process has no say: without root, and for the driver `systemd` on a machine that runs none.
    pub(crate) fn open(driver: CgroupDriver) -> Option<Self> {
        let has_driver = driver == CgroupDriver::Cgroupfs || Path::new("/run/systemd/system").is_dir();
        let hierarchies =
            (has_driver && rustix::process::geteuid().is_root()).then(Hierarchies::detect)?.ok()?;
        Some(Self { hierarchies: Arc::new(hierarchies), driver })
    }

    /// Makes a group if it is missing, and gives it these resources unless it has them.
    pub(crate) async fn ensure(&self, group: &str, resources: &Resources) -> Result<()> {
        let (wanted, again) = (limits(resources), limits(resources));
        if self.with(group, move |all, name| Ok(all.has(name) && all.holds(name, &wanted))).await? {
            return Ok(());
        }
        // systemd writes a slice's settings again whenever it reloads, so it has to know them. It does that later, and they have to hold now.
        #[cfg(feature = "logind")]
        if self.driver == CgroupDriver::Systemd {
            super::systemd::configure(&self.driver.parent(group), resources, self.hierarchies.is_unified())
                .await?;
        }
        self.with(group, move |all, name| all.create(name).and_then(|()| all.limit(name, &again))).await
    }

    /// Whether there is such a group.
    pub(crate) async fn has(&self, group: &str) -> bool {
        self.with(group, |all, name| Ok(all.has(name))).await.unwrap_or_default()
    }

    /// Removes a group, which the kernel refuses while a process is in it.
    pub(crate) async fn remove(&self, group: &str) -> Result<()> {
        #[cfg(feature = "logind")]
        if self.driver == CgroupDriver::Systemd {
            super::systemd::stop(&self.driver.parent(group)).await?;
        }
        self.with(group, |all, name| all.remove(name)).await
    }

    /// Keeps containers in a group from swapping where its limits do not.
    pub(super) async fn avoid_swap(&self, group: &str) -> Result<()> {
        self.with(group, |all, name| all.avoid_swap(name)).await
    }

    /// The shares of the groups in `group` that have processes and are not among `own`.
    pub(super) async fn foreign_shares(&self, group: &str, own: &[String]) -> Result<u64> {
        let own: Vec<String> = own.iter().map(|group| self.driver.parent(group)).collect();
        self.with(group, move |all, name| {
            let inner = all.inner(name).into_iter().map(|inner| format!("{name}/{inner}"));
            let foreign = inner.filter(|inner| !own.contains(inner) && !all.procs(inner).is_empty());
            Ok(foreign.filter_map(|inner| all.shares(&inner)).sum())
        })
        .await
    }

    async fn with<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&Hierarchies, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let (hierarchies, name) = (Arc::clone(&self.hierarchies), self.driver.parent(group));
        blocking(move || work(&hierarchies, &name).map_err(Error::io(format!("cgroup {name}")))).await
    }
}

/// A group as it is called here, by whichever driver. None if it is not there.
pub(crate) fn find(hierarchies: &Hierarchies, group: &str) -> Option<String> {
    let names = [CgroupDriver::Cgroupfs, CgroupDriver::Systemd].map(|driver| driver.parent(group));
    let mut there = names.into_iter().filter(|name| hierarchies.has(name));
    let (first, second) = (there.next()?, there.next());
    // The other driver's may be left from before.
    second.filter(|_| hierarchies.procs(&first).is_empty()).or(Some(first))
}

/// How many more bytes all pods together may use, where memory is reserved for others. Blocks.
pub(crate) fn memory_left(config: &Config) -> Option<u64> {
    let hierarchies = (config.reserved.memory_bytes > 0).then(Hierarchies::detect)?.ok()?;
    let usage = hierarchies.usage(&find(&hierarchies, &config.cgroup(ALL_PODS))?);
    Some(usage.limit?.saturating_sub(usage.working_set))
}

//! Accesses the host's cgroups through the cgroupfs or systemd driver.

use std::{io, path::Path, sync::Arc};

use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::cgroup::resources::limits;

use crate::{
    Config, Error, Result,
    host::blocking::blocking,
    seam::{CgroupDriver, Resources},
};

/// Creates, updates and removes cgroups. Names are given in cgroupfs form, such as
/// `/kubepods/burstable/pod<uid>`, for both drivers.
#[derive(Debug, Clone)]
pub(crate) struct CgroupTree {
    hierarchies: Arc<CgroupHierarchies>,
    driver: CgroupDriver,
}

impl CgroupTree {
    /// Returns `None` if this process cannot manage cgroups: it is not root, or the driver is `systemd` and
    /// the host does not run systemd.
    pub(crate) fn open(driver: CgroupDriver) -> Option<Self> {
        let has_driver = driver == CgroupDriver::Cgroupfs || Path::new("/run/systemd/system").is_dir();
        if !has_driver || !rustix::process::geteuid().is_root() {
            return None;
        }

        // A host without readable cgroup hierarchies has none to manage.
        let hierarchies = CgroupHierarchies::detect().ok()?;
        Some(Self { hierarchies: Arc::new(hierarchies), driver })
    }

    /// Creates a cgroup if it is missing, and applies these resources unless they are already set.
    pub(crate) async fn ensure(&self, group: &str, resources: &Resources) -> Result<()> {
        let desired = limits(resources);
        let is_up_to_date = self
            .with_cgroup(group, move |all, name| Ok(all.exists(name) && all.has_limits(name, &desired)))
            .await?;
        if is_up_to_date {
            return Ok(());
        }

        // systemd rewrites a slice's settings on every reload, so it must be told about them. It applies them
        // asynchronously, so they are also written directly.
        #[cfg(feature = "logind")]
        if self.driver == CgroupDriver::Systemd {
            let slice = self.driver.parent(group);
            super::systemd::configure(&slice, resources, self.hierarchies.is_unified()).await?;
        }

        let desired = limits(resources);
        self.with_cgroup(group, move |all, name| {
            all.create(name)?;
            all.apply_limits(name, &desired)
        })
        .await
    }

    /// Returns how many processes and threads a cgroup can have, or 0 if they cannot be limited.
    pub(crate) async fn pids_ceiling(&self, group: &str) -> Result<u64> {
        self.with_cgroup(group, |all, name| {
            Ok(if all.enforces("pids") { all.pids_ceiling(name).unwrap_or(0) } else { 0 })
        })
        .await
    }

    /// Returns whether the host can limit memory.
    pub(crate) fn enforces_memory(&self) -> bool {
        self.hierarchies.enforces("memory")
    }

    /// Returns the bytes that a cgroup uses apart from caches, or 0 if it does not exist.
    pub(crate) async fn unreclaimable_memory(&self, group: &str) -> Result<u64> {
        self.with_cgroup(group, |all, name| Ok(all.unreclaimable_memory(name).unwrap_or(0))).await
    }

    /// Returns the number of a cgroup's processes and threads.
    pub(crate) async fn pids(&self, group: &str) -> Result<u64> {
        self.with_cgroup(group, |all, name| Ok(all.pids(name).unwrap_or(0))).await
    }

    /// Returns how many more processes and threads a cgroup and its ancestors allow, if any of them has a limit.
    pub(crate) async fn free_pids(&self, group: &str) -> Result<Option<u64>> {
        self.with_cgroup(group, |all, name| Ok(all.pid_headrooms(name).iter().map(|it| it.available).min()))
            .await
    }

    /// Changes the PID limit of a cgroup, if it exists. systemd is not told, because the limit is short-lived.
    pub(crate) async fn limit_pids(&self, group: &str, limit: i64) -> Result<()> {
        let desired = limits(&Resources { pids_limit: Some(limit), ..Resources::default() });
        self.with_cgroup(group, move |all, name| {
            if !all.exists(name) || all.has_limits(name, &desired) {
                return Ok(());
            }
            all.apply_limits(name, &desired)
        })
        .await
    }

    /// Returns whether the cgroup exists.
    pub(crate) async fn exists(&self, group: &str) -> bool {
        self.with_cgroup(group, |all, name| Ok(all.exists(name))).await.unwrap_or_default()
    }

    /// Removes a cgroup. The kernel refuses while the cgroup has processes.
    pub(crate) async fn remove(&self, group: &str) -> Result<()> {
        #[cfg(feature = "logind")]
        if self.driver == CgroupDriver::Systemd {
            super::systemd::stop(&self.driver.parent(group)).await?;
        }
        self.with_cgroup(group, |all, name| all.remove(name)).await
    }

    /// Keeps the containers in a cgroup from swapping if its limits do not already do so.
    pub(crate) async fn avoid_swap(&self, group: &str) -> Result<()> {
        self.with_cgroup(group, |all, name| all.disable_swappiness(name)).await
    }

    /// Sums the CPU shares of the child cgroups of `group` that have processes and are not in `own`.
    pub(crate) async fn foreign_shares(&self, group: &str, own: &[String]) -> Result<u64> {
        let own: Vec<String> = own.iter().map(|group| self.driver.parent(group)).collect();
        self.with_cgroup(group, move |all, name| {
            let children = all.children(name).into_iter().map(|child| format!("{name}/{child}"));
            let foreign = children.filter(|child| !own.contains(child) && !all.procs(child).is_empty());
            Ok(foreign.filter_map(|child| all.shares(&child)).sum())
        })
        .await
    }

    /// Runs `work` on a blocking thread, with all hierarchies and the driver's name for `group`.
    async fn with_cgroup<T: Send + 'static>(
        &self,
        group: &str,
        work: impl FnOnce(&CgroupHierarchies, &str) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let hierarchies = Arc::clone(&self.hierarchies);
        let name = self.driver.parent(group);
        blocking(move || work(&hierarchies, &name).map_err(Error::io(format!("cgroup {name}")))).await
    }
}

/// Returns the name under which a cgroup exists on this host, for either driver, or `None` if it does not exist.
pub(crate) fn find_cgroup(hierarchies: &CgroupHierarchies, group: &str) -> Option<String> {
    let cgroupfs = CgroupDriver::Cgroupfs.parent(group);
    let systemd = CgroupDriver::Systemd.parent(group);
    if !hierarchies.exists(&cgroupfs) {
        return hierarchies.exists(&systemd).then_some(systemd);
    }

    // The other driver's cgroup may be a leftover, so prefer the one that has processes.
    if hierarchies.exists(&systemd) && hierarchies.procs(&cgroupfs).is_empty() {
        return Some(systemd);
    }
    Some(cgroupfs)
}

/// Returns the lowest memory limit of the cgroups above `kubepods`, in bytes. Does blocking I/O.
pub(crate) fn memory_ceiling(config: &Config) -> Option<u64> {
    let hierarchies = CgroupHierarchies::detect().ok()?;
    if !hierarchies.enforces("memory") {
        // Pods then stay in the cgroup of this process.
        return Some(kube_shared_base::memory_limit());
    }
    let root = find_cgroup(&hierarchies, &config.cgroup_root);
    hierarchies.memory_ceiling(root.as_deref().unwrap_or(&config.cgroup_root))
}

//! Creates, stops and removes pod sandboxes.

use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use backon::{ConstantBuilder, Retryable};
use futures::future::join;
use kube_node_host::cgroup::resources::limits;
use kube_node_host::private::create_private_dir;
use kube_node_host::safe_dir::SafeDir;
use kube_node_host::user_namespace::UserNamespace;
use kube_node_seam::{
    Bandwidth, DnsConfig, Error, IdRange, NamespaceMode, Namespaces, NetworkStatus, PodNetwork, Result,
    RuntimeEventKind, SandboxConfig, SandboxId, SysctlNamespace, sysctl_file,
};
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::handler::HANDLERS;
use super::netns_link;
use super::record::SandboxRecord;
use super::runtime::{EmbeddedRuntime, EmbeddedRuntimeInner, SandboxHandle};
use crate::shim::{Request, ShimClient, ShimConfig};

/// The time a shim is given to shut down its pod.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(10);
/// How often, and at which interval, the removal of a cgroup is retried.
const CGROUP_REMOVAL_RETRIES: usize = 49;
const CGROUP_REMOVAL_INTERVAL: Duration = Duration::from_millis(10);
/// The number of a sandbox ID's digits in the name of its shim's cgroup.
const SHIM_CGROUP_ID_DIGITS: usize = 16;
/// The upper end of `net.ipv4.ping_group_range` that covers all groups.
const MAX_PING_GID: u32 = i32::MAX.cast_unsigned();

/// Generates a random ID of 64 hex digits, as other container runtimes do.
pub(super) fn new_id() -> String {
    format!("{}{}", uuid::Uuid::new_v4().simple(), uuid::Uuid::new_v4().simple())
}

impl EmbeddedRuntime {
    pub(super) async fn create_sandbox(&self, config: &SandboxConfig) -> Result<SandboxId> {
        check(config)?;

        // The record comes first, so that whatever is set up afterwards can be found and removed again.
        let record = self.inner.new_sandbox_record(config);
        let id = record.id.clone();
        self.inner.write_sandbox_files(&record).map_err(Error::io(format!("create sandbox {id}")))?;
        let shim = ShimClient::new(&self.inner.layout.sandbox(&id));
        self.inner.state.lock().sandboxes.insert(id.clone(), SandboxHandle { record: record.clone(), shim });

        if let Err(error) = self.set_up_sandbox(&record).await {
            if let Err(cleanup_error) = self.delete_sandbox(&id).await {
                tracing::warn!(sandbox = id, error = %cleanup_error, "failed to clean up a failed sandbox, which stays listed");
            }
            return Err(error);
        }

        self.inner.publish_sandbox_change(&config.pod.uid, &id);
        Ok(SandboxId(id))
    }

    /// Creates a sandbox's cgroup, shared memory, shim and network, and marks it as ready.
    async fn set_up_sandbox(&self, record: &SandboxRecord) -> Result<()> {
        let inner = &self.inner;
        let linux = &record.config.linux;
        let cgroup = &record.cgroup;

        inner.hierarchies.create(cgroup).map_err(Error::io(format!("create cgroup {cgroup}")))?;
        inner
            .hierarchies
            .apply_limits(cgroup, &limits(&linux.resources))
            .map_err(Error::io("set the pod's cgroup limits"))?;

        if linux.namespaces.ipc != NamespaceMode::Node {
            mount_shm(&inner.layout.shm(&record.id), linux.user_namespace)
                .map_err(Error::io("mount the pod's shared memory"))?;
        }

        // The shim creates the network namespace, so it must run before the network plugin.
        inner.launcher.start(&inner.shim_config(record)).await?;
        let network =
            if uses_host_network(&record.config) { None } else { Some(self.set_up_network(record).await?) };

        inner.update_sandbox(&record.id, |record| {
            record.network = network;
            record.ready = true;
        })?;
        self.watch_shim(&record.id).await
    }

    async fn set_up_network(&self, record: &SandboxRecord) -> Result<NetworkStatus> {
        if let Some(link) = &record.netns_link {
            netns_link::create(&self.inner.layout.netns(&record.id), link);
        }

        let pod = self.inner.pod_network(record);
        let (loopback, network) =
            join(crate::network::loopback_up(pod.netns.clone()), self.inner.config.network.add(&pod)).await;
        loopback?;
        network
    }

    /// Stops a sandbox's processes and releases its network and mounts. Its records stay.
    pub(super) async fn shut_down_sandbox(&self, id: &str) -> Result<()> {
        let inner = &self.inner;
        let Ok(SandboxHandle { record, shim }) = inner.sandbox(id) else { return Ok(()) };
        let was_ready = record.ready;

        // Continue even if the sandbox's state cannot be saved on a full disk: stopping pods frees space, and
        // after a restart the runtime sees that the shim is gone.
        if let Err(error) = inner.update_sandbox(id, |record| record.ready = false) {
            tracing::warn!(sandbox = id, %error, "failed to save the stopped sandbox's state, stopping it anyway");
        }

        match tokio::time::timeout(SHUTDOWN_TIMEOUT, shim.call(&Request::Shutdown)).await {
            // A shim that is unavailable has exited already.
            Ok(Ok(()) | Err(Error::Unavailable { .. })) => {}
            Ok(Err(error)) => return Err(error),
            Err(_) => {
                tracing::debug!(sandbox = id, "the pod supervisor did not shut down in time, killing it");
                inner.hierarchies.kill(&record.shim_cgroup());
            }
        }
        inner.handle_shim_exit(id);

        // The network plugin needs the namespace, so that is released after it.
        if !uses_host_network(&record.config) {
            inner.config.network.remove(&inner.pod_network(&record)).await?;
        }
        if let Some(link) = &record.netns_link {
            netns_link::remove(link);
        }
        release_mount(&inner.layout.netns(id), |path| fs::remove_file(path))
            .map_err(Error::io(format!("release the network namespace of {id}")))?;
        release_mount(&inner.layout.shm(id), |path| fs::remove_dir(path))
            .map_err(Error::io(format!("release the shared memory of {id}")))?;

        if was_ready {
            inner.publish_sandbox_change(&record.config.pod.uid, id);
        }
        Ok(())
    }

    /// Stops a sandbox, and removes it with its containers.
    pub(super) async fn delete_sandbox(&self, id: &str) -> Result<()> {
        let Ok(sandbox) = self.inner.sandbox(id) else { return Ok(()) };
        self.shut_down_sandbox(id).await?;

        let containers = self.inner.container_ids(id);
        for container in &containers {
            self.delete_container(container).await?;
        }
        self.inner.remove_cgroups(&sandbox.record, &containers).await;

        // The record is dropped last, so that the sandbox stays listed if its files cannot be removed.
        remove_dir_tree(self.inner.layout.sandbox(id)).await?;
        self.inner.state.lock().sandboxes.remove(id);
        self.inner.publish_sandbox_change(&sandbox.record.config.pod.uid, id);
        Ok(())
    }
}

impl SandboxRecord {
    /// Returns the cgroup of the sandbox's shim, which is a child of the pod's.
    pub(super) fn shim_cgroup(&self) -> String {
        let short_id: String = self.id.chars().take(SHIM_CGROUP_ID_DIGITS).collect();
        format!("{}/shim-{short_id}", self.cgroup)
    }
}

impl EmbeddedRuntimeInner {
    pub(super) fn publish_sandbox_change(&self, pod_uid: &str, id: &str) {
        self.publish(pod_uid, RuntimeEventKind::SandboxChanged(SandboxId(id.to_owned())));
    }

    fn new_sandbox_record(&self, config: &SandboxConfig) -> SandboxRecord {
        let id = new_id();
        let cgroup = match config.linux.cgroup_parent.as_str() {
            "" => format!("/kubepods/pod{}", config.pod.uid),
            parent => parent.to_owned(),
        };
        let netns_link = match &self.config.netns_dir {
            Some(dir) if !uses_host_network(config) => Some(netns_link::path(dir, &id)),
            _ => None,
        };

        SandboxRecord {
            id,
            config: config.clone(),
            created_at: self.config.clock.now(),
            ready: false,
            cgroup,
            network: None,
            // The shim of this version has all features.
            filters: true,
            hooks: true,
            node_hooks: true,
            apparmor_and_volumes: true,
            lost: false,
            netns_link,
        }
    }

    fn container_ids(&self, sandbox: &str) -> Vec<String> {
        let state = self.state.lock();
        state
            .containers
            .values()
            .filter(|container| container.sandbox == sandbox)
            .map(|container| container.id.clone())
            .collect()
    }

    fn write_sandbox_files(&self, record: &SandboxRecord) -> io::Result<()> {
        let dir = self.layout.sandbox(&record.id);
        create_private_dir(&dir)?;
        create_private_dir(&self.layout.containers(&record.id))?;
        self.layout.save_sandbox(record)?;

        if !record.config.log_dir.is_empty() {
            fs::create_dir_all(&record.config.log_dir)?;
        }
        write_mounted_file(&dir.join("resolv.conf"), &resolv_conf(&record.config.dns))?;
        write_mounted_file(&dir.join("hostname"), &format!("{}\n", hostname(&record.config)))
    }

    fn shim_config(&self, record: &SandboxRecord) -> ShimConfig {
        let linux = &record.config.linux;
        let dir = self.layout.sandbox(&record.id);
        let mut config = ShimConfig::new(&record.id, dir, self.images.layers_dir(), record.shim_cgroup());
        config.host_ipc = linux.namespaces.ipc == NamespaceMode::Node;
        config.shared_pid = linux.namespaces.pid == NamespaceMode::Pod;
        config.users = linux.user_namespace;
        config.log_line_bytes = self.config.log_line_bytes;

        if !uses_host_network(&record.config) {
            config.netns = Some(self.layout.netns(&record.id));
            config.hostname = Some(hostname(&record.config));

            // As in other runtimes, ping and binding ports below 1024 need no privileges in a pod's own network
            // namespace.
            let last_gid = last_ping_gid(linux.user_namespace);
            config.sysctls.push(("net.ipv4.ip_unprivileged_port_start".into(), "0".into()));
            config.sysctls.push(("net.ipv4.ping_group_range".into(), format!("0 {last_gid}")));
        }

        // The pod's own sysctls come last, so that they override the defaults.
        config.sysctls.extend(linux.sysctls.clone());
        config
    }

    /// Describes a sandbox to the network plugin.
    pub(super) fn pod_network(&self, record: &SandboxRecord) -> PodNetwork {
        // The link is recorded before it is made, and making it may have failed.
        let netns = match &record.netns_link {
            Some(link) if link.exists() => link.clone(),
            _ => self.layout.netns(&record.id),
        };
        PodNetwork {
            pod: record.config.pod.clone(),
            sandbox: SandboxId(record.id.clone()),
            netns,
            interface: "eth0".to_owned(),
            port_mappings: record.config.port_mappings.clone(),
            bandwidth: Bandwidth::default(),
            labels: record.config.labels.clone(),
            annotations: record.config.annotations.clone(),
        }
    }

    /// Removes the cgroups of a sandbox's shim and containers, and the pod's cgroup if nothing else uses it.
    ///
    /// The pod's cgroup is never killed as a whole: it is named after the pod and not the sandbox, so a runtime
    /// with another data directory may have processes in it.
    async fn remove_cgroups(&self, record: &SandboxRecord, containers: &[String]) {
        // The cgroup of a sandbox whose record was lost may be unknown.
        if record.cgroup.is_empty() {
            return;
        }

        let mut cgroups: Vec<String> =
            containers.iter().map(|id| format!("{}/{id}", record.cgroup)).collect();
        cgroups.push(record.shim_cgroup());
        for cgroup in &cgroups {
            retry_cgroup_removal(cgroup, || {
                self.hierarchies.kill(cgroup);
                self.hierarchies.remove(cgroup)
            })
            .await;
        }

        if self.shares_pod_cgroup(record) {
            return;
        }
        retry_cgroup_removal(&record.cgroup, || {
            if !self.hierarchies.procs(&record.cgroup).is_empty() {
                return Err(io::ErrorKind::ResourceBusy.into());
            }
            self.hierarchies.remove(&record.cgroup)
        })
        .await;
    }

    /// Returns whether another sandbox has the same pod cgroup.
    fn shares_pod_cgroup(&self, record: &SandboxRecord) -> bool {
        let state = self.state.lock();
        state
            .sandboxes
            .values()
            .any(|other| other.record.id != record.id && other.record.cgroup == record.cgroup)
    }
}

/// Retries `remove`, because a killed process takes a moment to leave its cgroup.
async fn retry_cgroup_removal(group: &str, remove: impl Fn() -> io::Result<()>) {
    let policy =
        ConstantBuilder::new().with_delay(CGROUP_REMOVAL_INTERVAL).with_max_times(CGROUP_REMOVAL_RETRIES);
    let removed = (|| std::future::ready(remove())).retry(policy).await;
    if let Err(error) = removed {
        tracing::warn!(group, %error, "failed to remove a cgroup, leaving it behind");
    }
}

pub(super) async fn remove_dir_tree(dir: PathBuf) -> Result<()> {
    let context = format!("remove {}", dir.display());
    // A container can nest directories deeply enough for `remove_dir_all` to run out of stack or file descriptors.
    let removed = tokio::task::spawn_blocking(move || SafeDir::remove_path(&dir)).await;
    removed.unwrap_or_else(|error| Err(error.into())).map_err(Error::io(context))
}

/// Rejects sandbox configs that this runtime does not support or that would modify the host.
fn check(config: &SandboxConfig) -> Result<()> {
    let SandboxConfig { runtime_handler: handler, linux, .. } = config;
    if !HANDLERS.contains(&handler.as_str()) {
        return Err(Error::Invalid(format!("RuntimeHandler {handler:?} not supported")));
    }

    let Namespaces { network, pid, ipc } = &linux.namespaces;
    if linux.user_namespace.is_some() && [network, pid, ipc].contains(&&NamespaceMode::Node) {
        return Err(Error::Invalid(
            "a pod with a user namespace cannot use hostNetwork, hostPID or hostIPC".to_owned(),
        ));
    }

    for name in linux.sysctls.keys() {
        let is_namespaced = match SysctlNamespace::from_name(name) {
            Some(SysctlNamespace::Network) => *network != NamespaceMode::Node,
            Some(SysctlNamespace::Ipc) => *ipc != NamespaceMode::Node,
            None => false,
        };
        // A name can start like a namespaced one, and still lead to another file through `..`.
        if !is_namespaced || sysctl_file(name).is_none() {
            return Err(Error::Invalid(format!("sysctl {name:?} is not in a separate kernel namespace")));
        }
    }
    Ok(())
}

fn uses_host_network(config: &SandboxConfig) -> bool {
    config.linux.namespaces.network == NamespaceMode::Node
}

/// Returns the highest group that may use ping, which must exist in the pod's user namespace.
fn last_ping_gid(pod_users: Option<IdRange>) -> u32 {
    if let Some(users) = pod_users {
        return users.length.saturating_sub(1);
    }
    match UserNamespace::current() {
        Some(node) => node.gids.last().min(MAX_PING_GID),
        None => MAX_PING_GID,
    }
}

/// Writes a file that is mounted into containers, and so must be readable regardless of this process's umask.
fn write_mounted_file(path: &Path, text: &str) -> io::Result<()> {
    fs::write(path, text)?;
    fs::set_permissions(path, fs::Permissions::from_mode(0o644))
}

/// Mounts the tmpfs for a pod's `/dev/shm`, with the same size as in other runtimes (64 MiB).
fn mount_shm(path: &Path, users: Option<IdRange>) -> io::Result<()> {
    fs::create_dir(path)?;
    let flags = MountFlags::NOSUID | MountFlags::NODEV | MountFlags::NOEXEC;
    mount("shm", path, "tmpfs", flags, c"mode=1777,size=65536k")?;

    // In a pod with a user namespace, it belongs to that namespace's root.
    let root = users.map(|users| users.host_id);
    std::os::unix::fs::chown(path, root, root)
}

/// Unmounts `path` and deletes the mount point with `remove`.
fn release_mount(path: &Path, remove: fn(&Path) -> io::Result<()>) -> io::Result<()> {
    if !path.exists() {
        return Ok(());
    }
    // Ignore the error: the path may already be unmounted.
    let _ = unmount(path, UnmountFlags::DETACH);
    remove(path)
}

/// Returns the pod's hostname, or the node's for a `hostNetwork` pod.
pub(super) fn hostname(config: &SandboxConfig) -> String {
    if config.hostname.is_empty() {
        return rustix::system::uname().nodename().to_string_lossy().into_owned();
    }
    config.hostname.clone()
}

/// Renders a pod's `resolv.conf`. Without any DNS settings, the pod gets a copy of the node's.
fn resolv_conf(dns: &DnsConfig) -> String {
    if dns.servers.is_empty() && dns.searches.is_empty() && dns.options.is_empty() {
        return fs::read_to_string("/etc/resolv.conf").unwrap_or_default();
    }

    let mut text: String = dns.servers.iter().map(|server| format!("nameserver {server}\n")).collect();
    if !dns.searches.is_empty() {
        text.push_str(&format!("search {}\n", dns.searches.join(" ")));
    }
    if !dns.options.is_empty() {
        text.push_str(&format!("options {}\n", dns.options.join(" ")));
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_host_sysctls_are_rejected() {
        let check = |name: &str, host: bool, expected: bool| {
            let mut config = SandboxConfig::default();
            config.linux.sysctls.insert(name.to_owned(), "1".to_owned());
            if host {
                config.linux.namespaces.network = NamespaceMode::Node;
                config.linux.namespaces.ipc = NamespaceMode::Node;
            }
            assert_eq!(super::check(&config).is_ok(), expected, "{name}, host: {host}");
        };
        check("net.core.somaxconn", false, true);
        check("net.core.somaxconn", true, false);
        check("kernel.shmmax", false, true);
        check("kernel.shmmax", true, false);
        check("vm.swappiness", false, false);
        check("net.//.//.vm.swappiness", false, false);
    }
}

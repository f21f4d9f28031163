use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use kube_cluster_compose::Failure;
use kube_cluster_programs::data_dir::{DataDir, generated_names};
use kube_cluster_programs::host;
use kube_cluster_programs::node_role::{open_cri, pod_network, reopen_embedded};
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::state_dir::StateDir;
use kube_netproxy::{Dataplane, Nftables};
use kube_node::network::mesh::Router;
use kube_node::seam::{ContainerFilter, Runtime as Seam, SandboxFilter};

use crate::data_dir::{self, Neighbors};
use crate::{MachineConfig, Runtime, host_setup, mesh, rootless};

/// The subdirectories of the data directory under which every mount belongs to a pod.
const POD_MOUNT_DIRS: [&str; 4] = ["kubelet/pods", "kubelet/plugins", "sandboxes", "run/netns"];

/// Stops and removes the pods of earlier runs, and reverts the changes to the host. The cluster's state is kept.
/// Pods and network settings that belong to another data directory, such as the original of a copy, stay.
///
/// # Errors
/// Returns an error if the directory is missing, in use or no data directory, or if a cleanup step fails.
pub async fn clean(mut machine: MachineConfig) -> Result<(), Failure> {
    let dir = machine.data_dir.clone();
    if !dir.exists() {
        return Err(format!("{} does not exist", dir.display()).into());
    }
    let inspected = DataDir::inspect(&dir)?;
    if !inspected.is_ours() && inspected.check().is_ok() {
        Progress::new().say(&format!("no cluster has run in {}; nothing was changed", dir.display()));
        return Ok(());
    }
    inspected.require_ours()?;

    let _lock = StateDir::lock(&dir)?;
    if rootless::has_state(&dir) && Neighbors::find(&dir).running_twin().is_none() {
        return rootless::clean(&dir).await;
    }

    let joined = || MachineConfig::stored(&dir).ok()?.node.runtime;
    data_dir::runtime::load_into(&mut machine);
    machine.node.runtime = machine.node.runtime.take().or_else(joined);
    data_dir::runtime::check_is_known(&machine)?;
    clean_locked(&machine).await
}

pub(crate) async fn clean_locked(machine: &MachineConfig) -> Result<(), Failure> {
    let dir = machine.data_dir.canonicalize()?;
    let neighbors = Neighbors::find(&dir).except_runtime(&machine.runtime());
    let host_owner = neighbors.host_owner();

    if host_owner.is_none() || neighbors.has_own_pods {
        remove_embedded_pods(machine).await?;
    }
    if let Runtime::Cri(socket) = machine.runtime() {
        // Removes only this cluster's pods, because other clients may share the CRI runtime.
        let mut uids = kubelet_pod_uids(&dir.join("kubelet/pods"))?;
        uids.retain(|uid| host_owner.iter().all(|owner| !owner.join("kubelet/pods").join(uid).exists()));
        remove_pods(machine, Arc::new(open_cri(&socket, machine.cgroup_driver()).await?), Some(uids)).await?;
    }
    if !host_setup::is_network_admin() || rootless::is_inside() {
        return Ok(());
    }

    unmount_pod_mounts(&dir)?;
    super::storage::local(machine).detach_all().await?;
    host_setup::unmount_standard_paths(machine)?;

    let Some(owner) = host_owner else { return clean_network(machine, &neighbors).await };
    Progress::new().say(&format!("the pods and the network of {} are left alone", owner.display()));
    Ok(())
}

/// Removes the embedded runtime's pods, including those from before a change to another runtime.
async fn remove_embedded_pods(machine: &MachineConfig) -> Result<(), Failure> {
    let has_sandboxes = host::is_root() && !generated_names(&machine.data_dir, "sandboxes").is_empty();
    let is_wrapped = machine.runtime() == Runtime::Embedded && !machine.backends.runtime.is_empty();
    if !has_sandboxes && !is_wrapped {
        return Ok(());
    }
    let runtime = reopen_embedded(&machine.data_dir, &[machine.ranges.pods]).await?;
    remove_pods(machine, Arc::new(runtime), None).await
}

async fn clean_network(machine: &MachineConfig, neighbors: &Neighbors) -> Result<(), Failure> {
    super::dns::stop_standby().await?;
    host_setup::clean(machine).await?;
    Router::new(mesh::config(machine, ""))?.cleanup().await?;
    pod_network(&machine.data_dir, &[machine.ranges.pods])?.cleanup().await?;

    // A simulated cluster has no pod network, but it has rules for its Services.
    if neighbors.in_network().next().is_none() {
        Nftables::new(kube_netproxy::Config::default())?.cleanup().await?;
    }
    Ok(())
}

/// Returns the UIDs of the pods that have a directory in this cluster's kubelet root.
fn kubelet_pod_uids(dir: &Path) -> Result<BTreeSet<String>, Failure> {
    match std::fs::read_dir(dir) {
        Ok(entries) => Ok(entries.filter_map(|entry| entry.ok()?.file_name().into_string().ok()).collect()),
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => Ok(BTreeSet::new()),
        Err(error) => Err(format!("{}: {error}", dir.display()).into()),
    }
}

/// Stops and removes the pods with the given UIDs, or all pods for `None`.
async fn remove_pods(
    machine: &MachineConfig,
    runtime: Arc<dyn Seam>,
    uids: Option<BTreeSet<String>>,
) -> Result<(), Failure> {
    let runtime = machine.backends.runtime.apply(runtime);
    let sandboxes = runtime.sandboxes(&SandboxFilter::default()).await?;
    let is_selected = |uid: &String| uids.as_ref().is_none_or(|uids| uids.contains(uid));
    for sandbox in sandboxes.into_iter().filter(|sandbox| is_selected(&sandbox.pod.uid)) {
        let filter = ContainerFilter { sandbox: Some(sandbox.id.clone()), ..ContainerFilter::default() };
        for container in runtime.containers(&filter).await? {
            runtime.stop_container(&container.id, Duration::ZERO, None).await?;
            runtime.remove_container(&container.id).await?;
        }
        runtime.stop_sandbox(&sandbox.id).await?;
        runtime.remove_sandbox(&sandbox.id).await?;
    }
    Ok(())
}

/// Unmounts the pod mounts under the data directory, newest first. Other mounts stay, such as the disk that
/// holds the data directory.
fn unmount_pod_mounts(dir: &Path) -> Result<(), Failure> {
    let mounts = std::fs::read("/proc/self/mounts")?;
    for point in pod_mount_points(&mounts, dir).iter().rev() {
        rustix::mount::unmount(point, rustix::mount::UnmountFlags::DETACH)
            .map_err(|error| format!("unmount {}: {error}", point.display()))?;
    }
    Ok(())
}

/// Parses the mount points from the contents of `/proc/self/mounts`.
pub(crate) fn mount_points(mounts: &[u8]) -> impl Iterator<Item = PathBuf> {
    let points =
        mounts.split(|byte| *byte == b'\n').filter_map(|line| line.split(|byte| *byte == b' ').nth(1));
    points.map(|point| PathBuf::from(unescape(OsStr::from_bytes(point))))
}

fn pod_mount_points(mounts: &[u8], dir: &Path) -> Vec<PathBuf> {
    let mount_dirs = POD_MOUNT_DIRS.map(|mount_dir| dir.join(mount_dir));
    let is_pod_mount = |point: &PathBuf| {
        mount_dirs.iter().any(|mount_dir| point.starts_with(mount_dir) && point != mount_dir)
    };
    mount_points(mounts).filter(is_pod_mount).collect()
}

/// Decodes a `/proc/self/mounts` field, in which the kernel escapes spaces, tabs, newlines and backslashes as
/// a backslash and three octal digits.
fn unescape(text: &OsStr) -> OsString {
    let mut rest = text.as_bytes();
    let mut decoded = Vec::new();
    while let Some((first, after)) = rest.split_first() {
        let code = after.first_chunk::<3>().filter(|_| *first == b'\\');
        let code = code.and_then(|digits| u8::from_str_radix(std::str::from_utf8(digits).ok()?, 8).ok());
        decoded.push(code.unwrap_or(*first));
        rest = if code.is_some() { after.get(3..).unwrap_or_default() } else { after };
    }
    OsString::from_vec(decoded)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn security_clean_unmounts_only_pod_mounts() {
        let mounts = b"/dev/sdb /srv/my\\040state ext4 rw 0 0\n\
            /dev/sdc /srv/my\\040state/store ext4 rw 0 0\n\
            /dev/sdd /srv/my\\040state/kubelet/pods ext4 rw 0 0\n\
            tmpfs /srv/my\\040state/kubelet/pods/1/volumes/a tmpfs rw 0 0\n\
            overlay /srv/my\\040state/sandboxes/2/rootfs overlay rw 0 0\n\
            tmpfs /srv/my\\040state2/sandboxes/2/rootfs tmpfs rw 0 0\n";
        let found = pod_mount_points(mounts, Path::new("/srv/my state"));
        assert_eq!(
            found,
            ["/srv/my state/kubelet/pods/1/volumes/a", "/srv/my state/sandboxes/2/rootfs"].map(PathBuf::from)
        );
    }
}

//! The paths in a node at which a user's mount is refused, or has the meaning that kind gives it. Does no I/O.

use std::path::{Component, Path, PathBuf};

use super::layout::{NODE_DATA_DIR, NODE_LAYER_CACHE, NODE_PROGRAM};
use super::{Mount, NamedNode};

/// The directory of kind's volumes.
pub(super) const VOLUMES: &str = "/var/local-path-provisioner";
/// The kubelet's registry login.
pub(super) const REGISTRY_LOGIN: &str = "/var/lib/kubelet/config.json";
/// The directory of private CAs.
pub(super) const LOCAL_CAS: &str = "/usr/local/share/ca-certificates";

/// The paths that a node of kind uses and ours do not, each with what to do instead.
const WITHOUT_EFFECT: [(&str, &str); 5] = [
    ("/var/lib/containerd", "image layers are cached on the host anyway"),
    ("/var/lib/etcd", "the store is in the cluster's directory; see --clusters-dir"),
    ("/etc/kubernetes/manifests", "mount manifests elsewhere, and pass --addons-dir"),
    ("/etc/kubernetes/pki", "the cluster creates its own CA; mount single files instead"),
    ("/kind", "nodes do not run kubeadm"),
];

/// A refused mount. Its `target` is the path in the node.
#[derive(Debug, thiserror::Error)]
pub(super) enum MountError {
    #[error("a mount on {} would keep no volume: mount {}, writable", .target.display(), VOLUMES)]
    KeepsNoVolume { target: PathBuf },
    #[error("a mount on {} would have no effect: {remedy}", .target.display())]
    NoEffect { target: PathBuf, remedy: &'static str },
    #[error("the node uses {}", .target.display())]
    InLayerCache { target: PathBuf },
    #[error("the mount {}:{} needs absolute paths without `..`", .host.display(), .target.display())]
    NotAbsolute { host: PathBuf, target: PathBuf },
    #[error("cannot mount on {}: the node uses {path}", .target.display())]
    Reserved { target: PathBuf, path: &'static str },
}

/// Returns the directory for a node's volumes, if a mount of the user's is meant for them.
pub(super) fn volumes_dir(node: &NamedNode) -> Option<PathBuf> {
    let is_mounted = node.spec.mounts.iter().any(|mount| mount.node == *VOLUMES && !mount.read_only);
    if is_mounted { Some(Path::new(VOLUMES).join(&node.name)) } else { None }
}

/// Refuses a mount that would not do what it does in kind. Clusters of earlier releases may have one.
pub(super) fn check_effect(mount: &Mount) -> Result<(), MountError> {
    let target = mount.node.clone();

    let keeps_volumes = target == *VOLUMES && !mount.read_only;
    if target.starts_with(VOLUMES) && !keeps_volumes {
        return Err(MountError::KeepsNoVolume { target });
    }
    if let Some((_, remedy)) = WITHOUT_EFFECT.into_iter().find(|(path, _)| target == **path) {
        return Err(MountError::NoEffect { target, remedy });
    }
    if target.starts_with(NODE_LAYER_CACHE) {
        return Err(MountError::InLayerCache { target });
    }
    Ok(())
}

/// Refuses a mount with a relative path, or one that overlaps the node's own files.
pub(super) fn check(Mount { host, node, .. }: &Mount) -> Result<(), MountError> {
    if !host.is_absolute()
        || !node.is_absolute()
        || node.components().any(|part| part == Component::ParentDir)
    {
        return Err(MountError::NotAbsolute { host: host.clone(), target: node.clone() });
    }

    // This path is in the kubelet's directory, but the node mounts the file elsewhere.
    if node == REGISTRY_LOGIN {
        return Ok(());
    }

    // The node deletes files in these places, or cannot run without them.
    let reserved = [
        NODE_DATA_DIR,
        NODE_PROGRAM,
        "/var/lib/kubelet",
        "/var/log/containers",
        "/var/log/pods",
        "/proc",
        "/run/cluster",
    ];
    match reserved.into_iter().find(|path| node.starts_with(path) || Path::new(path).starts_with(node)) {
        Some(path) => Err(MountError::Reserved { target: node.clone(), path }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn named_cluster_mount_stays_clear_of_the_nodes_files() {
        for path in ["/var/lib/app", REGISTRY_LOGIN] {
            check(&Mount::new("/src", path)).unwrap();
        }
        for path in ["/", "src", "/var", "/var/lib/kube/images", "/data/../var/lib/kube"] {
            assert!(check(&Mount::new("/src", path)).is_err(), "{path}");
        }
    }

    #[test]
    fn mount_that_only_kind_would_use_is_refused() {
        for path in [VOLUMES, "/etc/kubernetes/pki/oidc.crt"] {
            check_effect(&Mount::new("/src", path)).unwrap();
        }
        for path in ["/var/lib/etcd/", "/var/local-path-provisioner/db"] {
            assert!(check_effect(&Mount::new("/src", path)).unwrap_err().to_string().contains(path));
        }
    }
}

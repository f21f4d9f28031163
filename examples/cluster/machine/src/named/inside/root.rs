//! Builds a node's root file system: a directory of its own, with the host's programs mounted read-only.
//!
//! On the host's root, nodes would share their `hostPath` volumes, and leave them behind.

use std::fs::{self, File, Permissions};
use std::io::{self, ErrorKind};
use std::os::unix::fs::{PermissionsExt, symlink};
use std::path::{Path, PathBuf};

use kube_cluster_compose::Failure;
use kube_cluster_programs::state_dir::make_private;
use kube_node::internal::image::SharedLayers;
use kube_node::internal::shim::node::make_read_only;
use kube_node_host::resolv;
use kube_node_host::safe_dir::proc_fd_path;
use rustix::mount::{
    MountFlags, MountPropagationFlags, UnmountFlags, mount, mount_bind, mount_bind_recursive, mount_change,
    unmount,
};

use super::certificates;
use crate::named::helper::CERTIFICATE_VARIABLES;
use crate::named::layout::{NODE_DATA_DIR, NODE_LAYER_CACHE, NODE_PROGRAM, PROGRAM, below};
use crate::named::plan::GATEWAY;
use crate::named::protocol::NodeLaunch;
use crate::named::{ClusterSpec, Mount, NamedNode, layer_cache, mounts, registry, supervisor};

/// The place of a registry login that the user mounts for the kubelet, whose own directory is in the data directory.
pub(super) const DOCKER_CONFIG: &str = "/root/.docker/config.json";
/// The place of the host's root while the node is set up.
const HOST: &str = "/.host";
/// The host's programs, and the files that they need.
const SYSTEM_PATHS: &[&str] = &[
    "/usr",
    "/bin",
    "/sbin",
    "/lib",
    "/lib64",
    "/nix/store",
    "/etc/alternatives",
    "/etc/apparmor",
    "/etc/apparmor.d",
    "/etc/ca-certificates",
    "/etc/group",
    "/etc/ld.so.cache",
    "/etc/localtime",
    "/etc/os-release",
    "/etc/passwd",
    "/etc/pki/ca-trust",
    "/etc/pki/tls/certs",
    "/etc/protocols",
    "/etc/selinux",
    "/etc/services",
    "/etc/ssl/cert.pem",
    "/etc/ssl/certs",
    "/var/lib/ca-certificates",
];
/// The mounts below `/sys` that a new sysfs lacks.
const KERNEL_PATHS: [&str; 3] = ["/sys/fs/cgroup", "/sys/fs/selinux", "/sys/kernel/security"];

/// A failed step in building the node's root.
#[derive(Debug, thiserror::Error)]
enum RootError {
    #[error("the layer cache: {source}")]
    LayerCache { source: io::Error },
    #[error("{}: {source}", .root.display())]
    Pivot { root: PathBuf, source: io::Error },
    #[error("mount /proc, /sys and /run: {source}")]
    KernelFileSystems { source: io::Error },
    #[error("mount {}: {source}", .host.display())]
    ResolveSource { host: PathBuf, source: io::Error },
    #[error("mount {} on {}: {source}", .host.display(), .node.display())]
    Bind { host: PathBuf, node: PathBuf, source: io::Error },
}

/// Changes the root of this mount namespace. Files are written and mounted after that, so that a symbolic link in the
/// node does not resolve in the host's root.
pub(super) fn enter(launch: &NodeLaunch, node: &NamedNode) -> Result<(), Failure> {
    let cluster = &launch.cluster;
    let files = etc_files(launch, node);
    let mut mounts = system_mounts();
    mounts.extend(certificates::link_targets(&mounts));
    let cache =
        layer_cache::open(cluster, &node.cluster_dir).map_err(|source| RootError::LayerCache { source })?;
    if let Some(cache) = &cache {
        mounts.push(Mount::new(cache, NODE_LAYER_CACHE));
    }
    mounts.extend(user_mounts(node)?);

    pivot(node).map_err(|source| RootError::Pivot { root: node.root(), source })?;
    mount_kernel_file_systems().map_err(|source| RootError::KernelFileSystems { source })?;
    populate(&files)?;
    configure_registries(&cluster.spec)?;
    if cache.is_some() {
        let _exists = symlink(NODE_LAYER_CACHE, Path::new(NODE_DATA_DIR).join(SharedLayers::DIR_NAME));
    }

    for mount in mounts {
        if let Err(source) = bind(&mount) {
            return Err(RootError::Bind { host: mount.host, node: mount.node, source }.into());
        }
    }
    unmount(HOST, UnmountFlags::DETACH)?;
    Ok(mount_change("/", MountPropagationFlags::SHARED | MountPropagationFlags::REC)?)
}

fn pivot(node: &NamedNode) -> io::Result<()> {
    let root = node.root();
    fs::create_dir_all(below(&root, HOST))?;

    // A hard link, unlike a mount, lets the node link the executable into its built-in images.
    let staged = root.join(".cluster");
    let _absent = fs::remove_file(&staged);
    fs::hard_link(node.cluster_dir.join(PROGRAM), &staged)?;

    mount_bind(&root, &root)?;
    rustix::process::pivot_root(&root, below(&root, HOST))?;
    std::env::set_current_dir("/")?;

    if let Some(dir) = Path::new(NODE_PROGRAM).parent() {
        fs::create_dir_all(dir)?;
    }
    let _absent = fs::remove_file(NODE_PROGRAM);
    fs::rename("/.cluster", NODE_PROGRAM)
}

fn mount_kernel_file_systems() -> io::Result<()> {
    for dir in ["/proc", "/sys", "/run"] {
        fs::create_dir_all(dir)?;
    }

    let flags = MountFlags::NOSUID | MountFlags::NODEV;
    mount("proc", "/proc", "proc", flags | MountFlags::NOEXEC, None)?;
    mount("tmpfs", "/run", "tmpfs", flags, c"mode=755")?;

    // A user namespace gets no new sysfs if a part of the host's is covered.
    if mount("sysfs", "/sys", "sysfs", flags | MountFlags::NOEXEC, None).is_err() {
        return bind(&Mount::new("/sys", "/sys"));
    }
    for path in KERNEL_PATHS {
        if Path::new(path).exists() {
            bind(&Mount::new(path, path))?;
        }
    }
    Ok(())
}

/// Creates the standard directories, and writes each of `files`, given as a path and its text.
fn populate(files: &[(&str, String)]) -> io::Result<()> {
    for dir in ["/etc", "/root", "/tmp", "/var/log"] {
        fs::create_dir_all(dir)?;
    }
    fs::set_permissions("/tmp", Permissions::from_mode(0o1777))?;
    let _exists = symlink("../run", "/var/run");

    if !Path::new("/etc/machine-id").exists() {
        fs::write("/etc/machine-id", format!("{}\n", uuid::Uuid::new_v4().simple()))?;
    }
    for (path, text) in files {
        kube_shared_base::file::replace(path.as_ref(), 0o644, text.as_bytes())?;
    }
    Ok(())
}

/// Writes `registries.yaml`, unless the node has one, which the user may have edited.
fn configure_registries(spec: &ClusterSpec) -> Result<(), Failure> {
    let data_dir = Path::new(NODE_DATA_DIR);
    if data_dir.join("registries.yaml").exists() {
        return Ok(());
    }

    make_private(data_dir)?;
    registry::add_mirrors(data_dir, &spec.mirrors)?;
    let Some(name) = &spec.registry else { return Ok(()) };
    registry::configure(data_dir, name, supervisor::registry_endpoint(name)?)
}

/// Returns the node's files for name resolution. They are derived from the host's, so this precedes the pivot.
fn etc_files(launch: &NodeLaunch, node: &NamedNode) -> [(&'static str, String); 4] {
    let mut hosts = vec!["127.0.0.1 localhost".to_owned()];
    for peer in launch.cluster.nodes(&node.cluster_dir) {
        hosts.push(format!("{} {}", peer.ip, peer.name));
    }
    if let Some(name) = &launch.local_registry_name {
        hosts.push(format!("{} {name}", GATEWAY.addr()));
    }
    hosts.push(fs::read_to_string("/etc/hosts").unwrap_or_default());

    let searches = match &launch.cluster.spec.dns_search {
        Some(domains) => domains.join(" "),
        None => resolv::read("/etc/resolv.conf".as_ref()).searches.join(" "),
    };
    let search = if searches.is_empty() { searches } else { format!("search {searches}\n") };

    [
        ("/etc/hostname", format!("{}\n", node.name)),
        ("/etc/hosts", hosts.join("\n")),
        ("/etc/nsswitch.conf", "hosts: files dns\n".to_owned()),
        ("/etc/resolv.conf", format!("nameserver {}\n{search}", GATEWAY.addr())),
    ]
}

fn system_mounts() -> Vec<Mount> {
    let certificates = CERTIFICATE_VARIABLES.into_iter().filter_map(std::env::var_os).map(PathBuf::from);
    let paths = SYSTEM_PATHS.iter().map(PathBuf::from).chain(certificates);

    let present =
        paths.filter_map(|node| Some(Mount { host: node.canonicalize().ok()?, node, read_only: true }));
    present.chain([Mount::new("/dev", "/dev")]).collect()
}

/// Returns the mounts with their sources resolved, parents first.
fn user_mounts(node: &NamedNode) -> Result<Vec<Mount>, RootError> {
    let mut mounts = node.spec.mounts.clone();
    for Mount { host, node, .. } in &mut mounts {
        *host =
            host.canonicalize().map_err(|source| RootError::ResolveSource { host: host.clone(), source })?;
        if *node == *mounts::REGISTRY_LOGIN {
            *node = DOCKER_CONFIG.into();
        }
    }

    let trusted: Vec<_> = mounts.iter().flat_map(certificates::trusted).collect();
    mounts.extend(trusted);
    mounts.sort_by(|a, b| a.node.cmp(&b.node));
    Ok(mounts)
}

fn bind(Mount { host, node, read_only }: &Mount) -> io::Result<()> {
    let source = below(HOST, host);
    let is_system_path = SYSTEM_PATHS.iter().any(|path| node.starts_with(path));

    match create_mount_point(&source, node) {
        Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem && is_system_path => {
            make_extensible(node.ancestors().find(|dir| dir.is_dir()).ok_or(error)?)?;
            create_mount_point(&source, node)?;
        }
        created => created?,
    }

    mount_bind_recursive(source, node)?;
    if *read_only { make_read_only(node) } else { Ok(()) }
}

fn create_mount_point(source: &Path, target: &Path) -> io::Result<()> {
    if source.is_dir() {
        fs::create_dir_all(target)?;
    } else if !target.exists() {
        if let Some(dir) = target.parent() {
            fs::create_dir_all(dir)?;
        }
        File::create_new(target)?;
    }
    Ok(())
}

/// Covers a read-only directory of the host with a tmpfs that has the same entries, which stay read-only.
fn make_extensible(dir: &Path) -> io::Result<()> {
    let covered = File::open(dir)?;
    mount("tmpfs", dir, "tmpfs", MountFlags::NOSUID | MountFlags::NODEV, c"mode=755")?;

    for entry in fs::read_dir(proc_fd_path(&covered))? {
        let source = entry?.path();
        let target = dir.join(source.file_name().unwrap_or_default());
        if let Ok(link) = source.read_link() {
            symlink(link, target)?;
        } else {
            create_mount_point(&source, &target)?;
            mount_bind_recursive(source, target)?;
        }
    }
    Ok(())
}

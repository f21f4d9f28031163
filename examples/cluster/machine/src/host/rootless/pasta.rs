//! Runs pasta, which carries the outbound traffic of pods over sockets of the host.
//!
//! pasta runs as a daemon, so that pods stay connected while the machine's process restarts. It exits when the
//! file that names its network namespace is removed.

use std::fs::{self, File};
use std::io;
use std::net::UdpSocket;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::Duration;

use kube_cluster_compose::TaskSupervisor;
use kube_node::internal::network::host::LoopbackFallbacks;
use kube_node_host::daemon::close_inherited_files;
use kube_shared_transport::host_network;
use rustix::mount::{UnmountFlags, mount_bind, unmount};

use super::process::{find_program, runtime_dir};
use super::{Limitation, state_dir};

const INTERFACE: &str = "tap0";
/// The gateway's address. Like the node IP, it is from a block that is not routed, so it shadows no real host.
const GATEWAY: &str = "192.0.0.14";
/// No port is forwarded in either direction, and the gateway does not lead to the host's loopback.
const OPTIONS: &str =
    "--config-net --quiet --ipv4-only --netmask 28 --no-map-gw -t none -u none -T none -U none";
const CHECK_PERIOD: Duration = Duration::from_secs(5);
const MESSAGE: &str = "pods cannot connect to anything outside the cluster";

/// Starts pasta unless it runs, and keeps trying: it may crash, be installed later, or wait for the host's network.
pub(crate) async fn start(data_dir: &Path, supervisor: &TaskSupervisor) -> Result<(), Limitation> {
    let started = ensure_running(data_dir).await;

    let data_dir = data_dir.to_owned();
    supervisor.spawn_until_shutdown("pasta", async move {
        loop {
            tokio::time::sleep(CHECK_PERIOD).await;
            if let Err(Limitation { message, .. }) = ensure_running(&data_dir).await {
                tracing::debug!("{message}");
            }
        }
    });
    started
}

/// Returns the path of pasta, if the host has what it needs.
pub(super) fn find() -> Result<PathBuf, Limitation> {
    let program =
        find_program("pasta").ok_or_else(|| Limitation::new(MESSAGE, "install pasta (package passt)"))?;
    match File::options().read(true).write(true).open("/dev/net/tun") {
        Ok(_) => Ok(program),
        Err(error) => Err(Limitation::new(
            format!("{MESSAGE} (/dev/net/tun: {error})"),
            "load the module tun, and give its device the mode 0666",
        )),
    }
}

async fn ensure_running(data_dir: &Path) -> Result<(), Limitation> {
    // The interface lasts as long as the process that has it open.
    if let Ok(socket) = UdpSocket::bind("0.0.0.0:0")
        && rustix::net::netdevice::name_to_index(&socket, INTERFACE).is_ok()
    {
        return Ok(());
    }

    launch(find()?, netns_file(data_dir)).await.map_err(|error| {
        Limitation::new(
            format!("{MESSAGE} (pasta: {error})"),
            "it needs an IPv4 default route, and is tried again",
        )
    })
}

async fn launch(program: PathBuf, netns: PathBuf) -> io::Result<()> {
    expose_namespace(&netns)?;
    let mut command = Command::new(program);
    command.args(OPTIONS.split(' ')).args(["--ns-ifname", INTERFACE, "--gateway", GATEWAY]);
    command.arg("--address").arg(LoopbackFallbacks::ADDRESS.to_string()).arg("--netns").arg(netns);

    // pasta opens its sockets in the network namespace in which it starts.
    let output = host_network::run(async move {
        tokio::task::spawn_blocking(move || close_inherited_files(&mut command).stdin(Stdio::null()).output())
            .await?
    })
    .await?;
    if output.status.success() {
        return Ok(());
    }

    let errors = String::from_utf8_lossy(&output.stderr);
    match errors.lines().rfind(|line| !line.is_empty() && !line.contains("syslog")) {
        Some(cause) => Err(io::Error::other(cause)),
        None => Err(io::Error::other(output.status.to_string())),
    }
}

/// Mounts this thread's network namespace on a new file. Removing the old file ends a pasta that a killed holder
/// has left behind.
fn expose_namespace(file: &Path) -> io::Result<()> {
    let _not_mounted = unmount(file, UnmountFlags::DETACH);
    let _absent = fs::remove_file(file);

    if let Some(dir) = file.parent() {
        fs::create_dir_all(dir)?;
    }
    File::create(file)?;
    Ok(mount_bind("/proc/thread-self/ns/net", file)?)
}

/// Returns the file that names the network namespace. pasta's AppArmor and SELinux policies allow it only in the
/// user's runtime directory.
pub(super) fn netns_file(data_dir: &Path) -> PathBuf {
    match (runtime_dir(), data_dir.metadata()) {
        (Some(dir), Ok(data)) => dir.join(format!("netns/kube-{}-{}", data.dev(), data.ino())),
        _ => state_dir(data_dir).join("netns"),
    }
}

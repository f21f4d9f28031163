//! The shim's entry point and its setup before the event loop.

use std::fs::{self, File, Permissions};
use std::io::{self, Write};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::os::unix::net::UnixListener;
use std::path::{Path, PathBuf};

use kube_node_host::cgroup::CgroupHierarchies;
use kube_node_host::user_namespace;
use kube_node_seam::sysctl_file;
use rustix::fs::{Mode, OFlags, open};
use rustix::mount::mount_bind;
use rustix::process::{Resource, Rlimit, getpid, set_child_subreaper, setrlimit, setsid};
use rustix::system::sethostname;

use super::container::NodeNamespaces;
use super::fork_server::{self, FORK_SERVER_NAME};
use super::pause;
use super::protocol::ShimConfig;
use super::server::ShimServer;
use super::sys::{Namespaces, unshare};
use super::users::UserNamespace;

/// The `argv[0]` that makes a binary run as a shim.
pub const PROGRAM_NAME: &str = "kube-shim";
/// The line that the shim prints once it is listening on its socket.
pub(super) const READY_LINE: &str = "kube-shim: ready";
/// The prefix of the line that the shim prints, followed by the reason, if its setup fails.
pub(super) const FAILED_PREFIX: &str = "kube-shim: failed: ";
/// The name of the shim's socket in [`ShimConfig::dir`].
pub(super) const SOCKET_NAME: &str = "shim.sock";

/// Never returns if this process was started as a pod shim or as their fork server. Otherwise returns
/// immediately.
///
/// Every binary that uses the embedded runtime must call this first in `main`, before starting any thread or
/// parsing arguments.
pub fn maybe_run() {
    maybe_run_with(|| {});
}

/// Like [`maybe_run`], with a function that makes the global allocator return its free memory to the kernel.
pub fn maybe_run_with(release_memory: fn()) {
    let mut args = std::env::args_os();
    let code = match args.next().as_ref().and_then(|name| name.to_str()) {
        Some(PROGRAM_NAME) => run(args.last().as_ref().map(Path::new), release_memory),
        Some(FORK_SERVER_NAME) => fork_server::run(release_memory).map_or(1, |()| 0),
        _ => return,
    };
    std::process::exit(code);
}

/// Runs a shim, and returns its exit code.
pub(super) fn run(config: Option<&Path>, release_memory: fn()) -> i32 {
    match config.ok_or_else(|| io::Error::other("no configuration file")).and_then(prepare) {
        Ok(mut server) => {
            report_status(READY_LINE);
            server.run(release_memory);
            0
        }
        Err(error) => {
            report_status(&format!("{FAILED_PREFIX}{error}"));
            1
        }
    }
}

/// Reports the startup status on stdout. The kubelet stops reading after this line.
fn report_status(text: &str) {
    // The write fails if the kubelet has exited, which the shim must survive.
    let _ = writeln!(io::stdout(), "\n{text}").and_then(|()| io::stdout().flush());
}

/// Sets up the shim's process, the pod's namespaces and the socket from the configuration file at `path`.
fn prepare(path: &Path) -> io::Result<ShimServer> {
    let config: ShimConfig = serde_json::from_slice(&fs::read(path)?)?;

    // `setsid` fails only if this process already is a session or process group leader, so ignore the error.
    let _ = setsid();
    // The shim works without its name, so a failure to set it is ignored.
    let _ = rustix::thread::set_name(c"kube-shim");
    // Container processes are the shim's grandchildren, and only a subreaper inherits them.
    set_child_subreaper(Some(getpid()))?;

    let hierarchies = CgroupHierarchies::detect()?;
    hierarchies.create(&config.cgroup)?;
    hierarchies.add_process(&config.cgroup, getpid())?;
    // Make the shim one of the last OOM kill candidates. This needs a privilege that not every host grants.
    let _ = fs::write("/proc/self/oom_score_adj", "-998");
    limit_processes_without_cgroup(&hierarchies)?;
    std::env::set_current_dir("/")?;

    // Hooks run in the node's network namespace, so open it before leaving it.
    let node_network =
        if config.netns.is_some() { Some(File::open("/proc/thread-self/ns/net")?) } else { None };
    let users = set_up_namespaces(&config)?;

    let (_dir, socket) = short_socket_path(&config.dir.join(SOCKET_NAME))?;
    // Usually there is no stale socket, and `bind` reports one that could not be removed.
    let _ = fs::remove_file(&socket);
    let listener = UnixListener::bind(&socket)?;
    fs::set_permissions(socket, Permissions::from_mode(0o600))?;
    ShimServer::new(config, listener, hierarchies, users, NodeNamespaces(node_network))
}

/// Leaves a quarter of the PIDs to a rootless node that has no `pids` controller. The limit counts the processes of one
/// user in all pods together.
fn limit_processes_without_cgroup(hierarchies: &CgroupHierarchies) -> io::Result<()> {
    if !user_namespace::is_nested() || hierarchies.enforces("pids") {
        return Ok(());
    }
    let Some(ceiling) = hierarchies.pids_ceiling("/") else { return Ok(()) };
    let limit = ceiling / 4 * 3;
    if limit > 0 {
        setrlimit(Resource::Nproc, Rlimit { current: Some(limit), maximum: Some(limit) })?;
    }
    Ok(())
}

fn set_up_namespaces(config: &ShimConfig) -> io::Result<Option<UserNamespace>> {
    let mut flags = Namespaces::empty();
    flags.set(Namespaces::NEWNET, config.netns.is_some());
    flags.set(Namespaces::NEWIPC, !config.host_ipc);
    flags.set(Namespaces::NEWUTS, config.hostname.is_some());

    // A pod's user namespace must own its other namespaces, so they are created together.
    let users = if let Some(ids) = config.users {
        Some(UserNamespace::create(ids, flags, &config.sysctls)?)
    } else {
        unshare(flags)?;
        for (name, value) in &config.sysctls {
            set_sysctl(name, value)?;
        }
        None
    };

    if let Some(netns) = &config.netns {
        File::create(netns)?;
        mount_bind("/proc/thread-self/ns/net", netns)?;
    }
    if let Some(hostname) = &config.hostname {
        sethostname(hostname.as_bytes())?;
    }
    if config.shared_pid {
        pause::start(&config.dir)?;
    }
    Ok(users)
}

pub(super) fn set_sysctl(name: &str, value: &str) -> io::Result<()> {
    let file = sysctl_file(name).ok_or_else(|| io::ErrorKind::InvalidInput.into());
    file.and_then(|file| fs::write(file, value))
        .map_err(|error| io::Error::other(format!("sysctl {name}: {error}")))
}

/// Returns an alias of `path` that fits in a Unix socket address (107 bytes). It is valid while the returned
/// directory is open.
pub(super) fn short_socket_path(path: &Path) -> io::Result<(File, PathBuf)> {
    let dir = path.parent().ok_or(io::ErrorKind::InvalidInput)?;
    let name = path.file_name().ok_or(io::ErrorKind::InvalidInput)?;
    let dir = File::from(open(dir, OFlags::PATH | OFlags::DIRECTORY | OFlags::CLOEXEC, Mode::empty())?);
    let short = Path::new("/proc/self/fd").join(dir.as_raw_fd().to_string()).join(name);
    Ok((dir, short))
}

//! An isolated network namespace for processes that listen on fixed ports.

use rustix::thread::UnshareFlags;
use tokio::sync::oneshot;
use tokio::task::LocalSet;

use crate::Failure;

const SETUP: [&str; 6] = [
    "link set lo up",
    "link add eth0 type veth peer name eth1",
    "address add 192.0.2.10/24 dev eth0",
    "link set eth1 up",
    "link set eth0 up",
    "route add default via 192.0.2.1",
];

/// Runs `work` on one thread in a new network namespace. Requires root and `ip`.
pub(crate) async fn isolated<T: Send + 'static>(
    work: impl AsyncFnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    if !kube_cluster_programs::host::is_root() {
        return Err("this benchmark needs root".into());
    }
    let (sender, done) = oneshot::channel();
    // Network namespaces are per thread, and everything that this thread spawns inherits its namespace.
    std::thread::spawn(move || sender.send(run_in_new_netns(work)));
    done.await?
}

fn run_in_new_netns<T>(work: impl AsyncFnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
    #[expect(deprecated, reason = "safe: the table of file descriptors is not unshared")]
    rustix::thread::unshare(UnshareFlags::NEWNET)?;
    for arguments in SETUP {
        if !std::process::Command::new("ip").args(arguments.split(' ')).status()?.success() {
            return Err(format!("ip {arguments} failed").into());
        }
    }
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    LocalSet::new().block_on(&runtime, work())
}

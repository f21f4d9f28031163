//! A network namespace without a way out, for programs that listen on fixed ports.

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

/// Does `work` in a new namespace, on one thread. Needs root and the `ip` program.
pub(crate) async fn isolated<T: Send + 'static>(
    work: impl AsyncFnOnce() -> Result<T, Failure> + Send + 'static,
) -> Result<T, Failure> {
    if !examples::machine::is_root() {
        return Err("this benchmark needs root".into());
    }
    let (sender, done) = oneshot::channel();
    // Namespaces belong to threads, and everything this one starts is in its namespace too.
    std::thread::spawn(move || sender.send(inside(work)));
    done.await?
}

fn inside<T>(work: impl AsyncFnOnce() -> Result<T, Failure>) -> Result<T, Failure> {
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

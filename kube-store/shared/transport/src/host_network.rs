//! Access to the host's network from a process that runs in a network namespace of its own.
//!
//! A network namespace belongs to a thread, and a socket stays in the namespace in which it was created. Such a
//! process therefore leaves one thread behind, and creates there the sockets that must reach the outside. In any
//! other process, the functions of this module do their work in place.

use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::OnceLock;

use ipnet::IpNet;
use parking_lot::RwLock;
use tokio::net::TcpStream;
use tokio::runtime::{Builder, Handle};
use tokio::task::JoinSet;

static HOST_THREAD: OnceLock<Handle> = OnceLock::new();
static INNER_NETWORKS: RwLock<Vec<IpNet>> = RwLock::new(Vec::new());

/// Starts the thread that stays in the caller's current network namespace.
///
/// # Errors
/// Fails if the thread cannot be started, or with [`io::ErrorKind::AlreadyExists`] on a second call.
pub fn keep() -> io::Result<()> {
    let runtime = Builder::new_current_thread().enable_io().enable_time().build()?;
    let handle = runtime.handle().clone();
    let thread = std::thread::Builder::new().name("host-network".to_owned());
    thread.spawn(move || runtime.block_on(std::future::pending::<()>()))?;
    HOST_THREAD.set(handle).map_err(|_| io::ErrorKind::AlreadyExists.into())
}

/// Whether this process has left the host's network namespace.
pub fn is_separate() -> bool {
    HOST_THREAD.get().is_some()
}

/// Sets the networks that exist only in the process's own namespace.
pub fn set_inner_networks(networks: Vec<IpNet>) {
    *INNER_NETWORKS.write() = networks;
}

/// Runs `task` in the host's network namespace, as do the blocking tasks that it spawns. Dropping the future
/// cancels it.
pub async fn run<T: Send + 'static>(
    task: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let Some(thread) = HOST_THREAD.get() else { return task.await };

    // Unlike a `JoinHandle`, a `JoinSet` aborts its task when it is dropped.
    let mut tasks = JoinSet::new();
    tasks.spawn_on(task, thread);
    tasks.join_next().await.ok_or(io::ErrorKind::Interrupted)??
}

/// Runs `task` in the network namespace from which `peer` is reached. Loopback is the host's.
pub async fn run_for<T: Send + 'static>(
    peer: IpAddr,
    task: impl Future<Output = io::Result<T>> + Send + 'static,
) -> io::Result<T> {
    let is_inner = INNER_NETWORKS.read().iter().any(|network| network.contains(&peer.to_canonical()));
    if is_inner { task.await } else { run(task).await }
}

/// Resolves a host name with the host's resolver.
pub async fn lookup(host: &str, port: u16) -> io::Result<Vec<SocketAddr>> {
    let target = (host.to_owned(), port);
    run(async move { Ok(tokio::net::lookup_host(target).await?.collect()) }).await
}

/// Connects like [`connect`](crate::connect), from the network namespace from which each address is reached.
pub async fn connect(addresses: Vec<SocketAddr>) -> io::Result<TcpStream> {
    let dial = |address: SocketAddr| run_for(address.ip(), TcpStream::connect(address));
    crate::happy_eyeballs::configure(crate::connect_with(addresses, dial).await?)
}

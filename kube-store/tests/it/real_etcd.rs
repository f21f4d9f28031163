//! Runs Debian's etcd as the reference for comparison tests.

use std::path::{Path, PathBuf};
use std::process::Stdio;
use std::time::Duration;

use kube_store::{EtcdStore, Store};
use test_support::{Deadline, require_programs};
use tokio::process::{Child, Command};

/// A running single-member etcd.
pub(crate) struct RealEtcdProcess {
    /// The client URL.
    pub(crate) endpoint: String,
    /// A client connected to this etcd.
    pub(crate) store: EtcdStore,
    _process: Child,
    _dir: Option<tempfile::TempDir>,
}

/// Returns the base directory for test files: `/dev/shm` if it exists, since these tests do not measure the disk.
pub(crate) fn scratch_root() -> PathBuf {
    let memory = Path::new("/dev/shm");
    if memory.is_dir() { memory.to_owned() } else { std::env::temp_dir() }
}

/// Creates a temporary directory under the base directory for test files.
pub(crate) fn scratch() -> tempfile::TempDir {
    tempfile::tempdir_in(scratch_root()).unwrap()
}

/// Returns two loopback URLs whose ports were free a moment ago.
pub(crate) fn free_urls() -> [String; 2] {
    [0; 2].map(|_| {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        format!("http://{}", listener.local_addr().unwrap())
    })
}

/// Returns the installed etcd version, or `None` if etcd is not installed.
pub(crate) fn version() -> Option<String> {
    if !require_programs(&["etcd"]) {
        return None;
    }
    let output = std::process::Command::new("etcd").arg("--version").output().unwrap();
    let output = String::from_utf8(output.stdout).unwrap();
    Some(output.lines().find_map(|line| line.strip_prefix("etcd Version: ")).expect(&output).to_owned())
}

impl RealEtcdProcess {
    /// Starts an empty etcd, or returns `None` if etcd is not installed.
    pub(crate) async fn start() -> Option<Self> {
        let dir = scratch();
        let mut etcd = Self::start_in(dir.path(), &free_urls()).await?;
        etcd._dir = Some(dir);
        Some(etcd)
    }

    /// Starts etcd on the data in `dir`, which must belong to a member named `default` with the second URL as
    /// its peer URL.
    pub(crate) async fn start_in(dir: &Path, [client, peer]: &[String; 2]) -> Option<Self> {
        if !require_programs(&["etcd"]) {
            return None;
        }
        let process = Command::new("etcd")
            .args(["--data-dir", dir.to_str().unwrap(), "--log-level", "error"])
            .args(["--listen-client-urls", client, "--advertise-client-urls", client])
            .args(["--listen-peer-urls", peer, "--initial-advertise-peer-urls", peer])
            // Use the lowest bcrypt cost, since test passwords need no protection.
            .args(["--bcrypt-cost", "4"])
            .args(["--initial-cluster", &format!("default={peer}")])
            .stderr(Stdio::null())
            .kill_on_drop(true)
            .spawn()
            .unwrap();
        let deadline = Deadline::start();
        let store = loop {
            match EtcdStore::connect(client.clone()).await {
                Ok(store) if store.status().await.is_ok() => break store,
                _ => deadline.sleep(Duration::from_millis(20)).await,
            }
        };
        Some(Self { endpoint: client.clone(), store, _process: process, _dir: None })
    }
}

//! Tests a single-member `kube-store` process through the `etcd-client` crate.

mod auth;
mod keys;
mod leases;
mod maintenance;

use std::process::{Command, Stdio};

use etcd_client::{Client, ConnectOptions, Error, GetResponse};
use test_support::Deadline;

use crate::process::{ChildGuard, free_address};

/// A running single-member `kube-store` process.
struct StoreProcess {
    address: String,
    _process: ChildGuard,
    dir: tempfile::TempDir,
}

impl StoreProcess {
    async fn start() -> Self {
        let server = Self::spawn(tempfile::tempdir().unwrap(), "http", &[]);
        server.wait_ready(None).await;
        server
    }

    /// Spawns `kube-store` with its data in `dir`, serving clients over the URL scheme `scheme`.
    fn spawn(dir: tempfile::TempDir, scheme: &str, extra_args: &[String]) -> Self {
        let address = free_address();
        let peers = free_address();
        let child = Command::new(env!("CARGO_BIN_EXE_kube-store"))
            .args(["--name", "one", "--data-dir", dir.path().join("data").to_str().unwrap()])
            .arg(format!("--listen-client-urls={scheme}://{address}"))
            .arg(format!("--advertise-client-urls={scheme}://{address}"))
            .arg(format!("--listen-peer-urls=http://{peers}"))
            .arg(format!("--initial-advertise-peer-urls=http://{peers}"))
            .arg(format!("--initial-cluster=one=http://{peers}"))
            // The minimum bcrypt cost, since test passwords need no protection.
            .arg("--bcrypt-cost=4")
            .args(extra_args)
            .env("RUST_LOG", "error")
            .stdin(Stdio::null())
            .spawn();
        Self { address, _process: ChildGuard(child.unwrap()), dir }
    }

    /// Waits until the server serves reads, and returns the connected client.
    async fn wait_ready(&self, options: Option<ConnectOptions>) -> Client {
        let deadline = Deadline::start();
        loop {
            let client = Client::connect([&self.address], options.clone()).await;
            if let Ok(mut client) = client
                && client.get("any", None).await.is_ok()
            {
                return client;
            }
            deadline.sleep(std::time::Duration::from_millis(20)).await;
        }
    }

    async fn client(&self) -> Client {
        // As in `etcd-client`'s own tests, requests fail instead of blocking when there is no leader.
        let options = ConnectOptions::new().with_require_leader(true);
        Client::connect([&self.address], Some(options)).await.unwrap()
    }

    async fn connect_as(&self, name: &str, password: &str) -> Result<Client, Error> {
        let options = ConnectOptions::new().with_user(name, password);
        Client::connect([&self.address], Some(options)).await
    }
}

/// Returns the key-value pairs of a range response as `key=value` strings, in order.
fn key_values(response: &GetResponse) -> Vec<String> {
    let pair = |kv: &etcd_client::KeyValue| format!("{}={}", kv.key_str().unwrap(), kv.value_str().unwrap());
    response.kvs().iter().map(pair).collect()
}

/// Returns the gRPC error message of a request that is expected to fail.
fn error_message<T>(result: Result<T, Error>) -> String {
    match result {
        Ok(_) => panic!("it was done"),
        Err(Error::GRpcStatus(status)) => status.message().to_owned(),
        Err(other) => panic!("{other}"),
    }
}

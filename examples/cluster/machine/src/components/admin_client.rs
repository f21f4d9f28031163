//! An API client with the admin certificate in the data directory.

use std::path::Path;

use kube::Client;
use kube::config::Kubeconfig;
use kube_api::pki::Identity;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{client, reach};

use crate::config::MachineConfig;
use crate::state::history::DataDirState;

/// Returns an admin client for this machine's API server.
pub(crate) async fn admin_client(dir: &Path) -> Result<Client, Failure> {
    let mut server = DataDirState::read(dir)?.server;
    if server.is_empty() {
        server = MachineConfig::stored(dir)?.kubeconfigs_server();
    }
    admin_client_at(dir, &server).await
}

/// Returns an admin client for the API server at `server`, without writing any file.
pub(crate) async fn admin_client_at(dir: &Path, server: &str) -> Result<Client, Failure> {
    let identity = Identity { cert_pem: read_pem(dir, "admin.crt")?, key_pem: read_pem(dir, "admin.key")? };
    let ca_pem = read_pem(dir, "ca.crt")?;

    let kubeconfig = kube_api::pki::kubeconfig(server, &ca_pem, &identity, "admin");
    let config = client::config(Kubeconfig::from_yaml(&kubeconfig)?).await?;
    Ok(reach::client(config)?)
}

/// Builds a request for the API server's readiness check.
pub(crate) fn readyz_request() -> http::Result<http::Request<Vec<u8>>> {
    http::Request::get("/readyz").body(Vec::new())
}

fn read_pem(dir: &Path, name: &str) -> Result<String, Failure> {
    let file = dir.join("pki").join(name);
    std::fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()).into())
}

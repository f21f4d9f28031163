//! An API client with the admin certificate in the data directory.

use std::path::Path;

use kube::Client;
use kube_api::pki::Identity;
use kube_cluster_compose::Failure;
use kube_cluster_programs::{client, reach};

use crate::config::MachineConfig;
use crate::state::history::DataDirState;

/// Returns an admin client for this machine's API server.
pub(crate) async fn admin_client(dir: &Path) -> Result<Client, Failure> {
    let server = Some(DataDirState::read(dir)?.server).filter(|server| !server.is_empty());
    let server =
        server.map_or_else(|| MachineConfig::stored(dir).map(|machine| machine.kubeconfigs_server()), Ok)?;
    admin_client_at(dir, &server).await
}

/// Returns an admin client for the API server at `server`, without writing any file.
pub(crate) async fn admin_client_at(dir: &Path, server: &str) -> Result<Client, Failure> {
    let read = |name| {
        let file = dir.join("pki").join(name);
        std::fs::read_to_string(&file).map_err(|error| format!("{}: {error}", file.display()))
    };
    let identity = Identity { cert_pem: read("admin.crt")?, key_pem: read("admin.key")? };
    let kubeconfig = kube_api::pki::kubeconfig(server, &read("ca.crt")?, &identity, "admin");
    Ok(reach::client(client::config(kube::config::Kubeconfig::from_yaml(&kubeconfig)?).await?)?)
}

pub(crate) fn readyz_request() -> http::Result<http::Request<Vec<u8>>> {
    http::Request::get("/readyz").body(Vec::new())
}

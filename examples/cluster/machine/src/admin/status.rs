//! Implements `cluster status`, which reports the health of the machine and the cluster.

mod report;
mod text;

use std::path::Path;

use kube::Client;
use kube_api::pki::Identity;
use kube_cluster_compose::Failure;
use kube_cluster_programs::progress::Progress;
use kube_cluster_programs::{client, reach};

use crate::MachineConfig;
use crate::maintenance::state::DataDirState;
pub(crate) use report::StatusReport;
pub(crate) use text::format_table;

/// The output format of [`status_as`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum StatusFormat {
    /// Tables for people.
    #[default]
    Text,
    /// One JSON object.
    Json,
}

/// Prints the status of the process, the certificates, the last backup, the store and the nodes.
///
/// # Errors
/// Returns an error that lists every fault found, each with its remedy.
pub async fn status(dir: &Path) -> Result<(), Failure> {
    status_as(dir, StatusFormat::Text).await
}

/// Like [`status`], but in the given format.
///
/// # Errors
/// Fails like [`status`], after it has printed the status.
pub async fn status_as(dir: &Path, format: StatusFormat) -> Result<(), Failure> {
    let report = StatusReport::gather(dir).await?;
    Progress::new().say(&match format {
        StatusFormat::Text => text::render(&report),
        StatusFormat::Json => serde_json::to_string_pretty(&report)?,
    });
    if report.healthy { Ok(()) } else { Err(text::errors(&report).into()) }
}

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

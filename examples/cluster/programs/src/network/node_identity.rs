//! Kubelet TLS bootstrapping: obtains and stores a node's client certificate.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::config::{AuthInfo, Kubeconfig, NamedAuthInfo};
use kube::{Client, Config};
use kube_cluster_compose::Failure;
use kube_node::identity::{ClientIdentity, IdentityConfig, NodeCertificate};

use crate::network::client;
use crate::storage::kubeconfig;

/// Loads the node's stored client certificate, or requests one using `bootstrap` or else the node's
/// kubeconfig. If that kubeconfig is missing, it is created and refers to the certificate. `make_client` creates the
/// API clients.
///
/// # Errors
/// Fails if there is no usable kubeconfig or the cluster does not issue a certificate.
pub async fn obtain(
    kubeconfig_path: &Path,
    bootstrap: Option<Kubeconfig>,
    config: &IdentityConfig,
    make_client: impl Fn(Config) -> kube::Result<Client> + Clone + Send + Sync + 'static,
) -> Result<ClientIdentity, Failure> {
    let existing =
        if kubeconfig_path.exists() { Some(client::read_kubeconfig(kubeconfig_path)?) } else { None };
    let Some(initial) = bootstrap.or_else(|| existing.clone()) else {
        let path = kubeconfig_path.display();
        return Err(format!("{path}: no such file, and no bootstrap kubeconfig").into());
    };

    // The bootstrap kubeconfig is preferred only for the request. Later clients use the server in the node's own.
    let server = client::config(existing.clone().unwrap_or_else(|| initial.clone())).await?;
    let connect = client_factory(server, make_client.clone());
    let identity = match ClientIdentity::load(config, connect.clone())? {
        Some(identity) => identity,
        None => {
            let bootstrap_client = make_client(client::config(initial.clone()).await?)?;
            ClientIdentity::request(config, &bootstrap_client, connect).await?
        }
    };
    if existing.is_none() {
        let text = serde_json::to_string_pretty(&with_certificate(initial, &config.client_file()))?;
        kubeconfig::replace(kubeconfig_path, &text)
            .map_err(|error| format!("{}: {error}", kubeconfig_path.display()))?;
    }
    Ok(identity)
}

/// Returns a factory for clients of `server` that authenticate with a given certificate.
fn client_factory(
    server: Config,
    make_client: impl Fn(Config) -> kube::Result<Client> + Clone + Send + Sync + 'static,
) -> impl Fn(&NodeCertificate) -> kube::Result<Client> + Clone + Send + Sync + 'static {
    move |certificate| {
        let mut config = server.clone();
        config.auth_info = AuthInfo {
            client_certificate_data: Some(STANDARD.encode(certificate.cert_pem())),
            client_key_data: Some(STANDARD.encode(certificate.key_pem()).into()),
            ..AuthInfo::default()
        };
        make_client(config)
    }
}

/// Replaces a kubeconfig's users with one whose certificate and key are in `file`.
fn with_certificate(mut kubeconfig: Kubeconfig, file: &Path) -> Kubeconfig {
    let file = Some(file.display().to_string());
    let user = AuthInfo { client_certificate: file.clone(), client_key: file, ..AuthInfo::default() };
    let name = "node".to_owned();
    for context in kubeconfig.contexts.iter_mut().filter_map(|context| context.context.as_mut()) {
        context.user = Some(name.clone());
    }
    kubeconfig.auth_infos = vec![NamedAuthInfo { name, auth_info: Some(user), ..NamedAuthInfo::default() }];
    kubeconfig
}

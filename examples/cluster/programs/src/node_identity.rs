//! Who a node is to the API server: from the kubeconfig that it comes with to the certificate that it keeps.

use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use kube::config::{AuthInfo, Kubeconfig, NamedAuthInfo};
use kube::{Client, Config};
use kube_cluster_compose::Failure;
use kube_node::identity::{ClientIdentity, IdentityConfig, NodeCertificate};

use crate::{client, kubeconfig, reach};

/// The certificate that is kept, or a new one, asked for with `bootstrap` or else with what the node's own kubeconfig shows. That file is made if
/// it is missing, and names the certificate.
///
/// # Errors
/// If there is no usable kubeconfig; if the cluster gives no certificate.
pub async fn obtain(
    own: &Path,
    bootstrap: Option<Kubeconfig>,
    config: &IdentityConfig,
) -> Result<ClientIdentity, Failure> {
    obtain_with(own, bootstrap, config, reach::client).await
}

/// The same with clients that `reach` makes.
#[doc(hidden)]
pub async fn obtain_with(
    own: &Path,
    bootstrap: Option<Kubeconfig>,
    config: &IdentityConfig,
    reach: impl Fn(Config) -> kube::Result<Client> + Clone + Send + Sync + 'static,
) -> Result<ClientIdentity, Failure> {
    let known = if own.exists() { Some(client::read_kubeconfig(own)?) } else { None };
    let newcomer = bootstrap.or_else(|| known.clone());
    let newcomer =
        newcomer.ok_or_else(|| format!("{}: no such file, and no bootstrap kubeconfig", own.display()))?;
    let server = client::config(known.clone().unwrap_or_else(|| newcomer.clone())).await?;
    let connect = showing(server, reach.clone());
    let identity = match ClientIdentity::kept(config, connect.clone())? {
        Some(identity) => identity,
        None => {
            let asking = reach(client::config(newcomer.clone()).await?)?;
            ClientIdentity::request(config, &asking, connect).await?
        }
    };
    if known.is_none() {
        let text = serde_json::to_string_pretty(&with_certificate(newcomer, &config.client_file()))?;
        kubeconfig::replace(own, &text).map_err(|error| format!("{}: {error}", own.display()))?;
    }
    Ok(identity)
}

/// Makes clients of a server, each with a certificate.
fn showing(
    server: Config,
    reach: impl Fn(Config) -> kube::Result<Client> + Clone + Send + Sync + 'static,
) -> impl Fn(&NodeCertificate) -> kube::Result<Client> + Clone + Send + Sync + 'static {
    move |certificate| {
        let mut config = server.clone();
        config.auth_info = AuthInfo {
            client_certificate_data: Some(STANDARD.encode(certificate.cert_pem())),
            client_key_data: Some(STANDARD.encode(certificate.key_pem()).into()),
            ..AuthInfo::default()
        };
        reach(config)
    }
}

/// The same clusters for a user with the certificate and key in a file.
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

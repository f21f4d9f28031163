//! Token discovery and TLS bootstrapping: obtains a node's identity from a server address, a bootstrap token
//! and a CA hash.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use http::{Request, StatusCode, Uri};
use http_body_util::{BodyExt, Limited};
use k8s_openapi::api::core::v1::Node;
use kube::api::DynamicObject;
use kube::client::Body;
use kube::config::Kubeconfig;
use kube::{Client, Config};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::failure::{ErrorKind, ResultExt};
use kube_cluster_programs::{client, json_file, kubeconfig, node_identity, reach};
use kube_node::identity::{ClientIdentity, IdentityConfig};
use kube_node::internal::{BootstrapToken, ClusterInfo, DiscoveryError, KeyHash};
use serde_json::{Value, json};

use super::failover::ApiServerFailover;
use super::node_client::{anonymous_config, build_kubeconfig};
use crate::components::identity::cluster::ClusterIdentity;
use crate::config::JoinRequest;
use crate::resolve::stored;
use crate::state::joined::JoinRecord;
use crate::state::settings::PublishedSettings;

/// The advice in errors that a new join command may resolve.
pub(crate) const ADVICE: &str =
    "run `cluster token create --print-join-command` on a control plane node to get the command";
const FIREWALL_HINT: &str = "Is the cluster running there, and is its port open in the firewall?";
const CLUSTER_INFO_PATH: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
const DEFAULT_PORT: u16 = 6443;
/// The size limit for the `cluster-info` response, which comes from a server that is not verified yet.
const MAX_INFO_BYTES: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The server address, bootstrap token and CA hash of a join command.
pub(crate) struct DiscoveryParams<'a> {
    pub(super) address: &'a str,
    pub(super) token: &'a BootstrapToken,
    pub(super) ca_hash: KeyHash,
}

/// A cluster that has been verified with the bootstrap token and the CA hash.
pub(crate) struct DiscoveredCluster {
    pub(crate) info: ClusterInfo,
    pub(crate) settings: PublishedSettings,
    /// The existing Node with the joining machine's name, if any.
    pub(crate) node: Option<DynamicObject>,
    /// `None` if its control plane runs a release that does not show it to a token.
    pub(crate) identity: Option<ClusterIdentity>,
}

impl JoinRequest {
    /// Returns the parameters for token discovery, if the request has all of them.
    pub(crate) fn discovery_params(&self) -> Option<DiscoveryParams<'_>> {
        Some(DiscoveryParams {
            address: self.address.as_deref()?,
            token: self.token.as_ref()?,
            ca_hash: self.ca_hash?,
        })
    }
}

/// Performs token discovery, without changing anything.
pub(crate) async fn discover(params: &DiscoveryParams<'_>, node: &str) -> Result<DiscoveredCluster, Failure> {
    let server = url(params.address)?;

    // The server is not verified yet, so send no credentials and validate the response.
    let mut anonymous = Config::new(server.parse()?);
    anonymous.accept_invalid_certs = true;
    anonymous.root_cert = Some(Vec::new());

    let published = fetch_cluster_info(&server, anonymous).await?;
    let info = ClusterInfo::verified(&published, params.token, &params.ca_hash)
        .map_err(|reason| verification_error(&server, &reason))?;

    // The token goes only to the server that `cluster-info` names, verified against its CA.
    let verified_server = info.server.clone();
    let client = bootstrap_client(&verified_server, &info.ca_pem, params.token).await?;
    read_cluster(&client, info, node).await.map_err(|error| discovery_error(&verified_server, &error))
}

async fn read_cluster(client: &Client, info: ClusterInfo, node: &str) -> Result<DiscoveredCluster, Failure> {
    let settings = PublishedSettings::fetch(client).await?;
    let node = objects::all::<Node>(client).get_opt(node).await?;
    let identity = ClusterIdentity::read(client).await?;
    Ok(DiscoveredCluster { info, settings, node, identity })
}

/// Fetches `cluster-info` from a server, verifying its certificate against the CA `ca`.
pub(crate) async fn fetch_cluster_info_with_ca(server: &str, ca: &str) -> Result<ClusterInfo, Failure> {
    let config = anonymous_config(server, ca).await?;
    let published = fetch_cluster_info(server, config).await?;
    Ok(ClusterInfo::read(&published)?)
}

/// Requests a client certificate with the bootstrap token. Existing certificates are kept until the new one
/// is issued.
pub(crate) async fn request_certificate(
    joined: &JoinRecord,
    dir: &Path,
    token: &BootstrapToken,
) -> Result<(), Failure> {
    let credentials = client::config(bootstrap_kubeconfig(&joined.server, &joined.ca, token)?).await?;
    let servers = joined.any_servers().await?;
    servers.check_and_fail_over(&[]).await;
    let client = servers.client(credentials);

    // Only the certificate's file is needed, so the new identity's client is a placeholder.
    let config = config(joined, dir);
    let placeholder = client.clone();
    ClientIdentity::request(&config, &client, move |_| Ok(placeholder.clone()))
        .await
        .map_err(|error| certificate_request_error(joined, &error.into()))?;

    json_file::remove(&config.dir.join("kubelet-server-current.pem"))
}

/// Fetches the cluster's current settings, or returns the saved ones if the API server does not respond.
pub(crate) async fn settings(joined: &JoinRecord, node: &Client) -> PublishedSettings {
    if let Ok(Ok(settings)) = tokio::time::timeout(TIMEOUT, PublishedSettings::fetch(node)).await {
        return settings;
    }

    tracing::debug!("failed to fetch the cluster's settings, using the saved ones");
    joined.settings.clone()
}

/// Loads the node's client certificate, or requests one with the bootstrap token.
pub(crate) async fn identity(
    joined: &JoinRecord,
    dir: &Path,
    request: &JoinRequest,
    servers: &ApiServerFailover,
) -> Result<ClientIdentity, Failure> {
    let config = config(joined, dir);
    let kubeconfig_path = dir.join("kubelet.kubeconfig");
    let kubeconfig = serde_json::to_string_pretty(&joined.node_kubeconfig(dir)?)?;
    kubeconfig::replace(&kubeconfig_path, &kubeconfig)
        .map_err(|error| format!("{}: {error}", kubeconfig_path.display()))?;

    let bootstrap = match &request.token {
        Some(token) => Some(bootstrap_kubeconfig(&joined.server, &joined.ca, token)?),
        None => None,
    };

    let servers = servers.clone();
    node_identity::obtain(&kubeconfig_path, bootstrap, &config, move |config| Ok(servers.client(config)))
        .await
        .map_err(|error| certificate_request_error(joined, &error))
}

/// Returns the subject names and the directory of the node's certificates.
pub(crate) fn config(joined: &JoinRecord, dir: &Path) -> IdentityConfig {
    let mut config = IdentityConfig::new(&joined.node_name, dir.join("kubelet/pki"));
    config.seed = seed_from_name(&joined.node_name);

    // A tunnel needs only the name. A private IP that an older node has too would need manual approval.
    if joined.node().tunnel != Some(true) {
        config.ips = stored::joined_node(joined, dir).ips();
    }
    config
}

/// Derives the seed for the jitter of certificate rotation, so that the nodes do not all rotate at once.
fn seed_from_name(name: &str) -> u64 {
    const MULTIPLIER: u64 = 31;
    // Keeps the multiplication from overflowing.
    const MODULUS: u64 = 1 << 40;

    name.bytes().fold(0, |seed, byte| seed * MULTIPLIER % MODULUS + u64::from(byte))
}

/// Normalizes a user-supplied address to an `https://HOST:PORT` URL. The port defaults to 6443.
pub(crate) fn url(address: &str) -> Result<String, Failure> {
    let authority = address.trim_start_matches("https://").trim_end_matches('/');
    let uri = match format!("https://{authority}").parse::<Uri>() {
        Ok(uri) if is_server_address(&uri) => uri,
        _ => {
            let message = format!("{address:?} is not a valid address, such as 192.0.2.1:6443");
            return Err(ErrorKind::InvalidConfig.because(message));
        }
    };

    let host = uri.host().unwrap_or_default();
    let port = uri.port_u16().unwrap_or(DEFAULT_PORT);
    Ok(format!("https://{host}:{port}"))
}

/// Returns whether a URI has a host, no path, and either a valid port or none.
fn is_server_address(uri: &Uri) -> bool {
    let has_host = uri.host().is_some_and(|host| !host.is_empty());
    // `Uri` treats an invalid port as absent, so only the authority shows that there is one.
    let is_host_only = uri.authority().map(|authority| authority.as_str()) == uri.host();

    has_host && uri.path() == "/" && (uri.port_u16().is_some() || is_host_only)
}

/// Returns a client that authenticates with the bootstrap token.
pub(crate) async fn bootstrap_client(
    server: &str,
    ca: &str,
    token: &BootstrapToken,
) -> Result<Client, Failure> {
    let config = client::config(bootstrap_kubeconfig(server, ca, token)?).await?;
    Ok(reach::client(config)?)
}

fn bootstrap_kubeconfig(server: &str, ca: &str, token: &BootstrapToken) -> Result<Kubeconfig, Failure> {
    let token = format!("{}.{}", token.id(), token.secret());
    build_kubeconfig(server, ca, &json!({"token": token}))
}

/// Reads the `cluster-info` ConfigMap anonymously, with a timeout.
async fn fetch_cluster_info(server: &str, config: Config) -> Result<BTreeMap<String, String>, Failure> {
    let Ok(response) = tokio::time::timeout(TIMEOUT, get_cluster_info(server, config)).await else {
        let message = format!("no answer from {server} within {} s. {FIREWALL_HINT}", TIMEOUT.as_secs());
        return Err(ErrorKind::Unreachable.because(message));
    };
    response
}

async fn get_cluster_info(server: &str, config: Config) -> Result<BTreeMap<String, String>, Failure> {
    let client = reach::client(config)?;
    let request = Request::get(CLUSTER_INFO_PATH).body(Body::empty())?;
    let response = client
        .send(request)
        .await
        .map_err(|error| format!("{}. {FIREWALL_HINT}", reach::explained(&error)))
        .with_kind(ErrorKind::Unreachable)?;

    let status = response.status();
    if status != StatusCode::OK {
        let message = format!("{server} does not publish the cluster-info ConfigMap ({status})");
        return Err(ErrorKind::Unreachable.because(message));
    }

    let body = Limited::new(response.into_body(), MAX_INFO_BYTES).collect().await?.to_bytes();
    let map: Value = serde_json::from_slice(&body).map_err(|_| format!("{server} is not an API server"))?;
    // The caller reports the keys that are missing.
    Ok(serde_json::from_value(map["data"].clone()).unwrap_or_default())
}

fn verification_error(server: &str, reason: &DiscoveryError) -> Failure {
    let advice = match reason {
        DiscoveryError::WrongAuthority { .. } => {
            "Either the CA hash belongs to another cluster, or the connection is being intercepted"
        }
        _ => ADVICE,
    };
    let kind = match reason {
        // A cluster that is still starting has not published everything yet.
        DiscoveryError::Incomplete(_) => ErrorKind::Unreachable,
        _ => ErrorKind::CredentialsRejected,
    };
    kind.because(format!("{server}: {reason}. {advice}"))
}

fn discovery_error(server: &str, error: &Failure) -> Failure {
    let reason = reach::explained(&**error);
    ErrorKind::of(&**error).because(format!("token discovery at {server} failed: {reason}. {ADVICE}"))
}

fn certificate_request_error(joined: &JoinRecord, error: &Failure) -> Failure {
    let node = &joined.node_name;
    let server = &joined.server;
    let reason = reach::explained(&**error);
    ErrorKind::of(&**error)
        .because(format!("node {node} failed to get a client certificate from {server}: {reason}. {ADVICE}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_address_is_normalized_to_https_url() {
        for (typed, expected) in [
            ("192.0.2.1", "https://192.0.2.1:6443"),
            ("192.0.2.1:7443", "https://192.0.2.1:7443"),
            ("https://first.example:443/", "https://first.example:443"),
            ("[2001:db8::1]:6443", "https://[2001:db8::1]:6443"),
        ] {
            assert_eq!(url(typed).unwrap(), expected);
        }
        for wrong in ["", ":6443", "a b", "192.0.2.1/api", "a:99999"] {
            assert!(url(wrong).is_err(), "{wrong}");
        }
    }
}

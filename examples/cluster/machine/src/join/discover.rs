//! From an address, a token and a hash to a node's identity.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use http::{Request, StatusCode};
use http_body_util::{BodyExt, Limited};
use k8s_openapi::api::core::v1::Node;
use kube::api::DynamicObject;
use kube::client::Body;
use kube::{Client, Config};
use kube_cluster_compose::{Failure, objects};
use kube_cluster_programs::{client, json_file, kubeconfig, node_identity, reach};
use kube_node::identity::{
    BootstrapToken, ClientIdentity, ClusterInfo, DiscoveryError, IdentityConfig, KeyHash,
};
use serde_json::{Value, json};

use super::JoinRequest;
use super::failover::Servers;
use super::joined::Joined;
use crate::settings::PublishedSettings;
use crate::{MachineConfig, ranges};

pub(crate) const ADVICE: &str =
    "run `cluster token create --print-join-command` on a control plane node to get the command";
const FIREWALL: &str = "Is the cluster running there, and is its port open in the firewall?";
const INFO: &str = "/api/v1/namespaces/kube-public/configmaps/cluster-info";
/// The server is not verified when it answers.
const MAX_INFO_BYTES: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

/// The three values of a printed join command.
pub(crate) struct Invitation<'a> {
    pub(super) address: &'a str,
    pub(super) token: &'a BootstrapToken,
    pub(super) ca_hash: KeyHash,
}

/// A cluster that the token and the CA hash have verified.
pub(crate) struct Discovered {
    pub(crate) info: ClusterInfo,
    pub(crate) settings: PublishedSettings,
    /// The Node with the joining machine's name, if there is one.
    pub(crate) node: Option<DynamicObject>,
}

/// Token discovery. It changes nothing.
pub(crate) async fn discover(invitation: &Invitation<'_>, node: &str) -> Result<Discovered, Failure> {
    let (server, Invitation { token, ca_hash, .. }) = (url(invitation.address)?, invitation);
    // The server is not verified yet: it gets no credentials, and its answer is checked.
    let mut anonymous = Config::new(server.parse()?);
    (anonymous.accept_invalid_certs, anonymous.root_cert) = (true, Some(Vec::new()));
    let published = ask(&server, anonymous).await?;
    let info = ClusterInfo::verified(&published, token, ca_hash).map_err(|why| distrust(&server, &why))?;
    let client = bootstrap_client(&info.server, &info.ca_pem, token).await?;
    let read = async {
        Ok::<_, Failure>((
            PublishedSettings::fetch(&client).await?,
            objects::all::<Node>(&client).get_opt(node).await?,
        ))
    };
    let (settings, node) = read.await.map_err(|error| discovery_failed(&info.server, &error))?;
    Ok(Discovered { info, settings, node })
}

/// Refuses a cluster whose ranges overlap this machine's networks.
pub(crate) fn check_ranges(joined: &Joined, machine: &MachineConfig) -> Result<(), Failure> {
    let own = joined.apply(machine.clone());
    let server =
        joined.server.strip_prefix("https://").and_then(|server| server.parse::<std::net::SocketAddr>().ok());
    ranges::refuse_overlap(ranges::of(&own), &ranges::networks(&own)?, server.map(|server| server.ip()))?;
    ranges::refuse_second_overlap(&own)
}

/// The cluster-info of a server that has a certificate of this CA.
pub(crate) async fn with_known_ca(server: &str, ca: &str) -> Result<ClusterInfo, Failure> {
    let config = client::config(Joined::kubeconfig((server, ca), &json!({}))?).await?;
    Ok(ClusterInfo::read(&ask(server, config).await?)?)
}

/// Gets a client certificate for the token. Earlier certificates stay until it is issued.
pub(crate) async fn request_certificate(
    joined: &Joined,
    dir: &Path,
    token: &BootstrapToken,
) -> Result<(), Failure> {
    let credentials = client::config(bootstrap(&joined.server, &joined.ca, token)?).await?;
    let (client, config) = (joined.servers().await?.client(credentials), config(joined, dir));
    let unused = client.clone();
    let requested = ClientIdentity::request(&config, &client, move |_| Ok(unused.clone())).await;
    requested.map_err(|error| no_certificate(joined, &error.into()))?;
    json_file::remove(&config.dir.join("kubelet-server-current.pem"))
}

fn no_certificate(joined: &Joined, error: &Failure) -> Failure {
    let (node, server, why) = (&joined.node_name, &joined.server, reach::explained(&**error));
    format!("node {node} failed to get a client certificate from {server}: {why}. {ADVICE}").into()
}

/// The cluster's current settings, or the saved ones if it does not answer.
pub(super) async fn settings(joined: &Joined, node: &Client) -> PublishedSettings {
    let said = tokio::time::timeout(TIMEOUT, PublishedSettings::fetch(node)).await;
    said.ok().and_then(Result::ok).unwrap_or_else(|| joined.settings.clone())
}

/// The node's certificate: the one that it has, or one for its token.
pub(super) async fn identity(
    joined: &Joined,
    machine: &MachineConfig,
    request: &JoinRequest,
    servers: &Servers,
) -> Result<ClientIdentity, Failure> {
    let (config, own) = (config(joined, &machine.data_dir), machine.data_dir.join("kubelet.kubeconfig"));
    let kubeconfig = serde_json::to_string_pretty(&joined.node_kubeconfig(&machine.data_dir)?)?;
    kubeconfig::replace(&own, &kubeconfig).map_err(|error| format!("{}: {error}", own.display()))?;
    let bootstrap = match &request.token {
        Some(token) => Some(bootstrap(&joined.server, &joined.ca, token)?),
        None => None,
    };
    let servers = servers.clone();
    let connect = move |config| Ok(servers.client(config));
    node_identity::obtain_with(&own, bootstrap, &config, connect)
        .await
        .map_err(|error| no_certificate(joined, &error))
}

/// The names and the directory of the node's certificates.
pub(crate) fn config(joined: &Joined, dir: &Path) -> IdentityConfig {
    let mut config = IdentityConfig::new(&joined.node_name, dir.join("kubelet/pki"));
    config.ips = joined.apply(MachineConfig::new(dir)).node_ips();
    config.seed = joined.node_name.bytes().fold(0, |seed, byte| seed * 31 % (1 << 40) + u64::from(byte));
    config
}

/// The API server at an address as people write it.
pub(crate) fn url(address: &str) -> Result<String, Failure> {
    let host = address.trim_start_matches("https://").trim_end_matches('/');
    let uri = format!("https://{host}").parse::<http::Uri>().ok().filter(|uri| uri.path() == "/");
    let uri = uri.filter(|uri| uri.host().is_some_and(|host| !host.is_empty()));
    // A port that is none is not read as one.
    let is_whole =
        |uri: &http::Uri| uri.port_u16().is_some() || uri.authority().map(|all| all.as_str()) == uri.host();
    let uri = uri.filter(is_whole);
    let uri = uri.ok_or_else(|| format!("{address:?} is not a valid address, such as 192.0.2.1:6443"))?;
    let port = uri.port_u16().unwrap_or(6443);
    Ok(format!("https://{}:{port}", uri.host().unwrap_or_default()))
}

/// The API server takes no node of another name, which is better said before there is a certificate for it.
pub(crate) fn check_name(name: &str) -> Result<(), Failure> {
    let is_end = |byte: Option<&u8>| byte.is_some_and(|b| b.is_ascii_lowercase() || b.is_ascii_digit());
    let is_part = |part: &str| {
        let bytes = part.as_bytes();
        is_end(bytes.first()) && is_end(bytes.last()) && bytes.iter().all(|b| *b == b'-' || is_end(Some(b)))
    };
    if name.len() <= 253 && name.split('.').all(is_part) {
        return Ok(());
    }
    Err(format!("{name:?} is not a valid node name (lowercase letters, digits, - and dots): set --node-name")
        .into())
}

/// Reads the cluster-info ConfigMap, which needs no credentials.
async fn ask(server: &str, config: Config) -> Result<BTreeMap<String, String>, Failure> {
    let answer = tokio::time::timeout(TIMEOUT, published(server, config)).await;
    answer.map_err(|_| format!("no answer from {server} within {} s. {FIREWALL}", TIMEOUT.as_secs()))?
}

async fn published(server: &str, config: Config) -> Result<BTreeMap<String, String>, Failure> {
    let asked = reach::client(config)?.send(Request::get(INFO).body(Body::empty())?).await;
    let answer = asked.map_err(|error| format!("{}. {FIREWALL}", reach::explained(&error)))?;
    if answer.status() != StatusCode::OK {
        return Err(
            format!("{server} does not publish the cluster-info ConfigMap ({})", answer.status()).into()
        );
    }
    let body = Limited::new(answer.into_body(), MAX_INFO_BYTES).collect().await?.to_bytes();
    let map: Value = serde_json::from_slice(&body).map_err(|_| format!("{server} is not an API server"))?;
    Ok(serde_json::from_value(map["data"].clone()).unwrap_or_default())
}

fn distrust(server: &str, why: &DiscoveryError) -> Failure {
    let advice = match why {
        DiscoveryError::WrongAuthority { .. } => {
            "Either the CA hash belongs to another cluster, or the connection is being intercepted"
        }
        _ => ADVICE,
    };
    format!("{server}: {why}. {advice}").into()
}

fn bootstrap(server: &str, ca: &str, token: &BootstrapToken) -> Result<kube::config::Kubeconfig, Failure> {
    let token = format!("{}.{}", token.id(), token.secret());
    Joined::kubeconfig((server, ca), &json!({"token": token}))
}

pub(crate) async fn bootstrap_client(
    server: &str,
    ca: &str,
    token: &BootstrapToken,
) -> Result<Client, Failure> {
    Ok(reach::client(client::config(bootstrap(server, ca, token)?).await?)?)
}

fn discovery_failed(server: &str, error: &Failure) -> Failure {
    format!("token discovery at {server} failed: {}. {ADVICE}", reach::explained(&**error)).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_those_that_nodes_may_have() {
        for good in ["two", "2", "two.example.org", "ip-192-0-2-1"] {
            check_name(good).unwrap();
        }
        for wrong in ["", "Two", "my_node", "-two", "two-", "a..b", &"a".repeat(254)] {
            assert!(check_name(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn addresses_are_read_as_people_write_them() {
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

//! Points the nodes of a named cluster to a registry on the host, and to mirrors.

use std::collections::BTreeMap;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::path::Path;

use http::uri::Authority;
use k8s_openapi::api::core::v1::ConfigMap;
use kube::Client;
use kube::api::ObjectMeta;
use kube_cluster_compose::{Failure, objects};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

/// A node's `registries.yaml`.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct RegistriesFile {
    mirrors: BTreeMap<String, Value>,
    configs: BTreeMap<String, Value>,
}

/// Validates `HOST:PORT`, and returns the port.
pub(super) fn port(registry: &str) -> Result<u16, Failure> {
    let authority = registry.parse::<Authority>().ok();
    let authority = authority.filter(|authority| !authority.host().is_empty() && !registry.contains('@'));
    let port = authority.and_then(|authority| authority.port_u16()).filter(|port| *port != 0);

    port.ok_or_else(|| format!("the registry {registry:?} is not HOST:PORT, such as localhost:5001").into())
}

/// Returns the DNS name of a registry, such as `registry.localhost`, unless it leads to another host.
pub(super) async fn local_name(registry: Option<&str>) -> Option<String> {
    let registry = registry?;
    if loopback_address(registry).is_some() || registry.parse::<SocketAddr>().is_ok() {
        return None;
    }

    // A name that does not resolve counts as local.
    if let Ok(mut addresses) = tokio::net::lookup_host(registry).await
        && addresses.any(|address| !address.ip().is_loopback())
    {
        return None;
    }

    let (name, _port) = registry.rsplit_once(':')?;
    Some(name.to_owned())
}

/// Returns the address of a registry on the host's loopback, at which each node has to offer it too.
pub(super) fn loopback_address(registry: &str) -> Option<SocketAddr> {
    let address = registry.replacen("localhost:", "127.0.0.1:", 1).parse::<SocketAddr>().ok();
    address.filter(|address| address.ip().is_loopback())
}

/// Makes a node pull over plain HTTP from `registry`, and from its `endpoint` for pods. Neither is a mirror of the
/// other, since a mirror gets no Secret.
pub(super) fn configure(data_dir: &Path, registry: &str, endpoint: SocketAddr) -> Result<(), Failure> {
    let mirrors = BTreeMap::from([
        (registry.to_owned(), vec![format!("http://{registry}")]),
        (endpoint.to_string(), vec![format!("http://{endpoint}")]),
    ]);
    add_mirrors(data_dir, &mirrors)
}

/// Sets the endpoints of these registries on a node.
pub(super) fn add_mirrors(data_dir: &Path, mirrors: &BTreeMap<String, Vec<String>>) -> Result<(), Failure> {
    if mirrors.is_empty() {
        return Ok(());
    }

    let path = data_dir.join("registries.yaml");
    let mut file: RegistriesFile = match kube_shared_base::text::read(&path) {
        Ok(text) => kube_api_values::yaml::from_str(&text)?,
        Err(error) if error.kind() == ErrorKind::NotFound => RegistriesFile::default(),
        Err(error) => return Err(format!("{}: {error}", path.display()).into()),
    };

    for (registry, endpoints) in mirrors {
        file.mirrors.insert(registry.clone(), json!({"endpoint": endpoints}));
    }
    Ok(kube_shared_base::file::replace(&path, 0o600, serde_saphyr::to_string(&file)?.as_bytes())?)
}

/// Tells tools such as Tilt where to push images (KEP-1755).
pub(super) async fn announce(client: &Client, registry: &str, endpoint: SocketAddr) -> Result<(), Failure> {
    let hosting = format!("host: \"{registry}\"\nhostFromClusterNetwork: \"{endpoint}\"\n");
    let config_map = ConfigMap {
        metadata: ObjectMeta { name: Some("local-registry-hosting".to_owned()), ..ObjectMeta::default() },
        data: Some(BTreeMap::from([("localRegistryHosting.v1".to_owned(), hosting)])),
        ..ConfigMap::default()
    };

    let config_map = serde_json::to_value(config_map)?;
    objects::put(&objects::namespaced::<ConfigMap>(client, "kube-public"), config_map).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn registry_is_host_and_port() {
        for valid in ["localhost:5001", "127.0.0.1:5001", "[::1]:5001"] {
            assert_eq!(port(valid).unwrap(), 5001);
        }
        for invalid in ["", "5001", ":5001", "a:0", "a:70000", "http://a:5001", "a:5001/b", "me@a:5001"] {
            assert!(port(invalid).is_err(), "{invalid}");
        }
    }
}

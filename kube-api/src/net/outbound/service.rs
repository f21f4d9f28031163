//! Resolves a Service to the address to dial: its cluster IP, its external name or a ready endpoint.

use kube_api_kinds::lookup::Lookup;
use kube_api_schema::object::{list, text};
use serde_json::Value;

use super::error::ServiceError;
use super::target::cluster_address;

/// Resolves a Service port to a host and port.
pub(crate) async fn resolve_service(
    lookup: &dyn Lookup,
    namespace: &str,
    name: &str,
    port: u16,
) -> Result<(String, u16), ServiceError> {
    let Some(service) = lookup.get("", "services", namespace, name).await? else {
        return Err(ServiceError::NotFound { name: name.to_owned() });
    };
    if !lookup.dials_endpoints() || text(&service, "/spec/type") == "ExternalName" {
        return cluster_address(&service, name, port);
    }

    // EndpointSlices identify a port by its name, since their numbers are those of the pods.
    let Some(service_port) = list(&service, "/spec/ports").iter().find(|entry| entry["port"] == port) else {
        return Err(ServiceError::NoPort { name: name.to_owned(), port });
    };
    let port_name = text(service_port, "/name");

    let slices = lookup.list("discovery.k8s.io", "endpointslices", namespace).await?;
    let endpoints = slices
        .iter()
        .filter(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] == name)
        .flat_map(|slice| ready_endpoints(slice, port_name));

    // The suffixes are random, so this picks a random endpoint.
    let picked = endpoints.min_by_key(|_| lookup.suffix());
    picked.ok_or_else(|| ServiceError::NoEndpoints { name: name.to_owned() })
}

/// Returns the address and port of each endpoint in a slice that is not marked as unready.
fn ready_endpoints(slice: &Value, port_name: &str) -> Vec<(String, u16)> {
    let Some(port) = port_number(slice, port_name) else { return Vec::new() };
    list(slice, "/endpoints")
        .iter()
        .filter(|endpoint| endpoint["conditions"]["ready"] != false)
        .filter_map(|endpoint| endpoint["addresses"][0].as_str())
        .map(|address| (address.to_owned(), port))
        .collect()
}

fn port_number(slice: &Value, port_name: &str) -> Option<u16> {
    let port = list(slice, "/ports").iter().find(|port| text(port, "/name") == port_name)?;
    u16::try_from(port["port"].as_u64()?).ok()
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use kube_store::{MemoryStore, StoreExt};
    use serde_json::json;

    use crate::Config;
    use kube_api_storage::store_lookup::StoreLookup;

    #[tokio::test]
    async fn dial_endpoints_resolves_service_to_ready_endpoint() {
        let store = Arc::new(MemoryStore::new());
        let service = json!({"spec": {"clusterIP": "10.96.0.9", "ports": [{"name": "tls", "port": 443}]}});
        let slice = json!({
            "metadata": {"labels": {"kubernetes.io/service-name": "s"}}, "ports": [{"port": 1}, {"name": "tls", "port": 8443}],
            "endpoints": [{"addresses": ["10.0.0.1"], "conditions": {"ready": false}}, {"addresses": ["10.0.0.2"]}],
        });
        store.put("/registry/core/services/n/s", service.to_string()).await.unwrap();
        store.put("/registry/discovery.k8s.io/endpointslices/n/s-1", slice.to_string()).await.unwrap();
        for (dial_endpoints, host, port) in [(false, "10.96.0.9", 443), (true, "10.0.0.2", 8443)] {
            let lookup = StoreLookup::new(store.clone(), &Config { dial_endpoints, ..Config::default() });
            assert_eq!(
                super::resolve_service(&lookup, "n", "s", 443).await.unwrap(),
                (host.to_owned(), port)
            );
        }
    }
}

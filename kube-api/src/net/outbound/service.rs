//! Resolves a Service to the address to dial: its cluster IP, its external name or a ready endpoint.

use kube_api_kinds::lookup::Lookup;
use kube_api_schema::object::{list, text};
use serde_json::Value;

/// Resolves a Service port to a host and port. Errors use upstream's messages.
pub(crate) async fn resolve_service(
    lookup: &dyn Lookup,
    namespace: &str,
    name: &str,
    port: u16,
) -> Result<(String, u16), String> {
    let service = lookup.get("", "services", namespace, name).await.map_err(|error| error.to_string())?;
    let service = service.ok_or_else(|| format!("service {name:?} not found"))?;
    let service_port = list(&service, "/spec/ports").iter().find(|service_port| service_port["port"] == port);
    let Some(service_port) =
        service_port.filter(|_| lookup.dials_endpoints() && text(&service, "/spec/type") != "ExternalName")
    else {
        return super::target::cluster_address(&service, name, port);
    };
    let slices = lookup
        .list("discovery.k8s.io", "endpointslices", namespace)
        .await
        .map_err(|error| error.to_string())?;
    let service_slices =
        slices.iter().filter(|slice| slice["metadata"]["labels"]["kubernetes.io/service-name"] == name);
    let endpoints = service_slices.flat_map(|slice| ready_endpoints(slice, text(service_port, "/name")));
    endpoints
        .min_by_key(|_| lookup.suffix())
        .ok_or_else(|| format!("no endpoints available for service {name:?}"))
}

fn ready_endpoints(slice: &Value, port: &str) -> impl Iterator<Item = (String, u16)> {
    let port = list(slice, "/ports").iter().find(|service_port| text(service_port, "/name") == port);
    let port = port.and_then(|port| u16::try_from(port["port"].as_u64()?).ok());
    let ready = list(slice, "/endpoints").iter().filter(|endpoint| endpoint["conditions"]["ready"] != false);
    ready.filter_map(move |endpoint| Some((endpoint["addresses"][0].as_str()?.to_owned(), port?)))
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
            assert_eq!(super::resolve_service(&lookup, "n", "s", 443).await, Ok((host.to_owned(), port)));
        }
    }
}

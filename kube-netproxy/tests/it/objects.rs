//! Builders for Service and EndpointSlice test objects.

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_netproxy::{Config, Ruleset, compile};
use serde_json::{Value, json};

/// Builds the Service `default/web` with the given spec.
pub(crate) fn service(spec: Value) -> Service {
    named_service("web", spec)
}

pub(crate) fn named_service(name: &str, spec: Value) -> Service {
    let object = json!({"metadata": {"name": name, "namespace": "default"}, "spec": spec});
    serde_json::from_value(object).expect("a service")
}

/// Builds an EndpointSlice of `default/web` with ready endpoints on the node `here`, all on one port.
pub(crate) fn slice(protocol: &str, port: u16, addresses: &[&str]) -> EndpointSlice {
    let endpoints: Vec<_> =
        addresses.iter().map(|address| json!({"addresses": [address], "nodeName": "here"})).collect();
    slice_for_service("web", protocol, port, json!(endpoints))
}

pub(crate) fn slice_for_service(service: &str, protocol: &str, port: u16, endpoints: Value) -> EndpointSlice {
    let first = endpoints[0]["addresses"][0].as_str().unwrap_or_default();
    let object = json!({
        "metadata": {
            "name": format!("{service}-1"), "namespace": "default",
            "labels": {"kubernetes.io/service-name": service},
        },
        "addressType": if first.contains(':') { "IPv6" } else { "IPv4" },
        "ports": [{"name": "", "protocol": protocol, "port": port}],
        "endpoints": endpoints,
    });
    serde_json::from_value(object).expect("a slice")
}

/// Returns `slice` with a different name.
pub(crate) fn named_slice(name: &str, mut slice: EndpointSlice) -> EndpointSlice {
    slice.metadata.name = Some(name.to_owned());
    slice
}

pub(crate) fn config() -> Config {
    Config {
        node_name: "here".into(),
        cluster_cidrs: vec![
            "10.0.0.0/16".parse().expect("a range"),
            "fd00:10::/32".parse().expect("a range"),
        ],
        ..Config::default()
    }
}

/// Compiles the ruleset for a single Service.
pub(crate) fn rules(service: &Service, slice: Option<&EndpointSlice>) -> Ruleset {
    compile([service], slice, &config())
}

//! Generates Services and EndpointSlices for the benchmark.

use std::net::IpAddr;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use kube_netproxy::Config;
use kube_netproxy::internal::Compiler;
use serde_json::json;

use crate::Failure;

/// The pod CIDR.
pub(super) const POD_CIDR: &str = "10.0.0.0/8";

/// The number, size and protocol of the generated Services.
#[derive(Debug, Clone, Copy)]
pub(super) struct GeneratedServices {
    pub(super) services: usize,
    /// The number of endpoints per Service.
    pub(super) endpoints: usize,
    pub(super) protocol: &'static str,
}

impl GeneratedServices {
    /// Returns a set of Services with three endpoints each.
    pub(super) fn standard(services: usize, protocol: &'static str) -> Self {
        Self { services, endpoints: 3, protocol }
    }
}

pub(super) fn address(network: u8, n: usize) -> IpAddr {
    let [_, b, c, d] = (u32::try_from(n).unwrap_or(u32::MAX)).to_be_bytes();
    IpAddr::from([network, b, c, d])
}

/// Returns the cluster IP of Service `n`.
pub(super) fn service_ip(n: usize) -> IpAddr {
    address(172, n + 1)
}

/// Returns the IP address of endpoint `n`.
pub(super) fn endpoint_ip(n: usize) -> IpAddr {
    address(10, n + 1)
}

/// Builds Service `n`. If `ip` is `None`, the API server allocates a cluster IP.
pub(super) fn service(n: usize, protocol: &str, ip: Option<IpAddr>) -> Result<Service, Failure> {
    Ok(serde_json::from_value(json!({
        "metadata": {"name": format!("s{n}"), "namespace": "default"},
        "spec": {"clusterIP": ip, "ports": [{"port": 80, "protocol": protocol}]},
    }))?)
}

pub(super) fn slice(
    n: usize,
    protocol: &str,
    endpoints: impl IntoIterator<Item = usize>,
) -> Result<EndpointSlice, Failure> {
    let endpoint = |e| json!({"addresses": [endpoint_ip(e)], "nodeName": format!("n{}", e % 100)});
    let endpoints: Vec<_> = endpoints.into_iter().map(endpoint).collect();
    Ok(serde_json::from_value(json!({
        "metadata": {"name": format!("s{n}"), "namespace": "default", "labels": {"kubernetes.io/service-name": format!("s{n}")}},
        "addressType": "IPv4", "ports": [{"name": "", "port": 8080, "protocol": protocol}], "endpoints": endpoints,
    }))?)
}

/// Returns a rule compiler loaded with these Services, none of them compiled yet.
pub(super) fn loaded_compiler(shape: GeneratedServices) -> Result<Compiler, Failure> {
    let config =
        Config { node_name: "n1".into(), cluster_cidrs: vec![POD_CIDR.parse()?], ..Config::default() };
    let mut compiler = Compiler::new(config);
    for n in 0..shape.services {
        let endpoints = n * shape.endpoints..(n + 1) * shape.endpoints;
        compiler.set_service(service(n, shape.protocol, Some(service_ip(n)))?);
        compiler.set_slice(slice(n, shape.protocol, endpoints)?);
    }
    Ok(compiler)
}

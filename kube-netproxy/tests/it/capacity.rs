//! Tests of nftables tables with so many Services that their maps are preallocated at a fixed size.

use kube_netproxy::internal::Compiler;
use kube_netproxy::{Config, Dataplane, Nftables};
use serde_json::json;

use crate::network::{TestNetwork, probe_tcp};
use crate::objects::{config, service, slice};

#[tokio::test]
async fn as_root_fixed_size_table_is_rebuilt_only_when_full() {
    let Some(network) = TestNetwork::new(5) else { return };
    network.serve(8080);
    let config = Config { service_cidrs: vec!["10.96.0.0/12".parse().unwrap()], ..config() };
    let mut compiler = Compiler::new(config.clone());
    let dataplane = network.node.run(|| Nftables::new(crate::objects::config()).unwrap());
    dataplane.prepare(&config.service_cidrs).await.unwrap();
    let ports: Vec<_> = (1..=4096).map(|port| json!({"port": port})).collect();
    compiler.set_service(service(json!({"clusterIP": "10.96.0.10", "ports": ports})));
    let pods = ["10.0.1.2", "10.0.2.2", "10.0.3.2", "10.0.4.2", "10.0.5.2"];
    for (endpoints, rebuilt) in [(0..1, true), (1..2, false), (1..5, false), (0..5, true)] {
        compiler.set_slice(slice("TCP", 8080, &pods[endpoints.clone()]));
        assert_eq!(dataplane.apply(compiler.refresh()).await.unwrap().rebuilt, rebuilt, "{endpoints:?}");
        assert!(endpoints.contains(&(probe_tcp(&network.client, "10.96.0.10:4096").unwrap().0 - 1)));
    }
}

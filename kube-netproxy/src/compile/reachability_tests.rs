//! Property test: on every address and port of a random Service, each client reaches exactly the endpoints
//! that the API documentation specifies. The expected endpoints come from a per-connection model that is
//! independent of the compiler.

use std::collections::BTreeSet;
use std::net::IpAddr;

use ipnet::IpNet;
use proptest::prelude::*;
use serde_json::{Value, json};

use super::compile;
use crate::{Config, Destination, Family, Frontend, FrontendAction, FrontendKey, Protocol, Ruleset};

#[derive(Debug, Clone)]
struct ModelEndpoint {
    host: u8,
    ready: bool,
    serving: bool,
    terminating: bool,
    local: bool,
    zone: Option<bool>,
}

#[derive(Debug, Clone)]
struct ServiceTestCase {
    internal_local: bool,
    external_local: bool,
    has_source_ranges: bool,
    proxied: bool,
    endpoints: Vec<ModelEndpoint>,
}

/// The origin of a connection.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum ConnectionOrigin {
    Pod,
    Node,
    AllowedExternal,
    OtherExternal,
}

const CLIENTS: [(ConnectionOrigin, [u8; 4]); 4] = [
    (ConnectionOrigin::Pod, [10, 0, 3, 3]),
    (ConnectionOrigin::Node, [192, 168, 0, 1]),
    (ConnectionOrigin::AllowedExternal, [198, 51, 100, 7]),
    (ConnectionOrigin::OtherExternal, [203, 0, 113, 7]),
];

/// The outcome of a connection attempt.
#[derive(Debug, Clone, PartialEq, Eq)]
enum ConnectionOutcome {
    Reaches(BTreeSet<u8>),
    Refused,
    Dropped,
    NoService,
}

fn case() -> impl Strategy<Value = ServiceTestCase> {
    let flag = any::<bool>;
    let endpoint = (1..20_u8, flag(), flag(), flag(), flag(), proptest::option::weighted(0.9, flag()));
    let endpoint = endpoint.prop_map(|(host, ready, serving, terminating, here, zone)| ModelEndpoint {
        host,
        ready: ready && !terminating,
        serving: serving || (ready && !terminating),
        terminating,
        local: here,
        zone,
    });
    (flag(), flag(), flag(), flag(), proptest::collection::vec(endpoint, 0..6)).prop_map(
        |(internal_local, external_local, limited, proxied, mut endpoints)| {
            endpoints.sort_by_key(|endpoint| endpoint.host);
            endpoints.dedup_by_key(|endpoint| endpoint.host);
            ServiceTestCase { internal_local, external_local, has_source_ranges: limited, proxied, endpoints }
        },
    )
}

impl ServiceTestCase {
    fn rules(&self) -> Ruleset {
        let policy = |local| if local { "Local" } else { "Cluster" };
        let mode = if self.proxied { "Proxy" } else { "VIP" };
        let ranges = if self.has_source_ranges { json!(["198.51.100.0/24"]) } else { Value::Null };
        let service = json!({"metadata": {"name": "web", "namespace": "default"},
            "spec": {"type": "LoadBalancer", "clusterIP": "10.96.0.1", "ports": [{"port": 80, "nodePort": 30080}],
                "internalTrafficPolicy": policy(self.internal_local), "externalTrafficPolicy": policy(self.external_local),
                "externalIPs": ["192.0.2.1"], "loadBalancerSourceRanges": ranges},
            "status": {"loadBalancer": {"ingress": [{"ip": "192.0.2.2", "ipMode": mode}]}}});
        let endpoint = |endpoint: &ModelEndpoint| {
            let zones = endpoint.zone.map(|ours| json!([{"name": if ours { "a" } else { "b" }}]));
            json!({"addresses": [format!("10.0.0.{}", endpoint.host)],
                "nodeName": if endpoint.local { "here" } else { "there" }, "hints": {"forZones": zones},
                "conditions": {"ready": endpoint.ready, "serving": endpoint.serving, "terminating": endpoint.terminating}})
        };
        let slice = json!({"metadata": {"name": "s", "namespace": "default", "labels": {"kubernetes.io/service-name": "web"}},
            "addressType": "IPv4", "ports": [{"port": 8080}],
            "endpoints": self.endpoints.iter().map(endpoint).collect::<Vec<_>>()});
        let config = Config {
            node_name: "here".into(),
            zone: "a".into(),
            cluster_cidrs: vec!["10.0.0.0/16".parse().unwrap()],
            ..Config::default()
        };
        let service = serde_json::from_value(service).unwrap();
        let slice = serde_json::from_value(slice).unwrap();
        compile([&service], [&slice], &config)
    }

    /// Returns the ready endpoints, or if there are none, the terminating endpoints that are still serving.
    fn usable(&self, is_eligible: impl Fn(&ModelEndpoint) -> bool) -> BTreeSet<u8> {
        let pick = |good: &dyn Fn(&ModelEndpoint) -> bool| {
            let good = self.endpoints.iter().filter(|endpoint| good(endpoint) && is_eligible(endpoint));
            good.map(|endpoint| endpoint.host).collect::<BTreeSet<_>>()
        };
        let ready = pick(&|endpoint| endpoint.ready);
        if ready.is_empty() { pick(&|endpoint| endpoint.serving && endpoint.terminating) } else { ready }
    }

    fn cluster_outcome(&self) -> ConnectionOutcome {
        let ready = || self.endpoints.iter().filter(|endpoint| endpoint.ready);
        let near = ready().all(|endpoint| endpoint.zone.is_some())
            && ready().any(|endpoint| endpoint.zone == Some(true));
        let usable = self.usable(|endpoint| !near || endpoint.zone == Some(true));
        if usable.is_empty() { ConnectionOutcome::Refused } else { ConnectionOutcome::Reaches(usable) }
    }

    fn local_outcome(&self) -> ConnectionOutcome {
        match (self.usable(|endpoint| endpoint.local), self.usable(|_| true).is_empty()) {
            (_, true) => ConnectionOutcome::Refused,
            (here, false) if here.is_empty() => ConnectionOutcome::Dropped,
            (here, false) => ConnectionOutcome::Reaches(here),
        }
    }

    /// Returns the outcome that the API documentation specifies.
    fn expected_outcome(&self, client: ConnectionOrigin, address: &str) -> ConnectionOutcome {
        let outside = matches!(client, ConnectionOrigin::AllowedExternal | ConnectionOrigin::OtherExternal);
        match address {
            "10.96.0.1" if self.internal_local => self.local_outcome(),
            "192.0.2.2" if self.proxied => ConnectionOutcome::NoService,
            "192.0.2.2" if self.has_source_ranges && client != ConnectionOrigin::AllowedExternal => {
                ConnectionOutcome::Dropped
            }
            "192.0.2.1" | "192.0.2.2" | "node" if self.external_local && outside => self.local_outcome(),
            _ => self.cluster_outcome(),
        }
    }
}

/// Returns the outcome that the ruleset produces, interpreted as [`Frontend`] documents.
fn actual_outcome(
    ruleset: &Ruleset,
    source: IpAddr,
    client: ConnectionOrigin,
    address: &str,
) -> ConnectionOutcome {
    let destination = match address {
        "node" => Destination::NodePort(Family::V4),
        address => Destination::Address(address.parse().unwrap()),
    };
    let port = if address == "node" { 30080 } else { 80 };
    let key = FrontendKey { destination, protocol: Protocol::Tcp, port };
    let Some(open) = ruleset.frontend(&key) else { return ConnectionOutcome::NoService };
    let frontend: &Frontend = match ruleset.source_range_filter(&key) {
        None => open,
        Some(guarded) if guarded.sources.iter().any(|range: &IpNet| range.contains(&source)) => {
            &guarded.frontend
        }
        Some(_) => return ConnectionOutcome::Dropped,
    };
    let inside = matches!(client, ConnectionOrigin::Pod | ConnectionOrigin::Node);
    match frontend.local.as_ref().filter(|_| !inside).unwrap_or(&frontend.target) {
        FrontendAction::Reject => ConnectionOutcome::Refused,
        FrontendAction::Drop => ConnectionOutcome::Dropped,
        FrontendAction::Balance(backends) => {
            assert!(backends.iter().all(|backend| backend.port == 8080));
            let host = |address: IpAddr| match address {
                IpAddr::V4(address) => address.octets()[3],
                IpAddr::V6(_) => 0,
            };
            ConnectionOutcome::Reaches(backends.iter().map(|backend| host(backend.address)).collect())
        }
    }
}

proptest! {
    #![proptest_config(ProptestConfig::with_cases(512))]

    #[test]
    fn clients_reach_exactly_documented_service_endpoints(case in case()) {
        let ruleset = case.rules();
        for (client, source) in CLIENTS {
            for address in ["10.96.0.1", "192.0.2.1", "192.0.2.2", "node", "192.0.2.9"] {
                let expected = if address == "192.0.2.9" { ConnectionOutcome::NoService } else { case.expected_outcome(client, address) };
                prop_assert_eq!(actual_outcome(&ruleset, source.into(), client, address), expected, "{:?} to {}", client, address);
            }
        }
    }
}

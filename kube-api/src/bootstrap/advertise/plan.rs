//! Computes the desired Endpoints and EndpointSlice of the `kubernetes` Service.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kube_api_schema::object::{field_mut, list, map_mut, text};
use kube_api_schema::pointer::JsonLookupExt;
use serde_json::{Value, json};

/// The label that stops the EndpointSlice mirroring controller from creating its own slices for these Endpoints.
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// Server addresses, sorted lexicographically as upstream does.
pub(super) type ServerAddresses = BTreeSet<String>;

/// The change to apply to the server addresses in the Endpoints.
#[derive(Debug, Clone)]
pub(super) enum AddressUpdate {
    /// Replaces the current addresses with this set.
    Replace(ServerAddresses),
    /// Adds this server's address to the current addresses, and drops others beyond `max_servers`.
    Add { own: String, max_servers: usize },
    /// Removes this address from the current addresses.
    Remove(String),
}

impl AddressUpdate {
    fn apply(&self, mut current: ServerAddresses) -> ServerAddresses {
        match self {
            Self::Replace(all) => all.clone(),
            Self::Remove(own) => {
                current.remove(own);
                current
            }
            Self::Add { own, max_servers } => {
                current.insert(own.clone());
                // This server's own address always stays.
                while current.len() > (*max_servers).max(1) {
                    // Drops the address that follows this server's in sorted order, wrapping around. Every
                    // API server does the same, so the endpoints converge.
                    let next = current.iter().find(|address| *address > own).cloned();
                    if let Some(next) = next {
                        current.remove(&next);
                    } else {
                        current.pop_first();
                    }
                }
                current
            }
        }
    }
}

/// The desired addresses and port of the `kubernetes` Service's endpoints.
#[derive(Debug)]
pub(super) struct DesiredEndpoints {
    pub(super) servers: AddressUpdate,
    pub(super) port: u16,
    /// Whether to keep the existing port. Otherwise servers with different ports would overwrite each other
    /// forever.
    pub(super) keeps_port: bool,
}

impl DesiredEndpoints {
    /// Returns the desired Endpoints, given the existing object or `null` if there is none.
    pub(super) fn endpoints(&self, existing: &Value) -> Value {
        // API servers write at most one subset, so Endpoints with more are rebuilt from scratch.
        let subset = match list(existing, "/subsets") {
            [subset] => subset,
            _ => &Value::Null,
        };
        let addresses = self.servers.apply(subset_addresses(subset).map(str::to_owned).collect());
        let ports = match subset.get("ports") {
            Some(ports) if self.keeps_port => ports.clone(),
            _ => json!([{"name": "https", "port": self.port, "protocol": "TCP"}]),
        };

        let mut object = existing_or_new(existing, "v1", "Endpoints");
        let map = map_mut(&mut object);
        let metadata = map.entry("metadata").or_insert(Value::Null);
        field_mut(metadata, "labels").insert(SKIP_MIRROR.to_owned(), "true".into());
        map.remove("subsets");
        if !addresses.is_empty() {
            let addresses: Vec<Value> = addresses.iter().map(|ip| json!({"ip": ip})).collect();
            map.insert("subsets".to_owned(), json!([{"addresses": addresses, "ports": ports}]));
        }
        object
    }
}

/// Returns the desired EndpointSlice that mirrors `endpoints`, given the existing slice. It holds one address
/// family, which is IPv6 only if all addresses are IPv6.
pub(super) fn slice(existing: &Value, endpoints: &Value) -> Value {
    let subset = endpoints.at("/subsets/0").unwrap_or(&Value::Null);
    let addresses: Vec<&str> = subset_addresses(subset).collect();
    let is_ipv6_slice = !addresses.is_empty() && addresses.iter().all(|ip| is_ipv6(ip));
    let address_type = if is_ipv6_slice { "IPv6" } else { "IPv4" };
    let ready_endpoints = addresses
        .iter()
        .filter(|ip| is_ipv6(ip) == is_ipv6_slice)
        .map(|ip| json!({"addresses": [ip], "conditions": {"ready": true}}));

    let mut object = existing_or_new(existing, "discovery.k8s.io/v1", "EndpointSlice");
    object["addressType"] = address_type.into();
    object["endpoints"] = ready_endpoints.collect();
    object["ports"] = subset.get("ports").cloned().unwrap_or_else(|| json!([]));
    let labels = json!({"kubernetes.io/service-name": "kubernetes"});
    map_mut(&mut object["metadata"]).insert("labels".to_owned(), labels);
    object
}

fn subset_addresses(subset: &Value) -> impl Iterator<Item = &str> {
    list(subset, "/addresses").iter().map(|address| text(address, "/ip"))
}

fn is_ipv6(address: &str) -> bool {
    matches!(address.parse::<IpAddr>(), Ok(IpAddr::V6(_)))
}

fn existing_or_new(existing: &Value, version: &str, kind: &str) -> Value {
    if existing.is_object() {
        return existing.clone();
    }
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": "kubernetes"}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(all: &[&str]) -> ServerAddresses {
        all.iter().map(|address| (*address).to_owned()).collect()
    }

    fn plan(servers: AddressUpdate) -> DesiredEndpoints {
        DesiredEndpoints { servers, port: 6443, keeps_port: true }
    }

    #[test]
    fn address_update_replaces_removes_and_trims_to_count() {
        let with = |own: &str, max_servers| AddressUpdate::Add { own: own.to_owned(), max_servers };
        for (servers, current, expected) in [
            (AddressUpdate::Replace(set(&["b", "a"])), &["c"][..], &["a", "b"][..]),
            (AddressUpdate::Remove("b".to_owned()), &["a", "b"], &["a"]),
            (with("b", 3), &["a", "c"], &["a", "b", "c"]),
            (with("b", 2), &["a", "c"], &["a", "b"]),
            (with("c", 2), &["a", "b"], &["b", "c"]),
            (with("a", 0), &["b", "c"], &["a"]),
        ] {
            assert_eq!(servers.apply(set(current)), set(expected), "{servers:?} {current:?}");
        }
    }

    #[test]
    fn up_to_date_endpoints_are_left_unchanged() {
        let two = plan(AddressUpdate::Replace(set(&["192.0.2.1", "192.0.2.2"])));
        let endpoints = two.endpoints(&Value::Null);
        let slice = slice(&Value::Null, &endpoints);
        assert_eq!(endpoints, two.endpoints(&endpoints));
        assert_eq!(endpoints["subsets"][0]["ports"][0]["port"], 6443);
        let addresses: Vec<&Value> = (0..2).map(|at| &slice["endpoints"][at]["addresses"][0]).collect();
        assert_eq!(addresses, ["192.0.2.1", "192.0.2.2"]);
        // An API server with a different port keeps the port in the Endpoints, or two servers would overwrite
        // each other forever.
        let other =
            DesiredEndpoints { port: 1, ..plan(AddressUpdate::Replace(set(&["192.0.2.1", "192.0.2.2"]))) };
        assert_eq!(endpoints, other.endpoints(&endpoints));
        let first = DesiredEndpoints { keeps_port: false, ..other };
        assert_eq!(first.endpoints(&endpoints)["subsets"][0]["ports"][0]["port"], 1);
    }

    #[test]
    fn removing_last_server_empties_endpoints_and_slice() {
        let current = plan(AddressUpdate::Replace(set(&["2001:db8::1"]))).endpoints(&Value::Null);
        assert_eq!(slice(&Value::Null, &current)["addressType"], "IPv6");
        let none = plan(AddressUpdate::Remove("2001:db8::1".to_owned())).endpoints(&current);
        assert_eq!(none.get("subsets"), None);
        let slice = slice(&Value::Null, &none);
        assert_eq!((&slice["addressType"], &slice["endpoints"]), (&json!("IPv4"), &json!([])));
    }
}

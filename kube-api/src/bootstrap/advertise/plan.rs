//! What the objects should be.

use std::collections::BTreeSet;
use std::net::IpAddr;

use kube_api_schema::object::{field_mut, map_mut, text};
use kube_api_schema::pointer::Reach;
use serde_json::{Value, json};

/// What keeps the controller for endpoints without a selector from making slices of its own.
const SKIP_MIRROR: &str = "endpointslice.kubernetes.io/skip-mirror";

/// Addresses, in the order of their letters as upstream has them.
pub(super) type Addresses = BTreeSet<String>;

/// Who should be among the endpoints.
#[derive(Debug, Clone)]
pub(super) enum Servers {
    /// These.
    All(Addresses),
    /// This one and those that are there, but not more than so many.
    With(String, usize),
    /// Those that are there, less this one.
    Without(String),
}

impl Servers {
    fn of(&self, mut known: Addresses) -> Addresses {
        match self {
            Self::All(all) => all.clone(),
            Self::Without(own) => {
                known.remove(own);
                known
            }
            Self::With(own, most) => {
                known.insert(own.clone());
                while known.len() > (*most).max(1) {
                    // The next one, and the first after the last: every server does so, and they come to agree.
                    let next = known.iter().find(|one| *one > own).or_else(|| known.first()).cloned();
                    known.remove(&next.unwrap_or_default());
                }
                known
            }
        }
    }
}

/// See the module.
#[derive(Debug)]
pub(super) struct Plan {
    pub(super) servers: Servers,
    pub(super) port: u16,
    /// Whether a port stays that is there already: servers that do not agree would write for ever.
    pub(super) keeps_port: bool,
}

impl Plan {
    /// The Endpoints, from what is there (`null`: nothing).
    pub(super) fn endpoints(&self, found: &Value) -> Value {
        let mut object = started(found, "v1", "Endpoints");
        let subset = match found.get("subsets").and_then(Value::as_array).map(Vec::as_slice) {
            Some([subset]) => subset,
            _ => &Value::Null,
        };
        let known = subset.get("addresses").and_then(Value::as_array).into_iter().flatten();
        let addresses = self.servers.of(known.map(|address| text(address, "/ip").to_owned()).collect());
        let ports = subset.get("ports").filter(|_| self.keeps_port).cloned();
        let ports = ports.unwrap_or_else(|| json!([{"name": "https", "port": self.port, "protocol": "TCP"}]));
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

/// The slice that says the same as the Endpoints, from what is there. It has the addresses of one family: IPv6 only if there are no others.
pub(super) fn slice(found: &Value, endpoints: &Value) -> Value {
    let mut object = started(found, "discovery.k8s.io/v1", "EndpointSlice");
    let subset = endpoints.at("/subsets/0").unwrap_or(&Value::Null);
    let addresses = subset.get("addresses").and_then(Value::as_array).into_iter().flatten();
    let addresses: Vec<&str> = addresses.map(|address| text(address, "/ip")).collect();
    let is_v6 = |ip: &&str| ip.parse::<IpAddr>().is_ok_and(|ip| ip.is_ipv6());
    let has_v6 = !addresses.is_empty() && addresses.iter().all(is_v6);
    let addresses = addresses.iter().filter(|ip| is_v6(ip) == has_v6);
    let ready = |ip: &&str| json!({"addresses": [ip], "conditions": {"ready": true}});
    let map = map_mut(&mut object);
    map.insert("addressType".to_owned(), if has_v6 { "IPv6" } else { "IPv4" }.into());
    map.insert("endpoints".to_owned(), addresses.map(ready).collect());
    map.insert("ports".to_owned(), subset.get("ports").cloned().unwrap_or_else(|| json!([])));
    let labels = json!({"kubernetes.io/service-name": "kubernetes"});
    map_mut(map.entry("metadata").or_insert(Value::Null)).insert("labels".to_owned(), labels);
    object
}

fn started(found: &Value, version: &str, kind: &str) -> Value {
    if found.is_object() {
        return found.clone();
    }
    json!({"apiVersion": version, "kind": kind, "metadata": {"name": "kubernetes"}})
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(all: &[&str]) -> Addresses {
        all.iter().map(|one| (*one).to_owned()).collect()
    }

    fn plan(servers: Servers) -> Plan {
        Plan { servers, port: 6443, keeps_port: true }
    }

    #[test]
    fn servers_come_to_agree_on_who_counts() {
        let with = |own: &str, most| Servers::With(own.to_owned(), most);
        for (servers, known, expected) in [
            (Servers::All(set(&["b", "a"])), &["c"][..], &["a", "b"][..]),
            (Servers::Without("b".to_owned()), &["a", "b"], &["a"]),
            (with("b", 3), &["a", "c"], &["a", "b", "c"]),
            (with("b", 2), &["a", "c"], &["a", "b"]),
            (with("c", 2), &["a", "b"], &["b", "c"]),
            (with("a", 0), &["b", "c"], &["a"]),
        ] {
            assert_eq!(servers.of(set(known)), set(expected), "{servers:?} {known:?}");
        }
    }

    #[test]
    fn objects_that_are_right_stay() {
        let two = plan(Servers::All(set(&["192.0.2.1", "192.0.2.2"])));
        let endpoints = two.endpoints(&Value::Null);
        let slice = slice(&Value::Null, &endpoints);
        assert_eq!(endpoints, two.endpoints(&endpoints));
        assert_eq!(endpoints["subsets"][0]["ports"][0]["port"], 6443);
        let addresses: Vec<&Value> = (0..2).map(|at| &slice["endpoints"][at]["addresses"][0]).collect();
        assert_eq!(addresses, ["192.0.2.1", "192.0.2.2"]);
        // Another server has another port, and both would write for ever.
        let other = Plan { port: 1, ..plan(Servers::All(set(&["192.0.2.1", "192.0.2.2"]))) };
        assert_eq!(endpoints, other.endpoints(&endpoints));
        let first = Plan { keeps_port: false, ..other };
        assert_eq!(first.endpoints(&endpoints)["subsets"][0]["ports"][0]["port"], 1);
    }

    #[test]
    fn without_servers_there_are_no_endpoints() {
        let known = plan(Servers::All(set(&["2001:db8::1"]))).endpoints(&Value::Null);
        assert_eq!(slice(&Value::Null, &known)["addressType"], "IPv6");
        let none = plan(Servers::Without("2001:db8::1".to_owned())).endpoints(&known);
        assert_eq!(none.get("subsets"), None);
        let slice = slice(&Value::Null, &none);
        assert_eq!((&slice["addressType"], &slice["endpoints"]), (&json!("IPv4"), &json!([])));
    }
}

//! Warns about ports or port names that are duplicated within or across a pod's containers.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt::{self, Display};

use kube_api_schema::pointer::JsonLookupExt;
use serde_json::Value;

use super::pod::{ContainerPath, containers};
use super::{list, text};

/// The number of warnings about a pod, of any sort, after which no more ports are checked.
const MAX_WARNINGS: usize = 100;
/// The maximum number of earlier ports that a port is compared with, which keeps the time linear.
const MAX_COMPARED_PORTS: usize = 100;

/// One entry of a container's `ports`. It is displayed as its field path.
struct ContainerPort<'v> {
    value: &'v Value,
    container: ContainerPath<'v>,
    index: usize,
}

impl ContainerPort<'_> {
    /// Returns `hostIP` or `hostPort`, unless it is absent or has its zero value.
    fn host_field(&self, key: &str) -> Option<&Value> {
        self.value.field(key).filter(|value| **value != 0 && **value != "")
    }
}

impl Display for ContainerPort<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.ports[{}]", self.container, self.index)
    }
}

pub(super) fn warn_duplicates(warnings: &mut Vec<String>, spec: &Value, spec_path: &str) {
    let mut ports = Vec::new();
    for (container, path) in containers(spec, spec_path) {
        for (index, value) in list(container, "/ports").iter().enumerate() {
            ports.push(ContainerPort { value, container: path, index });
        }
    }
    if ports.len() < 2 {
        return;
    }

    let mut by_number_and_protocol: BTreeMap<_, Vec<&ContainerPort<'_>>> = BTreeMap::new();
    let mut by_name = BTreeMap::new();
    for port in &ports {
        if warnings.len() >= MAX_WARNINGS {
            return;
        }

        let number = port.value.field("containerPort").and_then(Value::as_i64);
        let earlier = by_number_and_protocol.entry((number, text(port.value, "/protocol"))).or_default();
        for other in earlier.iter() {
            if let Some(conflict) = describe_conflict(port, other) {
                warnings.push(format!("{port}: {conflict} port definition with {other}"));
            }
        }
        if earlier.len() < MAX_COMPARED_PORTS {
            earlier.push(port);
        }

        let name = text(port.value, "/name");
        if name.is_empty() {
            continue;
        }
        match by_name.entry(name) {
            Entry::Vacant(entry) => {
                entry.insert(port);
            }
            Entry::Occupied(entry) => {
                let first = entry.get();
                warnings.push(format!(
                    "{port}: duplicate port name {name:?} with {first}, services and probes that select ports by \
                     name will use {first}"
                ));
            }
        }
    }
}

/// Describes how two ports with the same number and protocol conflict, if they do.
fn describe_conflict(port: &ContainerPort<'_>, other: &ContainerPort<'_>) -> Option<&'static str> {
    let address = port.host_field("hostIP");
    let host_port = port.host_field("hostPort");
    let other_address = other.host_field("hostIP");
    let other_host_port = other.host_field("hostPort");

    if address == other_address && host_port == other_host_port {
        Some("duplicate")
    } else if host_port.is_none() || other_host_port.is_none() {
        Some("overlapping")
    } else if host_port == other_host_port && address.is_none() != other_address.is_none() {
        Some("dangerously ambiguous")
    } else {
        None
    }
}

//! Reads the `KubeletConfiguration` fields of the resource managers, swap and memory protection.

use std::collections::BTreeMap;

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use serde::{
    Deserialize,
    de::{DeserializeOwned, IntoDeserializer, value},
};

use super::{
    Settings,
    document::{KubeletConfiguration, StringMap},
    invalid, quantities,
};
use crate::{Error, ResourcePolicies, Result, host::cpu_set::parse_list};

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct MemorySwap {
    swap_behavior: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub(super) struct MemoryReservation {
    numa_node: u32,
    limits: BTreeMap<String, Quantity>,
}

fn invalid_field(field: &str, text: impl std::fmt::Display) -> Error {
    invalid(format!("invalid configuration: {field}: {text}"))
}

/// Parses the name of a policy. An empty name selects the default.
fn policy<T: DeserializeOwned + Default>(field: &str, name: &str) -> Result<T> {
    if name.is_empty() {
        return Ok(T::default());
    }
    T::deserialize(name.into_deserializer()).map_err(|error: value::Error| invalid_field(field, error))
}

/// Parses a boolean in the spellings that Go accepts.
fn flag(field: &str, name: &str, text: &str) -> Result<bool> {
    match text {
        "1" | "t" | "T" | "true" | "True" | "TRUE" => Ok(true),
        "0" | "f" | "F" | "false" | "False" | "FALSE" => Ok(false),
        _ => Err(invalid_field(field, format!("{name}: {text:?} is not true or false"))),
    }
}

impl Settings {
    /// Reads the resource policies. `reservedSystemCPUs` replaces the reserved CPU that was read before.
    pub(super) fn read_resource_policies(&mut self, document: &KubeletConfiguration) -> Result<()> {
        let cpus = &document.reserved_system_cpus;
        let period = document.cpu_manager_reconcile_period;
        let defaults = ResourcePolicies::default();
        let mut policies = ResourcePolicies {
            cpu_manager: policy("cpuManagerPolicy", &document.cpu_manager_policy)?,
            reserved_cpus: parse_list(cpus).ok_or_else(|| {
                invalid_field("reservedSystemCPUs", format!("{cpus:?} is not a list such as 0-3,7"))
            })?,
            reconcile_period: period.or_default("cpuManagerReconcilePeriod", defaults.reconcile_period)?,
            memory_manager: policy("memoryManagerPolicy", &document.memory_manager_policy)?,
            reserved_memory: reserved_memory(&document.reserved_memory)?,
            topology_manager: policy("topologyManagerPolicy", &document.topology_manager_policy)?,
            topology_scope: policy("topologyManagerScope", &document.topology_manager_scope)?,
            swap: policy("memorySwap", &document.memory_swap.swap_behavior)?,
            fail_swap_on: document.fail_swap_on,
            memory_reservation: policy("memoryReservationPolicy", &document.memory_reservation_policy)?,
            ..defaults
        };

        if policies.pins_cpus() {
            read_cpu_options(&mut policies, &document.cpu_manager_policy_options)?;
        } else if !document.cpu_manager_policy_options.is_empty() {
            self.ignore_without_policy("cpuManagerPolicyOptions");
        }
        if !policies.pins_memory() && !document.reserved_memory.is_empty() {
            self.ignore_without_policy("reservedMemory");
        }
        if policies.aligns() {
            read_topology_options(&mut policies, &document.topology_manager_policy_options)?;
        } else if !document.topology_manager_policy_options.is_empty() {
            self.ignore_without_policy("topologyManagerPolicyOptions");
        }

        let mut kube_reserved = quantities::Reservation::default();
        kube_reserved.reserve("kubeReserved", &document.kube_reserved)?;
        policies.kube_reserved = kube_reserved.capacity;
        policies.kube_reserved_pids = kube_reserved.pids;

        // The listed CPUs replace those of both reservations, and `/configz` reports them as `systemReserved`.
        if !policies.reserved_cpus.is_empty() {
            policies.kube_reserved.cpu_millis = 0;
            self.agent.reserved.cpu_millis = policies.reserved_cpus.len() as i64 * 1000;
        }

        self.agent.resource_policies = policies;
        Ok(())
    }

    /// Records that `field` has no effect, because its resource manager is off.
    fn ignore_without_policy(&mut self, field: &str) {
        self.ignored.push((field.to_owned(), "its manager's policy is none"));
    }
}

fn read_cpu_options(policies: &mut ResourcePolicies, options: &StringMap) -> Result<()> {
    const FIELD: &str = "cpuManagerPolicyOptions";
    for (name, text) in options {
        let option = match name.as_str() {
            "full-pcpus-only" => &mut policies.full_cores_only,
            "distribute-cpus-across-numa" => &mut policies.distribute_across_numa,
            "strict-cpu-reservation" => &mut policies.strict_cpu_reservation,
            "prefer-align-cpus-by-uncorecache" => &mut policies.align_by_uncore_cache,
            "align-by-socket" | "distribute-cpus-across-cores" => {
                return Err(invalid_field(FIELD, format!("the alpha option {name} is not supported")));
            }
            _ => return Err(invalid_field(FIELD, format!("unknown option {name:?}"))),
        };
        *option = flag(FIELD, name, text)?;
    }
    Ok(())
}

fn read_topology_options(policies: &mut ResourcePolicies, options: &StringMap) -> Result<()> {
    const FIELD: &str = "topologyManagerPolicyOptions";
    for (name, text) in options {
        match name.as_str() {
            "prefer-closest-numa-nodes" => policies.prefer_closest_numa_nodes = flag(FIELD, name, text)?,
            "max-allowable-numa-nodes" => {
                policies.max_numa_nodes =
                    text.parse().map_err(|error| invalid_field(FIELD, format!("{name}: {error}")))?;
            }
            _ => return Err(invalid_field(FIELD, format!("unknown option {name:?}"))),
        }
    }
    Ok(())
}

/// Returns the reserved bytes by NUMA node. Huge pages are refused, because the total of each resource must
/// equal what the node reserves, and that has none.
fn reserved_memory(reservations: &[MemoryReservation]) -> Result<BTreeMap<u32, i64>> {
    const FIELD: &str = "reservedMemory";
    let mut by_node = BTreeMap::new();
    for MemoryReservation { numa_node, limits } in reservations {
        for (resource, amount) in limits {
            if resource != "memory" {
                return Err(invalid_field(FIELD, format!("cannot reserve {resource:?}")));
            }
            let bytes = quantities::parse_quantity(FIELD, &amount.0)?;
            if by_node.insert(*numa_node, bytes).is_some() {
                return Err(invalid_field(FIELD, format!("NUMA node {numa_node} is listed twice")));
            }
        }
    }
    Ok(by_node)
}

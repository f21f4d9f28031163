//! Formats the values of a configuration in the syntax of their flags.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::config::{MachineConfig, StoreChoice};
use crate::host::rootless;
use crate::state::volume_dirs::VolumeDirs;

/// Returns the configuration's values by flag name, with defaults filled in.
pub(super) fn flag_values(machine: &MachineConfig) -> BTreeMap<String, String> {
    let node = &machine.node;
    let maintenance = &machine.maintenance;
    let parts = [
        json!(machine.settings()),
        json!(machine.roles),
        json!(maintenance),
        json!(node.cni),
        json!(node.images),
    ];

    let parts =
        parts.into_iter().chain([node_values(machine), control_plane_values(machine), etcd_values(machine)]);
    let fields =
        parts.filter_map(|part| if let Value::Object(fields) = part { Some(fields) } else { None }).flatten();
    fields
        .map(|(name, value)| (kebab_case(&name), value))
        .map(|(flag, value)| (flag.clone(), format_value(&flag, &value)))
        .collect()
}

fn node_values(machine: &MachineConfig) -> Value {
    let node = &machine.node;
    let dir = &machine.data_dir;
    let registries = node.images.private_registry.clone().unwrap_or_else(|| dir.join("registries.yaml"));

    json!({
        "data-dir": dir.to_string_lossy(),
        "node-name": machine.node_name(),
        "node-ip": machine.node_ips(),
        "node-tunnel": node.tunnel == Some(true),
        "runtime": rootless::runtime_name(machine),
        "cgroup-driver": machine.cgroup_driver().to_string(),
        "kubelet-port": machine.kubelet_port(),
        "no-firewall-rules": node.no_firewall_rules == Some(true),
        "local-storage-path": VolumeDirs::of(machine).current.to_string_lossy(),
        "cni": node.cni.is_on(),
        "cni-chaining": node.cni.is_chaining(),
        "private-registry": registries.to_string_lossy(),
    })
}

fn control_plane_values(machine: &MachineConfig) -> Value {
    let config = &machine.control_plane;
    let dir = &machine.data_dir;
    let schedule = machine.maintenance.schedule();

    json!({
        "service-cidr": machine.service_cidrs(),
        "cluster-cidr": machine.cluster_cidrs(),
        "load-balancer-cidr": machine.cidrs().load_balancers,
        "secure-port": config.secure_port(),
        "advertise-address": machine.advertise_address(),
        "authorization-mode": Vec::from_iter(config.authorization_modes().iter().map(ToString::to_string)),
        "static-pods": config.static_pods,
        "kubeconfig": machine.kubeconfig().to_string_lossy(),
        "addons-dir": config.addons_dir.clone().unwrap_or_else(|| dir.join("addons")).to_string_lossy(),
        "store-quota": kube_cluster_compose::store::config(machine.roles.store_quota).quota(),
        "backup-dir": machine.maintenance.backup_dir(dir).to_string_lossy(),
        "backup-interval": format!("{:#}", schedule.interval).replace(' ', ""),
        "backup-retention": schedule.retention,
        "maintenance-metrics-address": machine.maintenance.metrics_address(),
        "shutdown-grace-period": format!("{}s", machine.settings().shutdown_grace_period.as_secs()),
    })
}

/// Returns the location of an external etcd, which a member of an HA control plane remembers.
fn etcd_values(machine: &MachineConfig) -> Value {
    let flags = json!(machine.control_plane.etcd);
    let given = ["etcdCafile", "etcdCertfile", "etcdKeyfile", "etcdPrefix"]
        .into_iter()
        .filter(|name| !flags[name].is_null());
    let mut values = Value::from_iter(given.map(|name| (name, flags[name].clone())));

    if let StoreChoice::Etcd(urls) = &machine.control_plane.store {
        values["store"] = format!("etcd={}", urls.join(",")).into();
    }
    values
}

fn kebab_case(name: &str) -> String {
    let part = |letter: char| letter.is_uppercase().then_some('-').into_iter().chain(letter.to_lowercase());
    name.chars().flat_map(part).collect()
}

fn format_value(flag: &str, value: &Value) -> String {
    let (separator, relation) = match flag {
        "load-balancer-range" => ("-", "="),
        "eviction-hard" => (",", "<"),
        _ if flag.ends_with("-arg") => (" ", "="),
        _ => (",", "="),
    };

    match value {
        Value::Null => String::new(),
        Value::String(text) => text.trim_start_matches("--").to_owned(),
        Value::Array(items) => {
            Vec::from_iter(items.iter().map(|item| format_value(flag, item))).join(separator)
        }
        Value::Object(entries) => {
            let entry = |(key, value)| format!("{key}{relation}{}", format_value(flag, value));
            Vec::from_iter(entries.iter().map(entry)).join(separator)
        }
        scalar => scalar.to_string(),
    }
}

//! Formats the values of a configuration in the syntax of their flags.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use crate::config::{MachineConfig, StoreChoice};
use crate::host::rootless;
use crate::state::volume_dirs::VolumeDirs;

/// Returns the configuration's values by flag name, with defaults filled in.
pub(super) fn flag_values(machine: &MachineConfig) -> BTreeMap<String, String> {
    // The last three sections have the defaults, so they replace the serialized fields of the same name.
    let sections = [
        json!(machine.settings()),
        json!(machine.roles),
        json!(machine.maintenance),
        json!(machine.node.cni),
        json!(machine.node.images),
        node_values(machine),
        control_plane_values(machine),
        etcd_values(machine),
    ];

    let mut values = BTreeMap::new();
    for (name, value) in sections.iter().filter_map(Value::as_object).flatten() {
        let flag = kebab_case(name);
        let text = format_value(&flag, value);
        values.insert(flag, text);
    }
    values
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
    let authorization_modes: Vec<_> = config.authorization_modes().iter().map(ToString::to_string).collect();

    json!({
        "service-cidr": machine.service_cidrs(),
        "cluster-cidr": machine.cluster_cidrs(),
        "load-balancer-cidr": machine.cidrs().load_balancers,
        "secure-port": config.secure_port(),
        "advertise-address": machine.advertise_address(),
        "authorization-mode": authorization_modes,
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
    let mut values = json!({});
    for name in ["etcdCafile", "etcdCertfile", "etcdKeyfile", "etcdPrefix"] {
        if !flags[name].is_null() {
            values[name] = flags[name].clone();
        }
    }

    if let StoreChoice::Etcd(urls) = &machine.control_plane.store {
        values["store"] = format!("etcd={}", urls.join(",")).into();
    }
    values
}

/// Converts a serialized field's name, such as `etcdCafile`, to its flag, such as `etcd-cafile`.
fn kebab_case(name: &str) -> String {
    let mut flag = String::new();
    for letter in name.chars() {
        if letter.is_uppercase() {
            flag.push('-');
        }
        flag.extend(letter.to_lowercase());
    }
    flag
}

fn format_value(flag: &str, value: &Value) -> String {
    let separator = match flag {
        "load-balancer-range" => "-",
        _ if flag.ends_with("-arg") => " ",
        _ => ",",
    };

    match value {
        Value::Null => String::new(),
        Value::String(text) => text.trim_start_matches("--").to_owned(),
        Value::Array(items) => {
            let items: Vec<_> = items.iter().map(|item| format_value(flag, item)).collect();
            items.join(separator)
        }
        Value::Object(entries) => {
            // An eviction threshold is written as `memory.available<100Mi`.
            let operator = if flag == "eviction-hard" { "<" } else { "=" };
            let entries: Vec<_> = entries
                .iter()
                .map(|(key, value)| format!("{key}{operator}{}", format_value(flag, value)))
                .collect();
            entries.join(separator)
        }
        scalar => scalar.to_string(),
    }
}

//! Validates node labels and taints, and applies them to the kubelet's configuration.
//!
//! The errors are validation messages for the user. An empty string is valid, because it clears a persisted list.

use k8s_openapi::api::core::v1::Taint;
use kube_api_values::names::{label_key, label_value};
use kube_cluster_programs::binaries::kubelet;

use super::ComponentOptions;

const TAINT_EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
/// The label domains that are reserved for Kubernetes.
const RESERVED_DOMAINS: [&str; 2] = ["kubernetes.io", "k8s.io"];
/// The reserved Kubernetes labels that NodeRestriction lets a kubelet set, in addition to those under
/// `KUBELET_LABEL_DOMAINS`.
const KUBELET_LABELS: [&str; 3] =
    ["kubernetes.io/hostname", "topology.kubernetes.io/zone", "topology.kubernetes.io/region"];
const KUBELET_LABEL_DOMAINS: [&str; 2] = ["node.kubernetes.io", "kubelet.kubernetes.io"];

/// Validates a `KEY=VALUE` node label. A label that the API server rejects would prevent the node from registering.
pub fn label(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }

    let (key, _) = split_key_value(text);
    let is_for_kubelets = KUBELET_LABELS.contains(&key) || is_in_domains(key, &KUBELET_LABEL_DOMAINS);
    if is_in_domains(key, &RESERVED_DOMAINS) && !is_for_kubelets {
        return Err("a kubelet may not set this label: use `kubectl label node`".to_owned());
    }

    validate_key_value(text)?;
    Ok(text.to_owned())
}

/// Validates a `KEY[=VALUE]:EFFECT` node taint.
pub fn taint(text: &str) -> Result<String, String> {
    if text.is_empty() {
        return Ok(String::new());
    }

    match text.rsplit_once(':') {
        Some((key_value, effect)) if TAINT_EFFECTS.contains(&effect) => {
            validate_key_value(key_value)?;
            Ok(text.to_owned())
        }
        _ => Err(format!("expected KEY[=VALUE]:EFFECT, with one of {}", TAINT_EFFECTS.join(", "))),
    }
}

impl ComponentOptions {
    /// Adds the configured node labels and taints to a kubelet configuration.
    pub(crate) fn apply_labels_and_taints(&self, config: &mut kube_node::Config) {
        for label in self.node_label.iter().filter(|label| !label.is_empty()) {
            let (key, value) = split_key_value(label);
            config.labels.insert(key.to_owned(), value.to_owned());
        }

        config.taints.extend(self.node_taint.iter().filter_map(|text| parse_taint(text)));

        if let Some(uninitialized) = self.cloud_provider_taint()
            && config.taints.iter().all(|taint| taint.key != uninitialized.key)
        {
            config.taints.push(uninitialized);
        }
    }

    /// Returns the taint that the kubelet's last `--cloud-provider` argument asks for, if any.
    pub(super) fn cloud_provider_taint(&self) -> Option<Taint> {
        let mut arguments = self.kubelet_arg.iter().rev();
        let provider = arguments.find_map(|argument| argument.strip_prefix("--cloud-provider="))?;
        kubelet::cloud_provider_taint(provider)
    }
}

fn parse_taint(text: &str) -> Option<Taint> {
    let (key_value, effect) = text.rsplit_once(':')?;
    let (key, value) = split_key_value(key_value);
    let value = if value.is_empty() { None } else { Some(value.into()) };
    Some(Taint { key: key.into(), value, effect: effect.into(), time_added: None })
}

/// Whether the prefix of a label's key is one of `domains`, or a subdomain of one.
fn is_in_domains(key: &str, domains: &[&str]) -> bool {
    let Some((prefix, _)) = key.split_once('/') else { return false };
    domains.iter().any(|domain| prefix == *domain || prefix.ends_with(&format!(".{domain}")))
}

fn split_key_value(text: &str) -> (&str, &str) {
    text.split_once('=').unwrap_or((text, ""))
}

fn validate_key_value(text: &str) -> Result<(), String> {
    let (key, value) = split_key_value(text);
    let mut problems = label_key(key).into_iter().chain(label_value(value));
    match problems.next() {
        Some(problem) => Err(problem),
        None => Ok(()),
    }
}

//! Validates node labels and taints, and applies them to the kubelet's configuration.

use k8s_openapi::api::core::v1::Taint;
use kube_api_values::names::{label_key, label_value};
use kube_cluster_programs::binaries::kubelet;

use super::ComponentOptions;

const TAINT_EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
/// The reserved Kubernetes labels that NodeRestriction lets a kubelet set, in addition to those under
/// `KUBELET_LABEL_DOMAINS`.
const KUBELET_LABELS: [&str; 3] =
    ["kubernetes.io/hostname", "topology.kubernetes.io/zone", "topology.kubernetes.io/region"];
const KUBELET_LABEL_DOMAINS: [&str; 2] = ["node.kubernetes.io", "kubelet.kubernetes.io"];

fn split_key_value(text: &str) -> (&str, &str) {
    text.split_once('=').unwrap_or((text, ""))
}

fn validate_key_value(text: &str) -> Result<(), String> {
    let (key, value) = split_key_value(text);
    label_key(key).into_iter().chain(label_value(value)).next().map_or(Ok(()), Err)
}

/// Validates a `KEY=VALUE` node label. A label that the API server rejects would prevent the node from registering.
pub fn label(text: &str) -> Result<String, String> {
    let key = split_key_value(text).0;
    let domain = format!(".{}", key.split_once('/').map_or("", |(domain, _)| domain));
    let is_under_domain = |parent: &str| domain.ends_with(&format!(".{parent}"));

    if ["kubernetes.io", "k8s.io"].into_iter().any(is_under_domain)
        && !KUBELET_LABELS.contains(&key)
        && !KUBELET_LABEL_DOMAINS.into_iter().any(is_under_domain)
    {
        return Err("a kubelet may not set this label: use `kubectl label node`".to_owned());
    }

    if text.is_empty() { Ok(()) } else { validate_key_value(text) }.map(|()| text.to_owned())
}

/// Validates a `KEY[=VALUE]:EFFECT` node taint.
pub fn taint(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((key_value, effect)) if TAINT_EFFECTS.contains(&effect) => {
            validate_key_value(key_value).map(|()| text.to_owned())
        }
        _ if text.is_empty() => Ok(String::new()),
        _ => Err(format!("expected KEY[=VALUE]:EFFECT, with one of {}", TAINT_EFFECTS.join(", "))),
    }
}

impl ComponentOptions {
    /// Adds the configured node labels and taints to a kubelet configuration.
    pub(crate) fn apply_labels_and_taints(&self, config: &mut kube_node::Config) {
        let labels =
            self.node_label.iter().filter(|label| !label.is_empty()).map(|label| split_key_value(label));
        config.labels.extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));

        config.taints.extend(self.node_taint.iter().filter_map(|taint| taint.rsplit_once(':')).map(
            |(key_value, effect)| {
                let (key, value) = split_key_value(key_value);
                Taint {
                    key: key.into(),
                    value: (!value.is_empty()).then(|| value.into()),
                    effect: effect.into(),
                    time_added: None,
                }
            },
        ));

        let is_new = |taint: &Taint| config.taints.iter().all(|other| other.key != taint.key);
        let uninitialized = self.cloud_provider_taint().filter(is_new);
        config.taints.extend(uninitialized);
    }

    pub(super) fn cloud_provider_taint(&self) -> Option<Taint> {
        let mut arguments = self.kubelet_arg.iter().rev();
        kubelet::cloud_provider_taint(
            arguments.find_map(|argument| argument.strip_prefix("--cloud-provider="))?,
        )
    }
}

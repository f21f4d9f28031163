//! A node's labels and taints. Pure.

use k8s_openapi::api::core::v1::Taint;
use kube_api_schema::names::{label_key, label_value};

use super::RoleConfig;

const EFFECTS: [&str; 3] = ["NoSchedule", "PreferNoSchedule", "NoExecute"];
/// Of Kubernetes' own labels, NodeRestriction lets a kubelet set these, and those below the domains.
const OWN_LABELS: [&str; 3] =
    ["kubernetes.io/hostname", "topology.kubernetes.io/zone", "topology.kubernetes.io/region"];
const OWN_DOMAINS: [&str; 2] = ["node.kubernetes.io", "kubelet.kubernetes.io"];

fn pair(text: &str) -> (&str, &str) {
    text.split_once('=').unwrap_or((text, ""))
}

fn check(text: &str) -> Result<(), String> {
    let (key, value) = pair(text);
    label_key(key).into_iter().chain(label_value(value)).next().map_or(Ok(()), Err)
}

/// Checks `KEY=VALUE`. A label that the API server refuses would keep the node from registering.
pub fn label(text: &str) -> Result<String, String> {
    let key = pair(text).0;
    let domain = format!(".{}", key.split_once('/').map_or("", |(domain, _)| domain));
    let is_below = |parent: &str| domain.ends_with(&format!(".{parent}"));
    if ["kubernetes.io", "k8s.io"].into_iter().any(is_below)
        && !OWN_LABELS.contains(&key)
        && !OWN_DOMAINS.into_iter().any(is_below)
    {
        return Err("a kubelet may not set this label: use `kubectl label node`".to_owned());
    }
    if text.is_empty() { Ok(()) } else { check(text) }.map(|()| text.to_owned())
}

/// Checks `KEY[=VALUE]:EFFECT`.
pub fn taint(text: &str) -> Result<String, String> {
    match text.rsplit_once(':') {
        Some((named, effect)) if EFFECTS.contains(&effect) => check(named).map(|()| text.to_owned()),
        _ if text.is_empty() => Ok(String::new()),
        _ => Err(format!("expected KEY[=VALUE]:EFFECT, with one of {}", EFFECTS.join(", "))),
    }
}

impl RoleConfig {
    /// Adds the labels and taints to a kubelet's.
    pub(crate) fn mark(&self, config: &mut kube_node::Config) {
        let labels = self.node_label.iter().filter(|label| !label.is_empty()).map(|label| pair(label));
        config.labels.extend(labels.map(|(key, value)| (key.to_owned(), value.to_owned())));
        config.taints.extend(self.node_taint.iter().filter_map(|taint| taint.rsplit_once(':')).map(
            |(named, effect)| {
                let (key, value) = pair(named);
                Taint {
                    key: key.into(),
                    value: (!value.is_empty()).then(|| value.into()),
                    effect: effect.into(),
                    time_added: None,
                }
            },
        ));
    }
}

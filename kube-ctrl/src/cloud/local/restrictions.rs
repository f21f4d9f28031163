//! The annotations with which clouds restrict a load balancer's clients, and which nothing here can enforce.

use k8s_openapi::api::core::v1::Service;
use kube::ResourceExt;

/// Substrings of the keys of clouds' load balancer annotations.
const CLOUD_KEYWORDS: [&str; 7] =
    ["load-balancer", "loadbalancer", "azure-", "elb.", "firewall", "oraclecloud", "stackit"];

/// The endings of the keys that ask for a private network or a firewall.
const RESTRICTING_SUFFIXES: [&str; 18] = [
    "internal",
    "internal-lb",
    "internal-load-balancer",
    "internal-subnetid",
    "internal-vpc",
    "private",
    "disable-public-network",
    "security-groups",
    "prefix-lists",
    "allowed-ip-ranges",
    "allowed-service-tags",
    "allowed-sources",
    "allow-rules",
    "deny-rules",
    "firewall-acl",
    "firewall-id",
    "firewall-rules",
    "acl-status",
];

/// The endings of the keys whose value chooses between a public and a private network.
const NETWORK_SUFFIXES: [&str; 3] = ["type", "scheme", "network"];

/// Returns the key of the first annotation that restricts the clients of a Service's load balancer.
pub(in crate::cloud) fn unenforced_restriction(service: &Service) -> Option<&str> {
    let (key, _) = service.annotations().iter().find(|(key, value)| is_restriction(key, value))?;
    Some(key.as_str())
}

fn is_restriction(key: &str, value: &str) -> bool {
    let key = key.to_ascii_lowercase();
    if !CLOUD_KEYWORDS.iter().any(|keyword| key.contains(keyword)) {
        return false;
    }

    // AWS adds these to its own security group, so they only admit more clients.
    if key.ends_with("extra-security-groups") {
        return false;
    }

    let value = value.trim().to_ascii_lowercase();
    if RESTRICTING_SUFFIXES.iter().any(|suffix| key.ends_with(suffix)) {
        return !matches!(value.as_str(), "" | "false" | "off");
    }

    let is_private = matches!(value.as_str(), "internal" | "private" | "intranet");
    is_private && NETWORK_SUFFIXES.iter().any(|suffix| key.ends_with(suffix))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use serde_json::{Value, json};
    use test_support::{affected_objects, annotation_words, require_programs};

    use super::*;

    #[test]
    fn changelog_lists_each_load_balancer_restriction() {
        if !require_programs(&["jq"]) {
            return;
        }
        let words = annotation_words(include_str!("restrictions.rs"));
        let source_ranges = "service.beta.kubernetes.io/load-balancer-source-ranges";
        let mut keys = vec![source_ranges.to_owned()];
        for word in &words {
            keys.extend([format!("a.test/load-balancer-{word}"), format!("a.test/{word}-internal")]);
        }

        let mut services = Vec::new();
        let mut expected = BTreeSet::new();
        for (number, value) in words.into_iter().enumerate() {
            let annotations = Value::from_iter(keys.iter().map(|key| (key, value)));
            let metadata = json!({"namespace": "shop", "name": number, "annotations": annotations});
            services.push(json!({"kind": "Service", "metadata": metadata, "spec": {"type": "LoadBalancer"}}));

            for key in keys.iter().filter(|key| is_restriction(key, value)) {
                expected.insert(format!("Service shop/{number}: closed by {key}"));
            }
            if !matches!(value, "" | "false" | "off") {
                expected.insert(format!("Service shop/{number}: restricted by {source_ranges}"));
            }
        }

        let listed = affected_objects(&json!({"items": services}).to_string());
        assert_eq!(listed.symmetric_difference(&expected).next(), None);
    }
}

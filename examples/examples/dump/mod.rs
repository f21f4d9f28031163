//! Reads a cluster dump, as printed by `kubectl get nodes,pods -A -o json`.

use std::io::Read;
use std::path::Path;

use examples::Failure;
use k8s_openapi::api::core::v1::{Node, Pod};
use kube_sched::framework::Profile;
use serde_json::{Value, from_value};

/// The scheduler plugins that need objects other than nodes and pods. On a cluster dump they would report
/// every PVC and ResourceClaim as missing.
const UNSUPPORTED_PLUGINS: [&str; 5] =
    ["VolumeBinding", "VolumeRestrictions", "VolumeZone", "NodeVolumeLimits", "DynamicResources"];

/// Returns the default scheduler profile without the plugins that need more than nodes and pods.
pub(crate) fn profile() -> Profile {
    let mut profile = Profile::default();
    profile.plugins.retain(|enabled| !UNSUPPORTED_PLUGINS.contains(&enabled.plugin.name()));
    profile
}

/// The nodes and pods of a cluster dump.
#[derive(Debug, Default)]
pub(crate) struct ClusterDump {
    /// All nodes of the cluster.
    pub(crate) nodes: Vec<Node>,
    /// The pods of all namespaces.
    pub(crate) pods: Vec<Pod>,
}

impl ClusterDump {
    /// Reads a dump from a file, or from stdin if `path` is `-`.
    ///
    /// # Errors
    /// Fails if the input cannot be read, is not a list or contains a malformed object.
    pub(crate) fn read(path: &Path) -> Result<Self, Failure> {
        let mut text = String::new();
        if path == Path::new("-") {
            std::io::stdin().read_to_string(&mut text)?;
        } else {
            text = std::fs::read_to_string(path).map_err(|error| format!("{}: {error}", path.display()))?;
        }
        Self::parse(&text)
    }

    /// Parses a JSON list of objects, ignoring kinds other than Node and Pod.
    ///
    /// # Errors
    /// Fails if the input is not a list or contains a malformed object.
    pub(crate) fn parse(text: &str) -> Result<Self, Failure> {
        let list: Value = serde_json::from_str(text)?;
        let items = list.get("items").and_then(Value::as_array).ok_or("not a list of objects")?;
        let mut dump = Self::default();
        for item in items {
            match item.get("kind").and_then(Value::as_str) {
                Some("Node") => dump.nodes.push(from_value(item.clone())?),
                Some("Pod") => dump.pods.push(from_value(item.clone())?),
                _ => {}
            }
        }
        Ok(dump)
    }
}

/// A small sample cluster: a tainted control plane node, two workers, and various kinds of pods.
#[cfg(test)]
pub(crate) const SAMPLE: &str = include_str!("sample.json");

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dump_parses_nodes_and_pods_and_skips_other_kinds() {
        let text = r#"{"kind": "List", "items": [
            {"kind": "Node", "metadata": {"name": "n"}}, {"kind": "Pod", "metadata": {"name": "p"}}, {"kind": "Secret"}]}"#;
        let dump = ClusterDump::parse(text).unwrap();
        assert_eq!(dump.nodes[0].metadata.name.as_deref(), Some("n"));
        assert_eq!(dump.pods[0].metadata.name.as_deref(), Some("p"));
        assert!(ClusterDump::parse("{}").is_err());
    }
}

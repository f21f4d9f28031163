//! The host's huge page pools and swap space. Both are read when they are needed, since an administrator can
//! change them at any time.

use std::{collections::BTreeMap, path::Path};

use k8s_openapi::{
    api::core::v1::{NodeStatus, NodeSwapStatus},
    apimachinery::pkg::api::resource::Quantity,
};
use kube_node_host::user_namespace;
use serde_json::Value;

use crate::{
    Config, PodFilesMode,
    host::memory::{read_huge_pages, read_swap_bytes},
    pod::quantity,
};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct HostMemory {
    /// The bytes in each pool, by resource name such as `hugepages-2Mi`.
    pub(crate) huge_pages: BTreeMap<String, i64>,
    pub(crate) swap_bytes: i64,
}

impl HostMemory {
    /// Reads the host's values. A node that is simulated, or has a configured capacity, has none.
    pub(crate) fn read(config: &Config) -> Self {
        if config.files == PodFilesMode::Skip || config.capacity.is_some() {
            return Self::default();
        }
        Self {
            huge_pages: read_huge_pages(Path::new("/sys/kernel/mm/hugepages")),
            swap_bytes: read_swap_bytes(),
        }
    }

    /// Returns the bytes in all pools, which are not available as regular memory.
    pub(crate) fn huge_page_bytes(&self) -> i64 {
        self.huge_pages.values().sum()
    }

    /// Moves the pools from `memory` to their own resources.
    pub(crate) fn apply_to_allocatable(&self, allocatable: &mut BTreeMap<String, Quantity>) {
        if let Some(memory) = allocatable.get_mut("memory") {
            let regular_bytes = (quantity::value(memory) - self.huge_page_bytes()).max(0);
            *memory = Quantity(format!("{}Ki", regular_bytes / 1024));
        }
        allocatable.extend(self.pools());
    }

    /// Adds the huge pages and the swap space to a Node's status.
    pub(crate) fn apply_to_status(&self, status: &mut NodeStatus) {
        status.capacity.get_or_insert_default().extend(self.pools());
        self.apply_to_allocatable(status.allocatable.get_or_insert_default());
        if let Some(info) = &mut status.node_info {
            info.swap = (self.swap_bytes > 0).then_some(NodeSwapStatus { capacity: Some(self.swap_bytes) });
        }
    }

    fn pools(&self) -> impl Iterator<Item = (String, Quantity)> {
        self.huge_pages.iter().map(|(name, bytes)| (name.clone(), quantity::from_bytes(*bytes)))
    }
}

/// Completes the patch for a Node's status with what the typed status cannot say: that swap is gone, and
/// `runningInUserNamespace`, which API servers before 1.37 drop.
pub(crate) fn extend_status_patch(config: &Config, old: &NodeStatus, patch: &mut Value) {
    let Some(info) = patch.pointer_mut("/status/nodeInfo").and_then(Value::as_object_mut) else { return };
    if old.node_info.as_ref().is_some_and(|info| info.swap.is_some()) {
        info.entry("swap").or_insert(Value::Null);
    }
    if config.files == PodFilesMode::Write {
        info.insert("runningInUserNamespace".to_owned(), user_namespace::is_nested().into());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn huge_pages_are_allocatable_instead_of_memory() {
        let huge_pages = [("hugepages-1Gi".to_owned(), 0), ("hugepages-2Mi".to_owned(), 64 << 20)].into();
        let amounts = json!({"memory": "1048576Ki"});
        let mut status =
            from_value(json!({"capacity": amounts, "allocatable": amounts, "nodeInfo": {}})).unwrap();
        HostMemory { huge_pages, swap_bytes: 4096 }.apply_to_status(&mut status);
        let expected =
            |memory: &str| json!({"memory": memory, "hugepages-1Gi": "0", "hugepages-2Mi": "64Mi"});
        let status = json!(status);
        assert_eq!(
            (&status["capacity"], &status["allocatable"]),
            (&expected("1048576Ki"), &expected("983040Ki"))
        );
        assert_eq!(status["nodeInfo"]["swap"], json!({"capacity": 4096}));
        let mut patch = json!({"status": {"nodeInfo": {}}});
        extend_status_patch(&Config::default(), &from_value(status).unwrap(), &mut patch);
        let expected = json!({"swap": null, "runningInUserNamespace": user_namespace::is_nested()});
        assert_eq!(patch["status"]["nodeInfo"], expected);
    }
}

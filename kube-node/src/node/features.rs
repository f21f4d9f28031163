//! Reads the runtime's capabilities for the Node status fields `runtimeHandlers` and `features`.

use k8s_openapi::api::core::v1::{NodeFeatures, NodeRuntimeHandler, NodeRuntimeHandlerFeatures, NodeStatus};

use crate::{Result, seam::Runtime};

/// Sets the runtime's capabilities in `status`. Leaves it unchanged if the runtime does not respond.
pub(super) async fn set_runtime_features(runtime: &dyn Runtime, status: &mut NodeStatus) -> Result<()> {
    let default = runtime.capabilities("").await?;
    let mut handlers = Vec::new();
    for name in default.handler_names() {
        let capabilities = runtime.capabilities(&name).await?;
        let features = NodeRuntimeHandlerFeatures {
            recursive_read_only_mounts: Some(capabilities.recursive_read_only),
            user_namespaces: Some(capabilities.user_namespaces),
        };
        handlers.push(NodeRuntimeHandler { name: Some(name), features: Some(features) });
    }
    let supplemental_groups_policy = Some(default.strict_groups);
    status.runtime_handlers = Some(handlers);
    status.features = Some(NodeFeatures { supplemental_groups_policy });
    Ok(())
}

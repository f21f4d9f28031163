//! What the node's status says that its runtime can do: `runtimeHandlers` and `features`.

use k8s_openapi::api::core::v1::Node;
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::{sync::watch, time::Instant};

use crate::{Config, Files, Result, seam::Runtime};

/// Reports them once the node is ready, whenever they change, and as often as an unchanged status. Returns only for a simulated node.
pub(crate) async fn report_features(
    client: &Client,
    runtime: &dyn Runtime,
    config: &Config,
    mut ready: watch::Receiver<bool>,
) {
    let (nodes, mut told) = (Api::<Node>::all(client.clone()), None::<(Value, Instant)>);
    while config.files == Files::Write && ready.wait_for(|ready| *ready).await.is_ok() {
        let report = async {
            let patch = features(runtime).await?;
            if !told
                .as_ref()
                .is_some_and(|(before, at)| *before == patch && at.elapsed() < config.status_report)
            {
                nodes.patch_status(&config.node_name, &PatchParams::default(), &Patch::Merge(&patch)).await?;
                told = Some((patch, Instant::now()));
            }
            Result::<()>::Ok(())
        };
        if let Err(error) = report.await {
            tracing::debug!(%error, "failed to report the runtime's features");
        }
        tokio::time::sleep(config.status_check).await;
    }
}

async fn features(runtime: &dyn Runtime) -> Result<Value> {
    let mut handlers = Vec::new();
    for name in runtime.handlers().await? {
        let given = runtime.isolation(&name).await?;
        let features = json!({"recursiveReadOnlyMounts": given.recursive_read_only, "userNamespaces": given.user_namespaces});
        handlers.push(json!({"name": name, "features": features}));
    }
    let features = json!({"supplementalGroupsPolicy": runtime.isolation("").await?.strict_groups});
    Ok(json!({"status": {"runtimeHandlers": handlers, "features": features}}))
}

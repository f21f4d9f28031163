//! Reports the runtime's capabilities in the Node status fields `runtimeHandlers` and `features`.

use k8s_openapi::api::core::v1::Node;
use kube::{
    Api, Client,
    api::{Patch, PatchParams},
};
use serde_json::{Value, json};
use tokio::{sync::watch, time::Instant};

use crate::{Config, PodFilesMode, Result, seam::Runtime};

/// Reports the runtime's features once the node is ready, then whenever they change or the status report
/// interval elapses. Returns only on a simulated node.
pub(crate) async fn report_features(
    client: &Client,
    runtime: &dyn Runtime,
    config: &Config,
    mut ready: watch::Receiver<bool>,
) {
    let (nodes, mut last_reported) = (Api::<Node>::all(client.clone()), None::<(Value, Instant)>);
    while config.files == PodFilesMode::Write && ready.wait_for(|ready| *ready).await.is_ok() {
        let report = async {
            let patch = features_patch(runtime).await?;
            if !last_reported
                .as_ref()
                .is_some_and(|(before, at)| *before == patch && at.elapsed() < config.status_report)
            {
                nodes.patch_status(&config.node_name, &PatchParams::default(), &Patch::Merge(&patch)).await?;
                last_reported = Some((patch, Instant::now()));
            }
            Result::<()>::Ok(())
        };
        if let Err(error) = report.await {
            tracing::debug!(%error, "failed to report the runtime's features");
        }
        tokio::time::sleep(config.status_check).await;
    }
}

async fn features_patch(runtime: &dyn Runtime) -> Result<Value> {
    let mut handlers = Vec::new();
    for name in runtime.handlers().await? {
        let isolation = runtime.isolation(&name).await?;
        let features = json!({"recursiveReadOnlyMounts": isolation.recursive_read_only, "userNamespaces": isolation.user_namespaces});
        handlers.push(json!({"name": name, "features": features}));
    }
    let features = json!({"supplementalGroupsPolicy": runtime.isolation("").await?.strict_groups});
    Ok(json!({"status": {"runtimeHandlers": handlers, "features": features}}))
}

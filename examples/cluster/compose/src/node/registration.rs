//! Detects a node that can never register. Its kubelet would retry forever.

use http::StatusCode;
use k8s_openapi::api::core::v1::Node;
use kube::Client;
use kube::api::{ApiResource, DynamicObject, Patch, PatchParams, PostParams};
use kube::core::Status;
use kube_node::Config;
use serde_json::json;

use crate::{Error, Result, objects};

/// Registers the node in a dry run with its kubelet's `client`, and fails if a retry would not help.
pub(crate) async fn check(client: &Client, config: &Config) -> Result<()> {
    config.validate().map_err(Error::for_component("kubelet"))?;

    let cause = match dry_run(client, config).await {
        Ok(()) => return Ok(()),
        Err(kube::Error::Api(status)) if status.code == StatusCode::NOT_FOUND.as_u16() => {
            "the API server does not serve nodes".to_owned()
        }
        Err(kube::Error::Api(status)) if is_permanent(&status) => status.message,
        Err(error) => {
            tracing::debug!(%error, "the dry run of a node's registration failed, which its kubelet will retry");
            return Ok(());
        }
    };
    Err(Error::for_component("kubelet")(format!("node {:?} cannot register: {cause}", config.node_name)))
}

async fn dry_run(client: &Client, config: &Config) -> kube::Result<()> {
    let nodes = objects::all::<Node>(client);
    let name = &config.node_name;
    let mut labels = config.labels.clone();
    labels.entry("kubernetes.io/hostname".to_owned()).or_insert_with(|| name.clone());

    // A Node that cannot be read counts as missing, and the answer to its creation decides.
    let Ok(Some(stored)) = nodes.get_opt(name).await else {
        let mut node = DynamicObject::new(name, &ApiResource::erase::<Node>(&()));
        node.metadata.labels = Some(labels);
        node.data = json!({"spec": {"taints": config.taints}});
        nodes.create(&PostParams { dry_run: true, ..PostParams::default() }, &node).await?;
        return Ok(());
    };

    // The kubelet of a registered node only adds its labels.
    let stored = stored.metadata.labels.unwrap_or_default();
    if labels.iter().any(|(key, value)| stored.get(key) != Some(value)) {
        let patch = json!({"metadata": {"labels": labels}});
        nodes.patch(name, &PatchParams::default().dry_run(), &Patch::Merge(&patch)).await?;
    }
    Ok(())
}

/// A denial by a webhook or an admission policy is not permanent: startup must not depend on what a user has
/// installed.
fn is_permanent(status: &Status) -> bool {
    // Kubernetes' Status has no field that says who denied a request, so only upstream's wording tells.
    let is_user_policy =
        status.message.contains("admission webhook") || status.message.contains("AdmissionPolicy");
    let is_rejection = matches!(
        StatusCode::from_u16(status.code),
        Ok(StatusCode::BAD_REQUEST | StatusCode::FORBIDDEN | StatusCode::UNPROCESSABLE_ENTITY)
    );
    is_rejection && !is_user_policy
}

//! Writes the default API Priority and Fairness objects and the status conditions of FlowSchemas.

use std::sync::Weak;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube_api_http::request::{QueryParams, WriteOptions};
use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};

use crate::catalog::view::MaterializedView;
use crate::policy::flow::reconcile::{FlowObjectChange, PendingFlowWrite, with_dangling_condition};
use crate::policy::flow::{CompiledFlowConfig, FlowController};
use crate::registry::{Registry, ResourceRequestContext};

/// The delay that lets a write reach the watch cache before the next pass.
const CACHE_SYNC_DELAY: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum number of concurrent writes.
const MAX_CONCURRENT_WRITES: usize = 64;

/// A controller that keeps the default FlowSchemas and priority levels, and FlowSchema conditions, up to date.
#[derive(Debug)]
pub(crate) struct FlowControlConfigController(MaterializedView<CompiledFlowConfig>);

/// Starts API Priority and Fairness and creates the default FlowSchemas and PriorityLevelConfigurations.
pub(super) async fn start(registry: &Registry) -> Result<FlowController> {
    FlowController::start(registry, |due| async move { _ = write_all(registry, &due).await }).await
}

impl FlowControlConfigController {
    pub(crate) fn new(flow: &FlowController) -> Self {
        Self(flow.view.clone())
    }

    /// Runs until the registry's owner is dropped.
    pub(crate) async fn run<O: AsRef<Registry>>(self, owner: Weak<O>) {
        loop {
            self.0.wait_until(|plan| !plan.pending_writes.is_empty()).await;
            let Some(owner) = owner.upgrade() else { return };
            let succeeded = write_all(owner.as_ref().as_ref(), &self.0.get().pending_writes).await;
            drop(owner);
            tokio::time::sleep(if succeeded { CACHE_SYNC_DELAY } else { RETRY_DELAY }).await;
        }
    }
}

/// Performs the pending writes concurrently and logs failures. Returns whether all succeeded.
async fn write_all(registry: &Registry, due: &[PendingFlowWrite]) -> bool {
    let write = async |due: &PendingFlowWrite| match write(registry, due).await {
        // Another writer won the race, or the resource is not served.
        Ok(())
        | Err(
            Error::AlreadyExists(_) | Error::Conflict { .. } | Error::NotFound(_) | Error::UnknownResource,
        ) => true,
        Err(error) => {
            tracing::warn!(kind = due.kind.1, name = due.name, %error, "failed to write API Priority and Fairness object");
            false
        }
    };
    stream::iter(due).map(write).buffer_unordered(MAX_CONCURRENT_WRITES).all(async |done| done).await
}

async fn write(registry: &Registry, due: &PendingFlowWrite) -> Result<()> {
    let kind = registry.kind(due.kind.0, "v1", due.kind.1)?;
    let subject = ResourceRequestContext::new(&kind, "", &due.name, User::server());
    let options = |role: &str| {
        WriteOptions::parse(&QueryParams::parse(&format!(
            "fieldManager=api-priority-and-fairness-config-{role}-v1"
        )))
    };
    let body = |value: &serde_json::Value| Decoded { value: value.clone(), duplicates: Vec::new() };
    match &due.change {
        FlowObjectChange::Create(object) => {
            registry.create(&subject, body(object), &options("producer")?).await
        }
        FlowObjectChange::Replace(object) => {
            registry
                .update(&subject, ResourceOrSubresource::MainResource, body(object), &options("producer")?)
                .await
        }
        FlowObjectChange::Condition(condition) => {
            let now = registry.config.clock.rfc3339();
            let mutate =
                |live: &LiveObject| Ok(with_dangling_condition(live.object.clone(), condition, &now).into());
            registry
                .guaranteed_update(&subject, ResourceOrSubresource::Status, &options("consumer")?, mutate)
                .await
        }
    }
    .map(drop)
}

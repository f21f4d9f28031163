//! Writes the default API Priority and Fairness objects and the status conditions of FlowSchemas.

use std::sync::Weak;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube_api_http::request::{QueryParams, WriteOptions};
use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::{Error, Result};

use super::request_body;
use crate::catalog::view::MaterializedView;
use crate::policy::flow::reconcile::{FlowObjectChange, PendingFlowWrite, with_dangling_condition};
use crate::policy::flow::{CompiledFlowConfig, FlowController};
use crate::registry::{Registry, ResourceRequestContext};

/// The delay that lets a write reach the watch cache before the next pass.
const CACHE_SYNC_DELAY: Duration = Duration::from_millis(50);
const RETRY_DELAY: Duration = Duration::from_secs(5);
/// The maximum number of concurrent writes.
const MAX_CONCURRENT_WRITES: usize = 64;
const SPEC_FIELD_MANAGER: &str = "api-priority-and-fairness-config-producer-v1";
const STATUS_FIELD_MANAGER: &str = "api-priority-and-fairness-config-consumer-v1";

/// A controller that keeps the default FlowSchemas and priority levels, and FlowSchema conditions, up to date.
#[derive(Debug)]
pub(crate) struct FlowControlConfigController(MaterializedView<CompiledFlowConfig>);

/// Starts API Priority and Fairness and creates the default FlowSchemas and PriorityLevelConfigurations.
pub(super) async fn start(registry: &Registry) -> Result<FlowController> {
    FlowController::start(registry, |due| async move {
        // A failed write stays pending, so `FlowControlConfigController` retries it.
        write_all(registry, &due).await;
    })
    .await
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
    let writes: Vec<_> = due.iter().map(|pending| write_or_log(registry, pending)).collect();

    // Every write runs to its end, so that one that keeps failing does not hold up the others.
    let outcomes: Vec<bool> = stream::iter(writes).buffer_unordered(MAX_CONCURRENT_WRITES).collect().await;
    !outcomes.contains(&false)
}

/// Performs one write, and returns `false` if it must be retried.
async fn write_or_log(registry: &Registry, pending: &PendingFlowWrite) -> bool {
    match write(registry, pending).await {
        Ok(()) => true,
        // Another writer won the race, or the resource is not served.
        Err(
            Error::AlreadyExists(_) | Error::Conflict { .. } | Error::NotFound(_) | Error::UnknownResource,
        ) => true,
        Err(error) => {
            let (_, plural) = pending.kind;
            tracing::warn!(
                kind = plural,
                name = pending.name,
                %error,
                "failed to write API Priority and Fairness object, will retry"
            );
            false
        }
    }
}

async fn write(registry: &Registry, pending: &PendingFlowWrite) -> Result<()> {
    let (group, plural) = pending.kind;
    let kind = registry.kind(group, "v1", plural)?;
    let subject = ResourceRequestContext::new(&kind, "", &pending.name, User::server());

    match &pending.change {
        FlowObjectChange::Create(object) => {
            let options = write_options(SPEC_FIELD_MANAGER)?;
            registry.create(&subject, request_body(object.clone()), &options).await?;
        }
        FlowObjectChange::Replace(object) => {
            let options = write_options(SPEC_FIELD_MANAGER)?;
            let body = request_body(object.clone());
            registry.update(&subject, ResourceOrSubresource::MainResource, body, &options).await?;
        }
        FlowObjectChange::Condition(condition) => {
            let now = registry.config.clock.rfc3339();
            let options = write_options(STATUS_FIELD_MANAGER)?;
            registry
                .guaranteed_update(&subject, ResourceOrSubresource::Status, &options, |live: &LiveObject| {
                    Ok(with_dangling_condition(live.object.clone(), condition, &now).into())
                })
                .await?;
        }
    }
    Ok(())
}

fn write_options(field_manager: &str) -> Result<WriteOptions> {
    WriteOptions::parse(&QueryParams::parse(&format!("fieldManager={field_manager}")))
}

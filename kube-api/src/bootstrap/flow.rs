//! Writing the objects that every cluster has, and what becomes of schemas.

use std::sync::Weak;
use std::time::Duration;

use futures::{StreamExt, stream};
use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::request::{Query, WriteOptions};
use kube_api_storage::user::User;

use crate::catalog::view::View;
use crate::policy::flow::due::{Change, Due, with_condition};
use crate::policy::flow::{Flow, Plan};
use crate::registry::{Registry, Subject};

/// How long what was written may take to show, and how long to wait after something went wrong.
const PAUSE: Duration = Duration::from_millis(50);
const RETRY: Duration = Duration::from_secs(5);
/// Objects that are written at once.
const AT_ONCE: usize = 64;

/// Keeps the objects as they should be.
#[derive(Debug)]
pub(crate) struct Keeper(View<Plan>);

/// Starts API Priority and Fairness, with the FlowSchemas and priority levels that every cluster has.
pub(super) async fn start(registry: &Registry) -> Result<Flow> {
    Flow::start(registry, |due| async move { _ = write_all(registry, &due).await }).await
}

impl Keeper {
    pub(crate) fn new(flow: &Flow) -> Self {
        Self(flow.view.clone())
    }

    /// Works until the owner of the registry is gone.
    pub(crate) async fn run<O: AsRef<Registry>>(self, owner: Weak<O>) {
        loop {
            self.0.until(|plan| !plan.due.is_empty()).await;
            let Some(owner) = owner.upgrade() else { return };
            let is_done = write_all(owner.as_ref().as_ref(), &self.0.get().due).await;
            drop(owner);
            tokio::time::sleep(if is_done { PAUSE } else { RETRY }).await;
        }
    }
}

/// Writes all that can be written, and names the rest; whether there is none.
async fn write_all(registry: &Registry, due: &[Due]) -> bool {
    let write = async |due: &Due| match write(registry, due).await {
        // Somebody else was faster, or the kind is not served.
        Ok(())
        | Err(
            Error::AlreadyExists(_) | Error::Conflict { .. } | Error::NotFound(_) | Error::UnknownResource,
        ) => true,
        Err(error) => {
            tracing::warn!(kind = due.kind.1, name = due.name, %error, "failed to write API Priority and Fairness object");
            false
        }
    };
    stream::iter(due).map(write).buffer_unordered(AT_ONCE).all(async |done| done).await
}

async fn write(registry: &Registry, due: &Due) -> Result<()> {
    let kind = registry.kind(due.kind.0, "v1", due.kind.1)?;
    let subject = Subject::new(&kind, "", &due.name, User::server());
    let options = |role: &str| {
        WriteOptions::parse(&Query::parse(&format!(
            "fieldManager=api-priority-and-fairness-config-{role}-v1"
        )))
    };
    let body = |value: &serde_json::Value| Decoded { value: value.clone(), duplicates: Vec::new() };
    match &due.change {
        Change::Create(object) => registry.create(&subject, body(object), &options("producer")?).await,
        Change::Replace(object) => {
            registry.update(&subject, Part::Whole, body(object), &options("producer")?).await
        }
        Change::Condition(condition) => {
            let now = registry.config.clock.rfc3339();
            let make = |live: &Live| Ok(with_condition(live.object.clone(), condition, &now).into());
            registry.change(&subject, Part::Status, &options("consumer")?, make).await
        }
    }
    .map(drop)
}

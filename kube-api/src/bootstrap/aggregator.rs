//! The ClusterRole aggregation controller, which writes the rules of aggregated ClusterRoles.

use std::sync::Weak;
use std::time::Duration;

use kube_api_http::user::User;
use kube_api_kinds::apply::LiveObject;
use kube_api_kinds::kinds::ResourceOrSubresource;
use kube_api_schema::error::Result;
use serde_json::json;

use crate::catalog::view::MaterializedView;
use crate::policy::auth::rbac::GROUP;
use crate::policy::auth::rbac::aggregate::{AggregatedRoleUpdate, pending_aggregations};
use crate::registry::server_write_options;
use crate::registry::{Registry, ResourceRequestContext};

/// The delay that lets a write reach the watch cache before the next pass.
const CACHE_SYNC_DELAY: Duration = Duration::from_millis(50);
/// The retry delay after a failed write. Writes keep failing for as long as a webhook is down.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// Updates the rules of aggregated ClusterRoles whenever the ClusterRoles that they select change.
#[derive(Debug)]
pub(crate) struct ClusterRoleAggregator(MaterializedView<Vec<AggregatedRoleUpdate>>);

impl ClusterRoleAggregator {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self(registry.view(&[(GROUP, "clusterroles")], |objects| {
            pending_aggregations(objects.list(GROUP, "clusterroles"))
        }))
    }

    /// Runs until the registry's owner is dropped.
    pub(crate) async fn run<O: AsRef<Registry>>(self, owner: Weak<O>) {
        loop {
            self.0.wait_until(|due| !due.is_empty()).await;
            let Some(owner) = owner.upgrade() else { return };

            let mut delay = CACHE_SYNC_DELAY;
            for update in self.0.get().iter() {
                if let Err(error) = update_rules(owner.as_ref().as_ref(), update).await {
                    tracing::warn!(role = update.name, %error, "failed to update aggregated ClusterRole, will retry");
                    delay = RETRY_DELAY;
                }
            }

            // A sleeping task must not keep the server alive.
            drop(owner);
            tokio::time::sleep(delay).await;
        }
    }
}

async fn update_rules(registry: &Registry, update: &AggregatedRoleUpdate) -> Result<()> {
    let kind = registry.kind(GROUP, "v1", "clusterroles")?;
    let subject = ResourceRequestContext::new(&kind, "", &update.name, User::server());
    let options = server_write_options()?;
    let rules = json!(update.rules);

    registry
        .guaranteed_update(&subject, ResourceOrSubresource::MainResource, &options, |live: &LiveObject| {
            let mut role = live.object.clone();
            role["rules"] = rules.clone();
            Ok(role.into())
        })
        .await?;
    Ok(())
}

//! Writes the rules of aggregated ClusterRoles.

use std::sync::Weak;
use std::time::Duration;

use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_schema::error::Result;
use kube_api_storage::user::User;
use serde_json::json;

use crate::catalog::view::View;
use crate::policy::auth::rbac::GROUP;
use crate::policy::auth::rbac::aggregate::{Due, due};
use crate::registry::own_options;
use crate::registry::{Registry, Subject};

/// How long what was written may take to show.
const PAUSE: Duration = Duration::from_millis(50);
/// The pause after a write has failed, as it does for as long as a webhook is down.
const RETRY: Duration = Duration::from_secs(2);

/// Writes the rules of aggregated roles whenever those change that they are made of.
#[derive(Debug)]
pub(crate) struct Aggregator(View<Vec<Due>>);

impl Aggregator {
    pub(crate) fn new(registry: &Registry) -> Self {
        Self(registry.view(&[(GROUP, "clusterroles")], |objects| due(objects.of(GROUP, "clusterroles"))))
    }

    /// Works until the owner of the registry is gone.
    pub(crate) async fn run<O: AsRef<Registry>>(self, owner: Weak<O>) {
        loop {
            self.0.until(|due| !due.is_empty()).await;
            let Some(owner) = owner.upgrade() else { return };
            let mut pause = PAUSE;
            for due in self.0.get().iter() {
                if let Err(error) = fill(owner.as_ref().as_ref(), due).await {
                    tracing::warn!(role = due.name, %error, "failed to update aggregated ClusterRole");
                    pause = RETRY;
                }
            }
            drop(owner);
            tokio::time::sleep(pause).await;
        }
    }
}

async fn fill(registry: &Registry, due: &Due) -> Result<()> {
    let kind = registry.kind(GROUP, "v1", "clusterroles")?.clone();
    let subject = Subject::new(&kind, "", &due.name, User::server());
    let rules = json!(due.rules);
    let make = |live: &Live| {
        let mut role = live.object.clone();
        role["rules"] = rules.clone();
        Ok(role.into())
    };
    registry.change(&subject, Part::Whole, &own_options()?, make).await.map(drop)
}

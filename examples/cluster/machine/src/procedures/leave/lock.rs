//! A Lease that lets one control plane node leave at a time. Without it, the last two could each count on the
//! other to stay.

use std::path::Path;
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::api::coordination::v1::{Lease, LeaseSpec};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use kube::Api;
use kube::api::{DynamicObject, Patch, PatchParams};
use kube_cluster_compose::{Failure, objects};
use serde::Deserialize;
use serde_json::json;

use crate::components::admin_client::admin_client_at;
use crate::components::ha::retry_for;
use crate::components::health::observe::within;

const LEASE: &str = "cluster-leave";
/// The time for the steps after the drain. The lock of an interrupted leave ends with it.
const MARGIN_SECONDS: u64 = 600;
const TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout for one attempt to delete the Lease, which leaves time for others within [`TIMEOUT`].
const DELETE_TIMEOUT: Duration = Duration::from_secs(10);

/// Another control plane node has the lock.
#[derive(Debug, thiserror::Error)]
enum LockedError {
    /// The Lease was created after this node had found none.
    #[error("another control plane node is leaving")]
    JustTaken,
    #[error(
        "{0} is leaving: wait for that, or `kubectl delete lease -n kube-system {lease}` if it was interrupted",
        lease = LEASE
    )]
    HeldBy(String),
}

pub(super) struct LeaveLock {
    leases: Api<DynamicObject>,
    node: String,
}

impl LeaveLock {
    /// Takes the lock through the API server of a node that stays.
    pub(super) async fn acquire(
        dir: &Path,
        server: &str,
        node: &str,
        drain_seconds: u64,
    ) -> Result<Self, Failure> {
        let leases = objects::namespaced::<Lease>(&admin_client_at(dir, server).await?, "kube-system");
        let lock = Self { leases, node: node.to_owned() };
        within(TIMEOUT, lock.write(drain_seconds)).await?;
        Ok(lock)
    }

    async fn write(&self, drain_seconds: u64) -> Result<(), Failure> {
        let now = Timestamp::now();
        let seconds = i32::try_from(drain_seconds.saturating_add(MARGIN_SECONDS)).unwrap_or(i32::MAX);
        let spec = LeaseSpec {
            holder_identity: Some(self.node.clone()),
            lease_duration_seconds: Some(seconds),
            acquire_time: Some(MicroTime(now)),
            ..LeaseSpec::default()
        };

        let Some(stored) = self.leases.get_opt(LEASE).await? else {
            let is_created =
                objects::create(&self.leases, json!({"metadata": {"name": LEASE}, "spec": spec})).await?;
            return if is_created { Ok(()) } else { Err(LockedError::JustTaken.into()) };
        };
        if let Some(other) = holder(lease_spec(&stored), now)
            && other != self.node
        {
            return Err(LockedError::HeldBy(other).into());
        }

        // The resource version makes the patch fail if another node has taken the Lease since it was read.
        let patch = json!({"metadata": {"resourceVersion": stored.metadata.resource_version}, "spec": spec});
        self.leases.patch(LEASE, &PatchParams::default(), &Patch::Merge(patch)).await?;
        Ok(())
    }

    pub(super) async fn release(self) {
        // The removal of a member may cause an election, so this keeps trying for a while.
        if let Err(error) = retry_for(TIMEOUT, || within(DELETE_TIMEOUT, self.delete_if_held())).await {
            tracing::warn!(%error, "failed to delete the Lease {LEASE}, which expires by itself");
        }
    }

    async fn delete_if_held(&self) -> Result<(), Failure> {
        objects::delete_if(&self.leases, LEASE, |lease| {
            lease_spec(lease).holder_identity.as_ref() == Some(&self.node)
        })
        .await
    }
}

/// Returns a Lease's spec. A missing or malformed one counts as empty, and so has no holder.
fn lease_spec(lease: &DynamicObject) -> LeaseSpec {
    LeaseSpec::deserialize(&lease.data["spec"]).unwrap_or_default()
}

/// Returns the node that holds the Lease, unless the Lease has expired or is incomplete.
fn holder(spec: LeaseSpec, now: Timestamp) -> Option<String> {
    let MicroTime(acquired) = spec.acquire_time?;
    let duration = SignedDuration::from_secs(i64::from(spec.lease_duration_seconds?));
    if now.duration_since(acquired) >= duration {
        return None;
    }
    spec.holder_identity
}

#[cfg(test)]
mod tests {
    use kube_cluster_compose::Cluster;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leave_lock_has_one_holder_at_a_time() {
        let cluster = Cluster::builder().start().await.unwrap();
        let leases = objects::namespaced::<Lease>(&cluster.admin(), "kube-system");
        let [one, two] = ["one", "two"].map(|node| LeaveLock { leases: leases.clone(), node: node.into() });

        one.write(60).await.unwrap();
        one.write(60).await.unwrap();
        assert!(two.write(60).await.unwrap_err().to_string().starts_with("one is leaving"));

        one.release().await;
        two.write(60).await.unwrap();
    }
}

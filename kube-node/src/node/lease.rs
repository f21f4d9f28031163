//! Renews the node's Lease. Successful renewals also reveal when the API server is reachable again.

use k8s_openapi::{
    api::coordination::v1::{Lease, LeaseSpec},
    apimachinery::pkg::apis::meta::v1::{MicroTime, OwnerReference},
};
use kube::{
    Api,
    api::{ObjectMeta, Patch, PatchParams, PostParams},
};
use kube_ctrl_informer::outage::{self, Outage};
use serde_json::json;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::NodeStatusUpdater;
use crate::{Error, Result};

const LEASE_NAMESPACE: &str = "kube-node-lease";

impl NodeStatusUpdater {
    /// Renews the Lease forever. After an outage it signals `reconnected`, because the node may have been
    /// marked unreachable and its watches may be dead.
    pub(super) async fn run_lease_loop(&self, node_uid: watch::Receiver<Option<String>>) {
        let period = self.config.lease_renew;
        // Without a timeout, TCP's backoff would delay retransmitting a lost request by as long as the outage has
        // already lasted.
        let request_timeout = period / 2;
        let retry_delay = period / 10;
        // A longer gap between two renewals means that at least one was missed.
        let outage_threshold = period * 2;

        let mut owner = None::<OwnerReference>;
        let mut renewed_at = None::<Instant>;
        let mut outage = Outage::default();

        loop {
            // Refresh a stale ownerReference, because the garbage collector deletes a Lease owned by an
            // earlier Node of the same name.
            if let Some(reference) = &owner
                && node_uid.borrow().as_ref().is_some_and(|uid| *uid != reference.uid)
            {
                owner = None;
            }

            let result = timeout(request_timeout, self.renew_lease(&mut owner)).await;
            let result = result.unwrap_or_else(|_| Err(timeout_error()));
            outage::record(&mut outage, "renew the node's Lease", &result);
            if result.is_err() {
                sleep(retry_delay).await;
                continue;
            }

            if renewed_at.is_some_and(|previous| previous.elapsed() > outage_threshold) {
                tracing::debug!("the Lease was renewed after an outage");
                self.reconnected.send_replace(());
            }
            renewed_at = Some(Instant::now());
            sleep(period).await;
        }
    }

    /// Renews the Lease, or creates it if it does not exist. `owner` caches the reference to the Node.
    async fn renew_lease(&self, owner: &mut Option<OwnerReference>) -> Result<()> {
        let name = &self.config.node_name;
        let now = MicroTime(self.clock.now());
        let leases: Api<Lease> = Api::namespaced(self.client.clone(), LEASE_NAMESPACE);
        if owner.is_none() {
            *owner = self.nodes().get_opt(name).await?.map(|node| OwnerReference {
                api_version: "v1".to_owned(),
                kind: "Node".to_owned(),
                name: name.clone(),
                uid: node.metadata.uid.unwrap_or_default(),
                ..OwnerReference::default()
            });
        }

        let mut patch = json!({"spec": {"renewTime": now, "holderIdentity": name}});
        // Always patch the ownerReference, because the Lease may have been created before the Node.
        if let Some(owner) = owner {
            patch["metadata"] = json!({"ownerReferences": [owner]});
        }
        match leases.patch(name, &PatchParams::default(), &Patch::Merge(&patch)).await {
            Ok(_) => return Ok(()),
            Err(kube::Error::Api(status)) if status.code == 404 => {}
            Err(error) => return Err(error.into()),
        }

        let lease = Lease {
            metadata: ObjectMeta {
                name: Some(name.clone()),
                namespace: Some(LEASE_NAMESPACE.to_owned()),
                owner_references: owner.clone().map(|owner| vec![owner]),
                ..ObjectMeta::default()
            },
            spec: Some(LeaseSpec {
                holder_identity: Some(name.clone()),
                lease_duration_seconds: i32::try_from(self.config.lease_duration.as_secs()).ok(),
                renew_time: Some(now),
                ..LeaseSpec::default()
            }),
        };
        leases.create(&PostParams::default(), &lease).await?;
        Ok(())
    }
}

pub(super) fn timeout_error() -> Error {
    Error::Api(Box::new(kube::Error::Service("the API server did not answer in time".into())))
}

//! Delays a new pod's startup until its network policies are enforced.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::{Error, Result};

/// A pod on this node whose network is set up but whose containers have not started.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewPod {
    /// The pod's namespace.
    pub namespace: String,
    /// The pod's name.
    pub name: String,
    /// The pod's labels.
    pub labels: BTreeMap<String, String>,
    /// The pod's IP addresses.
    pub ips: Vec<IpAddr>,
}

/// A request to enforce the policies of a new pod.
#[derive(Debug)]
pub(super) struct PolicyEnforcementRequest {
    pub(super) pod: NewPod,
    /// The channel to notify once the pod's policies are enforced.
    pub(super) done: oneshot::Sender<Result<()>>,
}

/// Blocks a new pod's startup until its network policies are enforced. Clones refer to the same
/// [`Enforcer`](super::Enforcer).
#[derive(Debug, Clone)]
pub struct PodStartGate {
    pub(super) admissions: mpsc::Sender<PolicyEnforcementRequest>,
    pub(super) admission_timeout: Duration,
}

impl PodStartGate {
    /// Waits until the policies that apply to the pod are enforced. Call this after setting up the pod's
    /// network and before starting its first process.
    ///
    /// # Errors
    /// Returns [`Error::Unready`] after the enforcer's configured timeout, [`Error::Unsupported`] if the dataplane
    /// cannot enforce the pod's policies, and [`Error::Stopped`] if the enforcer has stopped. The pod must not start
    /// then; a retry may succeed.
    pub async fn admit(&self, pod: NewPod) -> Result<()> {
        let (done, enforced) = oneshot::channel();
        let wait = async {
            // The channels' errors say only that the enforcer has dropped its end.
            self.admissions.send(PolicyEnforcementRequest { pod, done }).await.map_err(|_| Error::Stopped)?;
            enforced.await.map_err(|_| Error::Stopped)?
        };
        timeout(self.admission_timeout, wait)
            .await
            .map_err(|_| Error::Unready { what: "network policies" })?
    }
}

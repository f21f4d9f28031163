//! Holds a new pod's network back until its policies are in force.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::Duration;

use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::{Error, Result};

/// A pod on this node whose network is set up but in which nothing runs yet.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct NewPod {
    /// Its namespace.
    pub namespace: String,
    /// Its name.
    pub name: String,
    /// Its labels.
    pub labels: BTreeMap<String, String>,
    /// Its addresses.
    pub ips: Vec<IpAddr>,
}

/// A pod, and whom to tell that its policies are in force.
pub(super) type Admission = (NewPod, oneshot::Sender<()>);

/// Blocks a new pod's startup until its network policies are enforced. Clones refer to the same
/// [`Enforcer`](super::Enforcer).
#[derive(Debug, Clone)]
pub struct Gate {
    pub(super) admissions: mpsc::Sender<Admission>,
    pub(super) patience: Duration,
}

impl Gate {
    /// Waits until the policies that apply to the pod are enforced. Call it after setting up the pod's network and
    /// before starting its first process.
    ///
    /// # Errors
    /// [`Error::Unready`] after the enforcer's configured timeout, [`Error::Stopped`] if the enforcer has stopped. The
    /// pod must not start then; a retry may succeed.
    pub async fn admit(&self, pod: NewPod) -> Result<()> {
        let (done, in_force) = oneshot::channel();
        let wait = async {
            self.admissions.send((pod, done)).await.map_err(|_| Error::Stopped)?;
            in_force.await.map_err(|_| Error::Stopped)
        };
        timeout(self.patience, wait).await.map_err(|_| Error::Unready { what: "network policies" })?
    }
}

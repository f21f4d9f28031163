//! The extension points from Reserve to PostBind.

use std::sync::Arc;
use std::time::Duration;

#[cfg(feature = "client")]
use async_trait::async_trait;
#[cfg(feature = "client")]
use kube::Client;

use super::Status;
use crate::Error;
use crate::pod::PodInfo;
use crate::snapshot::{DevicePlan, PodVolumeBindings, Snapshot};

/// A pod and its chosen node, to be bound through the API server.
#[derive(Clone, Debug)]
pub struct Binding<'a> {
    /// The pod to bind.
    pub pod: &'a PodInfo,
    /// The name of the chosen node.
    pub node: &'a str,
    /// The PVCs to bind or provision before the pod is bound; `None` during Reserve.
    pub volumes: Option<&'a PodVolumeBindings>,
    /// The ResourceClaims to allocate and reserve before the pod is bound; `None` during Reserve.
    pub devices: Option<&'a DevicePlan>,
}

/// The Reserve extension point: bookkeeping for the chosen node, inside the scheduling cycle. State that
/// affects later scheduling cycles belongs in the snapshot, so that each cycle remains a pure function of the
/// snapshot.
#[doc(alias = "ReservePlugin")]
pub trait Reserve {
    /// Reserves resources for the pod on its chosen node.
    ///
    /// # Errors
    /// Returns a [`Status`] if reserving fails; `unreserve` is then called on every plugin.
    fn reserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>) -> Result<(), Status>;

    /// Releases the resources that `reserve` claimed. Idempotent; also called for plugins whose `reserve` was
    /// never called.
    fn unreserve(&self, snapshot: &mut Snapshot, binding: &Binding<'_>);
}

/// A [`Permit`] plugin's verdict for a pod that it does not reject.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PermitDecision {
    /// Allow the pod.
    Allow,
    /// Allow the pod, and the pods with these keys that are waiting on this plugin.
    AllowTogether(Vec<Arc<str>>),
    /// Keep the pod waiting on its node until the plugin allows it through `WaitingPods`;
    /// it is rejected after this timeout, at most 15 minutes.
    Wait(Duration),
}

/// The Permit extension point: allows, rejects or delays binding, as for gang scheduling.
#[doc(alias = "PermitPlugin")]
pub trait Permit: Send + Sync {
    /// Decides whether binding may begin. Called once, inside the scheduling cycle, after every `reserve` and
    /// before the pod is assumed in the snapshot.
    ///
    /// # Errors
    /// A [`Status`] when the pod is rejected.
    fn permit(&self, snapshot: &Snapshot, binding: &Binding<'_>) -> Result<PermitDecision, Status>;
}

/// The PreBind extension point: prepares the node, for example by attaching volumes.
///
/// Requires the `client` feature of `kube-sched-core`, which `kube-sched` enables.
#[cfg(feature = "client")]
#[doc(alias = "PreBindPlugin")]
#[async_trait]
pub trait PreBind: Send + Sync {
    /// Prepares the node for the pod. May be cancelled at any await; must be idempotent.
    ///
    /// # Errors
    /// Any [`Error`] stops the binding; the pod is retried after a backoff.
    async fn pre_bind(&self, client: &Client, binding: &Binding<'_>) -> Result<(), Error>;
}

/// The Bind extension point: binds a pod to its node.
///
/// Requires the `client` feature of `kube-sched-core`, which `kube-sched` enables.
#[cfg(feature = "client")]
#[doc(alias = "BindPlugin")]
#[async_trait]
pub trait Bind: Send + Sync {
    /// Binds the pod; `Ok(false)` leaves it to the next plugin. Must be idempotent.
    ///
    /// # Errors
    /// Any [`Error`] stops the binding; the pod is retried after a backoff.
    async fn bind(&self, client: &Client, binding: &Binding<'_>) -> Result<bool, Error>;
}

/// The PostBind extension point: a notification after binding.
#[doc(alias = "PostBindPlugin")]
pub trait PostBind: Send + Sync {
    /// Called after the pod has been bound.
    fn post_bind(&self, binding: &Binding<'_>);
}

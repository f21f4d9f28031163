//! A control plane on several machines.
//!
//! Each has a [`Membership`] and runs all roles as static pods; their stores are one Raft group. The first machine takes its seat when a token for
//! another one is made (`founding`). Others get the cluster's keys from a sealed Secret (`keys`), and enter the store as learners (`members`).

mod certificate_key;
mod etcd_members;
mod membership;
pub(super) mod peers;
mod promotion;
mod shared_keys;

use std::time::Duration;

use kube_cluster_compose::Failure;
use tokio::time::{Instant, sleep};

pub use certificate_key::CertificateKey;
pub(super) use etcd_members::EtcdMembers;
pub(super) use membership::Membership;
pub(super) use promotion::{ask, asked, with_membership};
pub(super) use shared_keys::SharedKeys;

/// The label of these machines' nodes.
pub(crate) const LABEL: &str = kube_cluster_compose::CONTROL_PLANE_LABEL;

/// Tries until it works, for three minutes; then the last failure counts.
pub(super) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    let end = Instant::now() + Duration::from_secs(180);
    loop {
        match attempt().await {
            Err(error) if Instant::now() < end => tracing::debug!(%error, "trying again"),
            done => return done,
        }
        sleep(Duration::from_millis(250)).await;
    }
}

//! A highly available control plane on several machines.
//!
//! Each control plane node has a [`ControlPlaneMembership`] and runs all components as static pods. The nodes' stores
//! form one Raft group.
//!
//! | module | purpose |
//! |---|---|
//! | `promotion` | makes the first machine an HA member when a control plane join token is created |
//! | `shared_keys` | passes the cluster's keys to joining nodes in an encrypted Secret |
//! | `etcd_members` | adds nodes to etcd as learners, and removes them |
//! | `member_removal` | removes the etcd member of a deleted Node |
//! | `address_change` | moves a member to its machine's new address |

pub(super) mod address_change;
mod certificate_key;
mod ephemeral;
mod etcd_members;
mod member;
pub(super) mod member_removal;
mod membership;
pub(super) mod peers;
mod promotion;
mod shared_keys;

use std::time::Duration;

use kube_cluster_compose::Failure;
use tokio::time::{Instant, sleep};

pub use certificate_key::CertificateKey;
pub(super) use ephemeral::CaPair;
pub(super) use etcd_members::EtcdMembershipClient;
pub(super) use member::{EtcdMember, LocalMemberList};
pub(super) use membership::ControlPlaneMembership;
pub(super) use promotion::{await_promotion, request_promotion, with_membership};
pub(super) use shared_keys::SharedKeys;

/// The label that marks control plane Nodes.
pub(crate) const LABEL: &str = kube_cluster_compose::CONTROL_PLANE_LABEL;

/// Retries `attempt` for up to three minutes, then returns the last error.
pub(super) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    retry_for(Duration::from_secs(180), attempt).await
}

async fn retry_for<T, F: Future<Output = Result<T, Failure>>>(
    timeout: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    let deadline = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(error) if Instant::now() < deadline => tracing::debug!(%error, "trying again"),
            done => return done,
        }
        sleep(Duration::from_millis(250)).await;
    }
}

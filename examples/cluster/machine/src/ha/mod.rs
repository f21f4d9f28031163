//! A control plane on several machines.
//!
//! Each has a [`Membership`] and runs all roles as static pods; their stores are one Raft group.
//!
//! | module | job |
//! |---|---|
//! | `promotion` | the first machine gets its membership when a token for another one is created |
//! | `shared_keys` | the others get the cluster's keys from a sealed Secret |
//! | `etcd_members` | they enter etcd as learners, and leave it |
//! | `member_removal` | the member of a deleted Node is removed |
//! | `address_change` | a member follows its machine to a new address |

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
pub(super) use etcd_members::EtcdMembers;
pub(super) use member::{LocalView, Member};
pub(super) use membership::Membership;
pub(super) use promotion::{await_promotion, request_promotion, with_membership};
pub(super) use shared_keys::SharedKeys;

/// The label of these machines' nodes.
pub(crate) const LABEL: &str = kube_cluster_compose::CONTROL_PLANE_LABEL;

/// Tries until it works, for three minutes; then the last failure counts.
pub(super) async fn retry<T, F: Future<Output = Result<T, Failure>>>(
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    retry_for(Duration::from_secs(180), attempt).await
}

async fn retry_for<T, F: Future<Output = Result<T, Failure>>>(
    timeout: Duration,
    attempt: impl Fn() -> F,
) -> Result<T, Failure> {
    let end = Instant::now() + timeout;
    loop {
        match attempt().await {
            Err(error) if Instant::now() < end => tracing::debug!(%error, "trying again"),
            done => return done,
        }
        sleep(Duration::from_millis(250)).await;
    }
}

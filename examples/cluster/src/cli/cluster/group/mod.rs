//! A control plane on several machines.
//!
//! Each has a [`Seat`] and runs all roles as static pods; their stores are one Raft group. The first machine takes its seat when a token for
//! another one is made (`founding`). Others get the cluster's keys from a sealed Secret (`keys`), and enter the store as learners (`members`).

mod founding;
mod keys;
mod members;
pub(super) mod peers;
mod seal;
mod seat;

use std::time::Duration;

use tokio::time::{Instant, sleep};

use crate::cli::Failure;
pub(super) use founding::{ask, asked, seated};
pub(super) use keys::Keys;
pub(super) use members::Members;
pub(super) use seal::CertificateKey;
pub(super) use seat::Seat;

/// The label of these machines' nodes.
pub(super) const LABEL: &str = "node-role.kubernetes.io/control-plane";

/// Tries until it works, for three minutes; then the last failure counts.
pub(super) async fn patiently<T, F: Future<Output = Result<T, Failure>>>(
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

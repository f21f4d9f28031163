//! Lease-based leader election, compatible with client-go's.
//!
//! A candidate that finds the Lease held waits until it has been unchanged for a lease duration, measured on its own
//! clock: clocks of different machines are never compared. This wraps [`kube_ctrl_informer::leader`], which programs
//! without controllers can use directly.

use crate::Clock;
use crate::error::{Error, Result};
use kube::Client;
use kube_ctrl_informer::leader::{ElectionConfig, InvalidElectionConfig};
use std::future::Future;
use std::time::Duration;
use tokio_util::sync::CancellationToken;

pub use kube_ctrl_informer::leader::LeadershipEnd;

/// Leader election settings: the Lease, the candidate's identity and the timing.
#[doc(alias = "LeaderElectionConfig")]
#[derive(Clone, Debug)]
pub struct LeaderConfig {
    /// The namespace of the Lease. Default: `kube-system`.
    pub namespace: String,
    /// The name of the Lease. Default: `kube-controller-manager`.
    pub name: String,
    /// The candidate's holder identity; must be unique. Default: empty, which is invalid.
    pub identity: String,
    /// How long other candidates wait after the last observed renewal before taking over the Lease. Default: 15 s.
    pub lease_duration: Duration,
    /// How long the leader retries renewing the Lease before it gives up leadership. Default: 10 s.
    pub renew_deadline: Duration,
    /// The interval between attempts to acquire or renew the Lease. Default: 2 s.
    pub retry_period: Duration,
    /// The wall clock for the timestamps in the Lease. Default: the system clock.
    pub clock: Clock,
}

impl Default for LeaderConfig {
    fn default() -> Self {
        let ElectionConfig {
            namespace,
            name,
            identity,
            lease_duration,
            renew_deadline,
            retry_period,
            clock,
            ..
        } = ElectionConfig::new("kube-controller-manager", "");
        Self { namespace, name, identity, lease_duration, renew_deadline, retry_period, clock }
    }
}

impl From<LeaderConfig> for ElectionConfig {
    fn from(config: LeaderConfig) -> Self {
        let mut candidate = Self::new(config.name, config.identity);
        candidate.namespace = config.namespace;
        candidate.lease_duration = config.lease_duration;
        candidate.renew_deadline = config.renew_deadline;
        candidate.retry_period = config.retry_period;
        candidate.clock = config.clock;
        candidate
    }
}

impl From<InvalidElectionConfig> for Error {
    fn from(invalid: InvalidElectionConfig) -> Self {
        Self::Config(invalid.0)
    }
}

impl LeaderConfig {
    /// Validates the settings, including that the durations leave room for retries.
    ///
    /// # Errors
    /// [`Error::Config`] if a setting is invalid.
    pub fn validate(&self) -> Result<()> {
        Ok(ElectionConfig::from(self.clone()).validate()?)
    }
}

/// Acquires the Lease, then runs `lead` for as long as it is held.
///
/// The token passed to `lead` is cancelled when the Lease is lost or on `shutdown`; `lead` must then stop acting
/// immediately, and is dropped if it has not returned within a retry period. On exit the Lease is released, so that
/// another candidate can take over without waiting.
///
/// # Errors
/// Returns [`Error::Config`] if the configuration is invalid. An unreachable API server is retried and causes
/// no error.
pub async fn run<F, W>(
    client: Client,
    config: LeaderConfig,
    shutdown: CancellationToken,
    lead: F,
) -> Result<LeadershipEnd>
where
    F: FnOnce(CancellationToken) -> W,
    W: Future<Output = ()>,
{
    Ok(kube_ctrl_informer::leader::run(client, config.into(), shutdown, lead).await?)
}

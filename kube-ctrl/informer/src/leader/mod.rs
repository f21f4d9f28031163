//! Lease-based leader election, compatible with client-go's.
//!
//! A candidate that finds the Lease held waits until it has been unchanged for a lease duration, measured on its own
//! clock: clocks of different machines are never compared.

mod plan;
#[cfg(test)]
mod tests;

use crate::Clock;
use crate::outage::{self, Outage};
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::{Api, PostParams};
use kube::{Client, ResourceExt};
use plan::{LeaseAction, ObservedLease};
use std::fmt;
use std::future::Future;
use std::time::Duration;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

/// Leader election settings: the Lease, the candidate's identity and the timing.
///
/// ```
/// # use kube_ctrl_informer::leader::ElectionConfig;
/// let mut candidate = ElectionConfig::new("kube-scheduler", "host-7_2f1c");
/// candidate.retry_period = std::time::Duration::from_secs(1);
/// assert!(candidate.validate().is_ok());
/// ```
#[doc(alias = "LeaderElectionConfig")]
#[derive(Clone, Debug)]
pub struct ElectionConfig {
    /// The namespace of the Lease. Default: `kube-system`.
    pub namespace: String,
    /// The name of the Lease.
    pub name: String,
    /// The candidate's holder identity; must be unique.
    pub identity: String,
    /// How long other candidates wait after the last renewal they observed before taking over. Default: 15 s.
    pub lease_duration: Duration,
    /// How long the leader tries to renew before it gives up. Default: 10 s.
    pub renew_deadline: Duration,
    /// The interval between attempts to acquire or renew the Lease. Default: 2 s.
    pub retry_period: Duration,
    /// The wall clock for the timestamps in the Lease. Default: the system clock.
    pub clock: Clock,
}

/// The error for an invalid leader election configuration.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct InvalidElectionConfig(pub &'static str);

impl fmt::Display for InvalidElectionConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.0)
    }
}

impl std::error::Error for InvalidElectionConfig {}

impl ElectionConfig {
    /// Creates a candidate with the default timing.
    pub fn new(name: impl Into<String>, identity: impl Into<String>) -> Self {
        Self {
            namespace: "kube-system".into(),
            name: name.into(),
            identity: identity.into(),
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
            clock: Clock::system(),
        }
    }

    /// Checks that the identity is set and that the durations leave room for retries.
    ///
    /// # Errors
    /// Returns [`InvalidElectionConfig`] with a description of the problem.
    pub fn validate(&self) -> Result<(), InvalidElectionConfig> {
        if self.identity.is_empty() {
            return Err(InvalidElectionConfig("the leader election identity is empty"));
        }
        if self.lease_duration <= self.renew_deadline {
            return Err(InvalidElectionConfig("the lease duration must be longer than the renew deadline"));
        }
        if self.renew_deadline <= self.retry_period.mul_f64(1.2) {
            return Err(InvalidElectionConfig("the renew deadline must be longer than 1.2 retry periods"));
        }
        if self.retry_period.is_zero() {
            return Err(InvalidElectionConfig("the retry period is zero"));
        }
        Ok(())
    }
}

/// The reason why leadership ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeadershipEnd {
    /// The caller requested shutdown; the Lease was released.
    Shutdown,
    /// The leader's work returned; the Lease was released.
    Finished,
    /// The Lease could not be renewed in time. Another candidate may be the leader, so the process should
    /// exit or run for election again.
    Lost,
}

/// Acquires the Lease, then runs `lead` for as long as it is held.
///
/// The token passed to `lead` is cancelled when the Lease is lost or on `shutdown`; `lead` must then stop acting
/// immediately, and is dropped if it has not returned within a retry period. On exit the Lease is released, so that
/// another candidate can take over without waiting.
///
/// # Errors
/// Returns [`InvalidElectionConfig`] for a bad configuration. An unreachable API server is retried instead of reported.
pub async fn run<F, W>(
    client: Client,
    candidate: ElectionConfig,
    shutdown: CancellationToken,
    lead: F,
) -> Result<LeadershipEnd, InvalidElectionConfig>
where
    F: FnOnce(CancellationToken) -> W,
    W: Future<Output = ()>,
{
    candidate.validate()?;
    let mut elector = Elector::new(client, candidate);
    tokio::select! {
        () = shutdown.cancelled() => return Ok(LeadershipEnd::Shutdown),
        () = elector.acquire() => {}
    }
    tracing::info!(lease = %elector.candidate.name, identity = %elector.candidate.identity, "leader election won");

    let token = shutdown.child_token();
    let mut work = std::pin::pin!(lead(token.clone()));
    let mut has_returned = false;
    let ended = tokio::select! {
        biased;
        () = &mut work => {
            has_returned = true;
            if shutdown.is_cancelled() { LeadershipEnd::Shutdown } else { LeadershipEnd::Finished }
        }
        () = shutdown.cancelled() => LeadershipEnd::Shutdown,
        () = elector.renew() => LeadershipEnd::Lost,
    };
    token.cancel();
    tracing::info!(lease = %elector.candidate.name, reason = ?ended, "stopped leading");

    if !has_returned {
        // Work that does not stop in time is dropped, so that it cannot act beside the next leader.
        let _ = tokio::time::timeout(elector.candidate.retry_period, &mut work).await;
    }
    if ended != LeadershipEnd::Lost {
        // An unresponsive API server must not delay the exit. The Lease then expires by itself.
        let _ = tokio::time::timeout(elector.candidate.retry_period, elector.release()).await;
    }
    Ok(ended)
}

struct Elector {
    api: Api<Lease>,
    candidate: ElectionConfig,
    observed: Option<ObservedLease>,
    outage: Outage,
}

impl Elector {
    fn new(client: Client, candidate: ElectionConfig) -> Self {
        let api = Api::namespaced(client, &candidate.namespace);
        Self { api, candidate, observed: None, outage: Outage::default() }
    }

    async fn acquire(&mut self) {
        while !self.try_acquire_or_renew().await {
            tokio::time::sleep(self.candidate.retry_period).await;
        }
    }

    /// Keeps renewing the Lease, and returns once renewal has failed for the renew deadline.
    async fn renew(&mut self) {
        let mut renewed = Instant::now();
        loop {
            tokio::time::sleep(self.candidate.retry_period).await;
            let remaining = self.candidate.renew_deadline.saturating_sub(renewed.elapsed());
            match tokio::time::timeout(remaining, self.try_acquire_or_renew()).await {
                Ok(true) => renewed = Instant::now(),
                Ok(false) if renewed.elapsed() < self.candidate.renew_deadline => {}
                Ok(false) | Err(_) => return,
            }
        }
    }

    /// Makes one attempt to acquire or renew the Lease, and returns whether this candidate holds it.
    async fn try_acquire_or_renew(&mut self) -> bool {
        let held = self.try_once().await;
        outage::record(
            &mut self.outage,
            &format!("acquire or renew the Lease {}", self.candidate.name),
            &held,
        );
        held.unwrap_or(false)
    }

    async fn try_once(&mut self) -> kube::Result<bool> {
        let lease = self.api.get_opt(&self.candidate.name).await?;
        self.observed = plan::observe(self.observed.take(), lease.as_ref(), Instant::now());

        let now = self.candidate.clock.now();
        let params = PostParams::default();
        let written =
            match plan::next_action(&self.candidate, lease, self.observed.as_ref(), Instant::now(), now) {
                LeaseAction::Wait => return Ok(false),
                LeaseAction::Create(lease) => self.api.create(&params, &lease).await?,
                // The resource version lets only one of several candidates win.
                LeaseAction::Replace(lease) => self.api.replace(&lease.name_any(), &params, &lease).await?,
            };
        self.observed = plan::observe(self.observed.take(), Some(&written), Instant::now());
        Ok(true)
    }

    /// Releases the Lease if possible. After a failure it expires by itself.
    async fn release(&self) {
        if let Err(error) = self.try_release().await {
            tracing::debug!(lease = %self.candidate.name, %error, "failed to release the Lease, leaving it to expire");
        }
    }

    async fn try_release(&self) -> kube::Result<()> {
        if let Some(lease) = self.api.get_opt(&self.candidate.name).await?
            && let Some(lease) = plan::released(&self.candidate, lease, self.candidate.clock.now())
        {
            self.api.replace(&self.candidate.name, &PostParams::default(), &lease).await?;
        }
        Ok(())
    }
}

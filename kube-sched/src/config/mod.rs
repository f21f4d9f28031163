//! Scheduler configuration: `Config` for the scheduling loop, and `KubeSchedulerConfiguration` for the whole
//! kube-scheduler process.
//!
//! [`Settings::from_yaml`] checks a file against the `schema`, decodes it into a `document`, runs its `validation`, and
//! builds each `profile`. For display, `complete` fills in all defaults, and `configz` gives them upstream's Go names.

mod complete;
mod configz;
mod document;
mod extenders;
mod extension_point;
mod profile;
mod schema;
mod settings;
mod validation;

#[cfg(test)]
mod tests;

pub use settings::{ClientConnection, LeaderElection, Settings};

use std::collections::HashSet;

use crate::Clock;
use crate::Error;
use crate::extender::Extender;
use crate::framework::Profile;
use crate::metrics::Metrics;
use crate::queue::QueueConfig;
use crate::waiting::WaitingPods;

/// Configuration of a [`Scheduler`](crate::Scheduler).
#[derive(Debug, Clone)]
pub struct Config {
    /// One profile for each `schedulerName` to serve. Default: the `default-scheduler`.
    pub profiles: Vec<Profile>,
    /// Backoff durations and limits of the scheduling queue.
    pub queue: QueueConfig,
    /// Maximum concurrent bindings; scheduling pauses at the limit. Default 256.
    pub max_bindings: usize,
    /// Maximum Events waiting to be sent; further Events are dropped, but status updates never are. Default 4,096.
    pub max_reports: usize,
    /// Whether a pod gets a `status.nominatedNodeName` while its binding waits for a permit, volumes or devices, so that
    /// an autoscaler keeps the node. Upstream's feature gate `NominatedNodeNameForExpectation`. Default true.
    pub nominates_waiting_pods: bool,
    /// Seeds the tie-break between nodes with equal scores. Default 0.
    pub seed: u64,
    /// The `reportingInstance` of the Events that this process records. Default `kube-sched`.
    pub reporting_instance: String,
    /// The wall clock for conditions and Events. Default: the system clock.
    pub clock: Clock,
    /// The scheduler's metrics; register them to expose them. Default: a new set.
    pub metrics: Metrics,
    /// Scheduler extenders, called in this order. Default: none.
    pub extenders: Vec<Extender>,
    /// The pods waiting at Permit; share it with the plugins that allow them. Default: empty.
    pub waiting_pods: WaitingPods,
}

impl Default for Config {
    fn default() -> Self {
        Self {
            profiles: vec![Profile::default()],
            queue: QueueConfig::default(),
            max_bindings: 256,
            max_reports: 4096,
            nominates_waiting_pods: true,
            seed: 0,
            reporting_instance: "kube-sched".to_owned(),
            clock: Clock::system(),
            metrics: Metrics::default(),
            extenders: Vec::new(),
            waiting_pods: WaitingPods::default(),
        }
    }
}

impl Config {
    /// Validates the configuration.
    ///
    /// # Errors
    /// Returns [`Error::Config`] if there is no profile, two profiles have the same name, a profile is
    /// incomplete, or a limit is zero.
    pub fn validate(&self) -> Result<(), Error> {
        let names: HashSet<_> = self.profiles.iter().map(|profile| &profile.scheduler_name).collect();
        let has_duplicate_names = names.len() < self.profiles.len();
        if self.profiles.is_empty() || has_duplicate_names {
            return Err(Error::Config(
                "there must be at least one profile, each with its own scheduler name".to_owned(),
            ));
        }
        if self.max_bindings == 0 || self.max_reports == 0 {
            return Err(Error::Config("limits must be positive".to_owned()));
        }

        self.queue.validate()?;
        for profile in &self.profiles {
            profile.validate()?;
        }
        Ok(())
    }
}

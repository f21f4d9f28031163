//! The settings of the kube-scheduler process, loaded from a `KubeSchedulerConfiguration`.

use std::path::PathBuf;
use std::time::Duration;

use jiff::SignedDuration;
use kube_api_values::yaml;
use serde_json::Value;

use super::document::{
    ClientConnectionConfiguration, ExtenderSection, KubeSchedulerConfiguration, LeaderElectionConfiguration,
};
use super::extenders::non_empty;
use super::{complete, configz, profile, schema, validation};
use crate::framework::Registry;
use crate::internal::{FieldErrors, format_errors};
use crate::queue::QueueConfig;
use crate::{Config, Error, ExtenderConfig};

/// A parsed `KubeSchedulerConfiguration` (`kubescheduler.config.k8s.io/v1`): settings for the scheduler and its
/// process.
#[doc(alias = "KubeSchedulerConfiguration")]
#[derive(Debug, Clone, Default)]
pub struct Settings {
    /// The configuration to pass to [`Scheduler::new`](crate::Scheduler::new).
    pub scheduler: Config,
    /// The extenders, to be [connected](crate::Extender::connect) and added to the scheduler's configuration.
    pub extenders: Vec<ExtenderConfig>,
    /// Leader election settings.
    pub leader_election: LeaderElection,
    /// API server connection settings.
    pub client_connection: ClientConnection,
    /// The parsed configuration file that these settings came from.
    document: KubeSchedulerConfiguration,
}

/// Settings for Lease-based leader election.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct LeaderElection {
    /// Whether to schedule only while holding the Lease. Default true.
    pub leader_elect: bool,
    /// How long other candidates wait after the last renewal they observed. Default 15 s.
    pub lease_duration: Duration,
    /// How long the leader tries to renew before it gives up. Default 10 s.
    pub renew_deadline: Duration,
    /// The interval between attempts to acquire or renew the Lease. Default 2 s.
    pub retry_period: Duration,
    /// The lease's namespace. Default `kube-system`.
    pub resource_namespace: String,
    /// The lease's name. Default `kube-scheduler`.
    pub resource_name: String,
}

impl Default for LeaderElection {
    fn default() -> Self {
        Self {
            leader_elect: true,
            lease_duration: Duration::from_secs(15),
            renew_deadline: Duration::from_secs(10),
            retry_period: Duration::from_secs(2),
            resource_namespace: "kube-system".to_owned(),
            resource_name: "kube-scheduler".to_owned(),
        }
    }
}

/// Settings for the connection to the API server.
#[derive(Debug, Clone, PartialEq)]
pub struct ClientConnection {
    /// The kubeconfig path; `None` if the document specifies none.
    pub kubeconfig: Option<PathBuf>,
    /// Upstream's client-side rate limit, in requests per second. Default 50. This client has no such limit: the
    /// server's API Priority and Fairness serves the purpose better.
    pub qps: f32,
    /// The burst size of upstream's client-side rate limiter. Default 100.
    pub burst: i32,
}

impl Default for ClientConnection {
    fn default() -> Self {
        Self { kubeconfig: None, qps: 50.0, burst: 100 }
    }
}

impl Settings {
    /// Parses a `KubeSchedulerConfiguration` from YAML or JSON. Plugins are looked up in `registry`.
    ///
    /// The whole document is validated, including fields that have no effect here: `parallelism` (a scheduling cycle
    /// runs on one thread), rate limits, content types and profiling. `preScore` lists are parsed and ignored: Score
    /// plugins prepare themselves. Resources that an extender marks as ignored are ignored by `NodeResourcesFit` in
    /// every profile.
    ///
    /// Errors in plugin arguments give their field path in the document, where upstream names the plugin that failed
    /// to initialize.
    ///
    /// # Errors
    /// [`Error::Decode`] when the text is not a `KubeSchedulerConfiguration`, [`Error::Config`] with all
    /// validation errors in upstream's wording, [`Error::PluginArgs`] when a plugin rejects its arguments.
    ///
    /// ```
    /// use kube_sched::{Settings, framework::Registry};
    ///
    /// let settings = Settings::from_yaml("
    /// apiVersion: kubescheduler.config.k8s.io/v1
    /// kind: KubeSchedulerConfiguration
    /// leaderElection: {leaderElect: false}
    /// profiles:
    /// - schedulerName: default-scheduler
    /// - schedulerName: no-scoring
    ///   plugins: {score: {disabled: [{name: '*'}]}}
    /// ", &Registry::default())?;
    /// assert_eq!(settings.scheduler.profiles[1].scheduler_name, "no-scoring");
    /// # Ok::<(), kube_sched::Error>(())
    /// ```
    pub fn from_yaml(text: &str, registry: &Registry) -> Result<Self, Error> {
        let mut document = decode(text)?;
        document.set_defaults();
        errors_to_result(validation::validate_document(&document, registry))?;

        // This changes the document itself, so that `to_yaml` and `to_configz` show the ignored resources too.
        let ignored: Vec<_> =
            document.extenders.iter().flat_map(ExtenderSection::ignored_resources).collect();
        for profile in &mut document.profiles {
            profile.add_ignored_resources(&ignored);
        }

        Ok(Self {
            scheduler: scheduler_config(&document, registry)?,
            extenders: document.extenders.iter().cloned().map(Into::into).collect(),
            leader_election: document.leader_election.clone().into(),
            client_connection: document.client_connection.clone().into(),
            document,
        })
    }

    /// Serializes the configuration as YAML with all defaults filled in. Leader election and client connection have
    /// their current values, which flags may have overridden.
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if serialization fails, which no input document can cause.
    ///
    /// ```
    /// let yaml = kube_sched::Settings::default().to_yaml()?;
    /// assert!(yaml.contains("kind: KubeSchedulerConfiguration") && yaml.contains("minCandidateNodesPercentage: 10"));
    /// # Ok::<(), kube_sched::Error>(())
    /// ```
    pub fn to_yaml(&self) -> Result<String, Error> {
        // Serializing through a `Value` sorts the keys, as in upstream's output.
        let value = serde_json::to_value(self.effective_document()).map_err(decode_error)?;
        serde_saphyr::to_string(&value).map_err(decode_error)
    }

    /// Serializes the defaulted configuration as JSON, with the field names that upstream serves at `/configz`.
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if serialization fails, which no input document can cause.
    ///
    /// ```
    /// let shown = kube_sched::Settings::default().to_configz()?;
    /// assert!(shown.starts_with("{\"componentconfig\":{") && shown.contains("\"PodMaxBackoffSeconds\":10"));
    /// # Ok::<(), kube_sched::Error>(())
    /// ```
    pub fn to_configz(&self) -> Result<String, Error> {
        let internal = configz::to_internal_json(&self.effective_document()).map_err(decode_error)?;
        Ok(serde_json::json!({"componentconfig": internal}).to_string())
    }

    /// Returns the document with all defaults, and with the settings that the caller may have changed since.
    fn effective_document(&self) -> KubeSchedulerConfiguration {
        // The document of `Settings::default` was never parsed, and so has no profile yet.
        let mut document = self.document.clone();
        document.set_defaults();

        document.leader_election = (&self.leader_election).into();
        let ClientConnection { kubeconfig, qps, burst } = &self.client_connection;
        let connection = &mut document.client_connection;
        connection.qps = *qps;
        connection.burst = *burst;
        connection.kubeconfig =
            kubeconfig.as_ref().map_or_default(|path| path.to_string_lossy().into_owned());

        complete::complete(&mut document);
        document
    }
}

fn errors_to_result(errors: FieldErrors) -> Result<(), Error> {
    errors.into_result().map_err(|errors| Error::Config(format_errors(&errors)))
}

impl LeaderElection {
    /// Validates the leader election settings.
    ///
    /// # Errors
    /// Returns [`Error::Config`] with all validation errors if the leader election settings are invalid.
    pub fn validate(&self) -> Result<(), Error> {
        let mut errors = FieldErrors::default();
        validation::validate_leader_election(&self.into(), &mut errors);
        errors_to_result(errors)
    }
}

impl From<&LeaderElection> for LeaderElectionConfiguration {
    fn from(election: &LeaderElection) -> Self {
        Self {
            leader_elect: election.leader_elect,
            lease_duration: signed(election.lease_duration),
            renew_deadline: signed(election.renew_deadline),
            retry_period: signed(election.retry_period),
            resource_name: election.resource_name.clone(),
            resource_namespace: election.resource_namespace.clone(),
            ..Self::default()
        }
    }
}

/// Builds the scheduling loop's configuration from a validated document.
fn scheduler_config(document: &KubeSchedulerConfiguration, registry: &Registry) -> Result<Config, Error> {
    let mut profiles = Vec::new();
    for section in &document.profiles {
        let mut profile = profile::build_profile(section, registry)?;

        // A profile's own percentage overrides the document's. Validation has limited both to 100, so they fit.
        let percentage = section.percentage_of_nodes_to_score.or(document.percentage_of_nodes_to_score);
        profile.percentage_of_nodes_to_score =
            percentage.and_then(|percentage| u8::try_from(percentage).ok());
        profiles.push(profile);
    }

    let config = Config {
        profiles,
        queue: QueueConfig {
            initial_backoff: seconds(document.pod_initial_backoff_seconds),
            max_backoff: seconds(document.pod_max_backoff_seconds),
            ..QueueConfig::default()
        },
        ..Config::default()
    };
    config.validate()?;
    Ok(config)
}

impl From<LeaderElectionConfiguration> for LeaderElection {
    fn from(section: LeaderElectionConfiguration) -> Self {
        Self {
            leader_elect: section.leader_elect,
            lease_duration: section.lease_duration.unsigned_abs(),
            renew_deadline: section.renew_deadline.unsigned_abs(),
            retry_period: section.retry_period.unsigned_abs(),
            resource_namespace: section.resource_namespace,
            resource_name: section.resource_name,
        }
    }
}

impl From<ClientConnectionConfiguration> for ClientConnection {
    fn from(section: ClientConnectionConfiguration) -> Self {
        let kubeconfig = non_empty(section.kubeconfig).map(PathBuf::from);
        Self { kubeconfig, qps: section.qps, burst: section.burst }
    }
}

fn signed(duration: Duration) -> SignedDuration {
    SignedDuration::try_from(duration).unwrap_or(SignedDuration::MAX)
}

/// Converts a number of seconds that validation has found to be positive.
fn seconds(number: i64) -> Duration {
    Duration::from_secs(number.unsigned_abs())
}

fn decode(text: &str) -> Result<KubeSchedulerConfiguration, Error> {
    let file = yaml::Document::parse(text).and_then(yaml::Document::strict).map_err(decode_error)?;
    // This removes no key, but all `null` entries, so that they count as unset.
    let file = file.without(&[]);

    // The schema is checked first, because serde's errors do not have upstream's wording.
    let value: Value = file.decode().map_err(decode_error)?;
    schema::check(&value).map_err(decode_error)?;
    file.decode().map_err(decode_error)
}

fn decode_error(source: impl std::error::Error + Send + Sync + 'static) -> Error {
    Error::Decode(Box::new(source))
}

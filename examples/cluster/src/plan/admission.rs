//! Sends new objects through the admission of an API server in this process, as `cluster check` does.
//!
//! An object can be refused for two reasons: the cluster's limits and policies reject it, or it is a hand-written
//! sketch that no cluster would accept. A second server without limits and policies tells the two apart.

mod identity;
mod server;

use kube_api::internal::{is_missing_priority_class, is_missing_runtime_class};
use kube_api::{Level, User};
use kube_cluster_compose::Failure;
use kube_sched::simulation::Objects;
use serde_json::Value;
use tokio::runtime::{self, Runtime};

pub(super) use self::identity::{DEFAULT_SERVICE_ACCOUNT, manifest_user, service_account};
use self::server::{Server, error_text};
use super::caveats::Warning;
use super::refusal::Refusal;
use crate::check::{Config, Verdict};

/// The admission of the simulated cluster, except for quotas. Every request is a dry run, so all forks can share it.
///
/// The simulation is synchronous, so the methods block. They must not be called within a Tokio runtime.
#[derive(Debug)]
pub(super) struct Admission {
    /// The server with the cluster's classes, limits and policies.
    enforcing: Server,
    /// The server with only the classes. Most simulations never need it, so it starts at the first refusal.
    permissive: Option<Server>,
    /// The configuration of both servers.
    config: Config,
    has_policies: bool,
    /// Declared last, so that it outlives the servers that run on it.
    runtime: Runtime,
}

/// A request to create an object.
#[derive(Debug, Clone, Copy)]
pub(super) struct Request<'a> {
    pub(super) object: &'a Value,
    pub(super) user: &'a User,
    /// The ServiceAccount of a pod, which is taken to exist. `None` for other kinds.
    pub(super) service_account: Option<&'a str>,
}

impl Admission {
    /// Starts a server of the Kubernetes version `level`, with the classes and policies of `objects`.
    pub(super) fn start(objects: &Objects, level: Level) -> Result<Self, Failure> {
        let runtime = runtime::Builder::new_current_thread().enable_time().build()?;
        let config = Config { level, ..Config::default() };

        let mut enforcing = runtime.block_on(Server::start(objects, &config))?;
        let has_policies = runtime.block_on(enforcing.enforce_policies(objects))?;
        Ok(Self { enforcing, permissive: None, config, has_policies, runtime })
    }

    /// Returns the object of a request with its defaults and mutations.
    ///
    /// # Errors
    /// Returns [`Refusal::Rejected`] if this cluster refuses a valid object, and [`Refusal::Invalid`] if any cluster
    /// would refuse it.
    pub(super) fn admit(&mut self, objects: &Objects, request: Request<'_>) -> Result<Value, Refusal> {
        let verdict = self.runtime.block_on(self.enforcing.dry_run(objects, request));
        if let Some(admitted) = verdict.object() {
            return Ok(admitted);
        }

        match self.dry_run_permissive(objects, request) {
            Ok(permissive) if is_valid(&permissive) => Err(Refusal::Rejected(error_text(&verdict))),
            // A limit or a policy may have hidden the fault from the first server, so the second one names it.
            Ok(permissive) => Err(Refusal::Invalid(error_text(&permissive))),
            // Without a second verdict the object counts as invalid, for which the caller adds a warning.
            Err(_) => Err(Refusal::Invalid(error_text(&verdict))),
        }
    }

    /// Returns whether admission policies are in force. A verdict can then depend on any field, such as the name.
    pub(super) fn has_policies(&self) -> bool {
        self.has_policies
    }

    /// Returns the warnings that have come up since the last call.
    pub(super) fn take_warnings(&mut self) -> Vec<Warning> {
        self.enforcing.take_warnings()
    }

    /// Repeats a request without limits and policies. Fails only if the server cannot start.
    fn dry_run_permissive(&mut self, objects: &Objects, request: Request<'_>) -> Result<Verdict, Failure> {
        let server = match &mut self.permissive {
            Some(server) => server,
            slot @ None => slot.insert(self.runtime.block_on(Server::start(objects, &self.config))?),
        };

        // An empty input gives the namespace no LimitRanges, and no labels for Pod Security.
        Ok(self.runtime.block_on(server.dry_run(&Objects::default(), request)))
    }
}

/// Returns whether the verdict of the permissive server shows that some cluster would accept the object.
fn is_valid(verdict: &Verdict) -> bool {
    if verdict.object().is_some() {
        return true;
    }

    // A class can be deleted while a template names it, so such a pod is valid.
    let mut texts = verdict.messages.iter().map(|message| message.text.as_str());
    texts.any(|text| is_missing_priority_class(text) || is_missing_runtime_class(text))
}

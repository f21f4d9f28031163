//! Sends new objects through the admission of an API server in this process, as `cluster check` does.
//!
//! An object can be refused for two reasons: the cluster's limits and policies reject it, or it is a hand-written
//! sketch that no cluster would accept. A second server without limits and policies tells the two apart.

mod server;

use k8s_openapi::api::core::v1::Pod;
use kube_api::{Level, User};
use kube_cluster_compose::Failure;
use kube_sched::simulation::Objects;
use serde_json::Value;
use tokio::runtime::Runtime;

use super::caveats::Warning;
use super::refusal::Refusal;
use crate::check::Config;
use server::{Server, error_text};

/// The ServiceAccount of a pod that names none. Every namespace has it.
pub(super) const DEFAULT_SERVICE_ACCOUNT: &str = "default";

/// The admission of the simulated cluster, except for quotas. Every request is a dry run, so all forks can share it.
#[derive(Debug)]
pub(super) struct Admission {
    /// The server with the cluster's classes, limits and policies.
    cluster: Server,
    /// The server without limits and policies. It is started at the first refusal.
    lenient: Option<Server>,
    config: Config,
    has_policies: bool,
    /// The simulation is synchronous, so it blocks on this runtime for each request.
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
    /// Starts a server with the classes and policies of `objects`. Must not be called within a runtime.
    pub(super) fn start(objects: &Objects, level: Level) -> Result<Self, Failure> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
        let config = Config { level, ..Config::default() };

        let mut cluster = runtime.block_on(Server::start(objects, &config))?;
        let has_policies = runtime.block_on(cluster.enforce_policies(objects))?;
        Ok(Self { cluster, lenient: None, config, has_policies, runtime })
    }

    /// Returns whether admission policies are in force. A verdict can then depend on any field, such as the name.
    pub(super) fn has_policies(&self) -> bool {
        self.has_policies
    }

    /// Returns the warnings that have come up since the last call.
    pub(super) fn take_warnings(&mut self) -> Vec<Warning> {
        self.cluster.take_warnings()
    }

    /// Returns the object of a request with its defaults and mutations.
    pub(super) fn admit(&mut self, objects: &Objects, request: Request<'_>) -> Result<Value, Refusal> {
        let verdict = self.runtime.block_on(self.cluster.dry_run(objects, request));
        if let Some(admitted) = verdict.object() {
            return Ok(admitted);
        }
        let message = error_text(&verdict);

        // Without the second server, the object counts as invalid, for which the caller adds a warning.
        if self.lenient.is_none() {
            self.lenient = self.runtime.block_on(Server::start(objects, &self.config)).ok();
        }
        let Some(lenient) = &mut self.lenient else { return Err(Refusal::Invalid(message)) };

        // An empty input gives the namespace no LimitRanges, and no labels for Pod Security.
        let verdict = self.runtime.block_on(lenient.dry_run(&Objects::default(), request));
        let cause = error_text(&verdict);

        // A class can be deleted while a template names it, so such a pod is valid.
        if verdict.object().is_some() || is_about_missing_class(&cause) {
            Err(Refusal::Rejected(message))
        } else {
            Err(Refusal::Invalid(cause))
        }
    }
}

/// Returns the user who applies manifests. Policies often exempt `system:masters`, so it is in no such group.
pub(super) fn manifest_user() -> User {
    User::new("cluster-plan", ["system:authenticated"])
}

/// Returns the name of a pod's ServiceAccount.
pub(super) fn service_account(pod: &Pod) -> &str {
    let Some(spec) = &pod.spec else { return DEFAULT_SERVICE_ACCOUNT };

    // `serviceAccount` is the deprecated alias of `serviceAccountName`.
    match (spec.service_account_name.as_deref(), spec.service_account.as_deref()) {
        (Some(name), _) if !name.is_empty() => name,
        (_, Some(alias)) if !alias.is_empty() => alias,
        _ => DEFAULT_SERVICE_ACCOUNT,
    }
}

/// Recognizes the messages of the Priority and RuntimeClass plugins, whose status is a plain `Forbidden`.
fn is_about_missing_class(message: &str) -> bool {
    message.contains("no PriorityClass with name")
        || (message.contains("RuntimeClass") && message.contains("not found"))
}

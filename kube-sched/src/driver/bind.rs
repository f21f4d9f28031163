//! The binding cycle, which runs outside the scheduling loop.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use kube::Client;
use serde_json::json;
use tokio::time::Instant;

use super::run::UNSCHEDULABLE;
use crate::Error;
use crate::extender::Extender;
use crate::framework::{Binding, Profile};
use crate::internal::UntypedApi;
use crate::metrics::{ApiCallType, ERROR, Metrics, SUCCESS};
use crate::plugins::DefaultBinder;
use crate::waiting::PermitWaiter;

/// A failed binding: the error, and the reason and message for the `PodScheduled` condition.
#[derive(Debug)]
pub(super) struct BindFailure {
    pub(super) error: Error,
    pub(super) reason: &'static str,
    pub(super) message: String,
}

impl BindFailure {
    /// Wraps a plugin's error at an extension point, in upstream's wording.
    fn plugin_error(point: &str, plugin: &str, error: Error) -> Self {
        let message = format!("running {point} plugin {plugin:?}: {}", error_message(&error));
        Self { error, reason: "SchedulerError", message }
    }

    /// Creates the binding failure for a pod that a plugin rejected. Its reason is `Unschedulable` rather
    /// than `SchedulerError`.
    fn rejected(plugin: &'static str, reason: String) -> Self {
        let message = reason.clone();
        Self { error: Error::Refused { plugin, reason }, reason: UNSCHEDULABLE, message }
    }
}

impl From<Error> for BindFailure {
    fn from(error: Error) -> Self {
        Self { reason: "SchedulerError", message: error_message(&error), error }
    }
}

/// Returns the API server's status message if there is one, or else the error and its source chain.
fn error_message(error: &Error) -> String {
    if let Error::Api(source) = error
        && let kube::Error::Api(status) = &**source
    {
        return status.message.clone();
    }
    kube_shared_base::error_chain(error)
}

/// Runs the binding cycle for pods of one profile.
pub(super) struct BindingCycleRunner<'a> {
    pub(super) client: &'a Client,
    pub(super) profile: &'a Profile,
    pub(super) metrics: &'a Metrics,
    pub(super) extenders: &'a [Extender],
}

impl BindingCycleRunner<'_> {
    /// Publishes the chosen node as the pod's `nominatedNodeName`. It is only a hint, so a failure does not stop the
    /// binding.
    pub(super) async fn nominate(&self, &Binding { pod, node, .. }: &Binding<'_>) {
        let patch = json!({"metadata": {"uid": *pod.uid}, "status": {"nominatedNodeName": node}});
        let start = Instant::now();
        let patched = UntypedApi::pods(self.client, pod.namespace()).patch_status(pod.name(), patch).await;
        self.metrics.record_api_call(ApiCallType::StatusPatch, patched.is_ok(), start.elapsed());
        if let Err(error) = patched {
            tracing::warn!(pod = %pod.key, node, %error, "failed to nominate the node of a waiting pod");
        }
    }

    /// Waits on Permit, then runs the PreBind, Bind and PostBind plugins. A plugin panic fails only this binding.
    pub(super) async fn bind(
        &self,
        binding: &Binding<'_>,
        waiter: Option<PermitWaiter>,
    ) -> Result<(), BindFailure> {
        // Unwind safety: a panic can only leave the plugin's own state inconsistent; everything else here is
        // read-only.
        let outcome = AssertUnwindSafe(self.run(binding, waiter)).catch_unwind().await;
        outcome.unwrap_or_else(|panic| {
            Err(Error::Panicked(kube_ctrl_informer::panics::message(&*panic).to_owned()).into())
        })
    }

    async fn run(&self, binding: &Binding<'_>, waiter: Option<PermitWaiter>) -> Result<(), BindFailure> {
        if let Some(waiter) = waiter {
            self.wait_on_permit(waiter).await?;
        }
        let prepared = self.run_pre_bind_plugins(binding);
        self.timed("PreBind", prepared).await?;
        let bound = self.run_bind_plugins(binding);
        self.timed("Bind", bound).await?;
        let notified = async {
            let plugins = self.profile.plugins.iter().map(|enabled| &enabled.plugin);
            plugins.filter_map(|plugin| plugin.as_post_bind()).for_each(|plugin| plugin.post_bind(binding));
            Ok(())
        };
        self.timed("PostBind", notified).await
    }

    async fn wait_on_permit(&self, waiter: PermitWaiter) -> Result<(), BindFailure> {
        let start = Instant::now();
        let permitted = waiter.wait().await;
        self.metrics.record_permit_wait(permitted.is_ok(), start.elapsed());
        permitted.map_err(|rejection| BindFailure::rejected(rejection.plugin, rejection.reason))
    }

    async fn run_pre_bind_plugins(&self, binding: &Binding<'_>) -> Result<(), BindFailure> {
        for plugin in self.profile.plugins.iter().map(|enabled| &enabled.plugin) {
            let Some(pre_bind) = plugin.as_pre_bind() else { continue };
            let start = Instant::now();
            let prepared = pre_bind.pre_bind(self.client, binding).await;
            self.metrics.record_plugin(plugin.name(), "PreBind", status_label(&prepared), start.elapsed());
            prepared.map_err(|error| BindFailure::plugin_error("PreBind", plugin.name(), error))?;
        }
        Ok(())
    }

    /// Binds the pod through an interested extender, and returns whether one did. An ignorable extender that
    /// fails is skipped.
    async fn bind_with_extender(&self, binding: &Binding<'_>) -> Result<bool, BindFailure> {
        for extender in self.extenders {
            let config = extender.config();
            if config.bind_verb.is_empty() || !config.is_interested_in(binding.pod) {
                continue;
            }

            match extender.bind(binding).await {
                Ok(()) => return Ok(true),
                Err(error) if config.ignorable => {
                    tracing::info!(%error, "extender bind failed, skipping ignorable extender")
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(false)
    }

    /// Binds the pod through an extender, or else through the first Bind plugin that does not skip it.
    async fn run_bind_plugins(&self, binding: &Binding<'_>) -> Result<(), BindFailure> {
        if self.bind_with_extender(binding).await? {
            return Ok(());
        }

        for plugin in self.profile.plugins.iter().map(|enabled| &enabled.plugin) {
            let Some(bind) = plugin.as_bind() else { continue };
            let start = Instant::now();
            let bound = bind.bind(self.client, binding).await;
            self.metrics.record_plugin(plugin.name(), "Bind", status_label(&bound), start.elapsed());
            if plugin.name() == DefaultBinder::NAME {
                self.metrics.record_api_call(ApiCallType::Binding, bound.is_ok(), start.elapsed());
            }

            if bound.map_err(|error| BindFailure::plugin_error("Bind", plugin.name(), error))? {
                return Ok(());
            }
        }

        let message =
            format!("no plugin of profile {} binds {}", self.profile.scheduler_name, binding.pod.key);
        Err(Error::Config(message).into())
    }

    async fn timed(
        &self,
        point: &'static str,
        work: impl Future<Output = Result<(), BindFailure>>,
    ) -> Result<(), BindFailure> {
        let start = Instant::now();
        let outcome = work.await;
        self.metrics.record_extension_point(
            point,
            status_label(&outcome),
            &self.profile.scheduler_name,
            start.elapsed(),
        );
        outcome
    }
}

fn status_label<T, E>(outcome: &Result<T, E>) -> &'static str {
    if outcome.is_ok() { SUCCESS } else { ERROR }
}

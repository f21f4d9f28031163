//! The binding cycle, which runs outside the scheduling loop.
//!
//! It waits until the Permit plugins allow the pod, and then runs PreBind, Bind and PostBind. The first failure ends it;
//! the scheduling loop then unreserves and requeues the pod.

use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use kube::Client;
use kube_ctrl_informer::panics;
use serde_json::json;
use tokio::time::Instant;

use super::outbox::FailureReason;
use crate::Error;
use crate::extender::Extender;
use crate::framework::{Binding, EnabledPlugin, Profile};
use crate::internal::UntypedApi;
use crate::metrics::{ApiCallType, ERROR, Metrics, SUCCESS};
use crate::plugins::DefaultBinder;
use crate::waiting::{PermitRejection, PermitWaiter};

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
    pub(super) async fn nominate(&self, binding: &Binding<'_>) {
        let Binding { pod, node, .. } = *binding;
        let patch = json!({"metadata": {"uid": *pod.uid}, "status": {"nominatedNodeName": node}});

        let start = Instant::now();
        let result = UntypedApi::pods(self.client, pod.namespace()).patch_status(pod.name(), patch).await;
        self.metrics.record_api_call(ApiCallType::StatusPatch, result.is_ok(), start.elapsed());

        if let Err(error) = result {
            tracing::warn!(
                pod = %pod.key, node, %error,
                "failed to nominate the node of a waiting pod; its binding continues"
            );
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
        match AssertUnwindSafe(self.run(binding, waiter)).catch_unwind().await {
            Ok(result) => result,
            Err(panic) => Err(Error::Panicked(panics::message(&*panic).to_owned()).into()),
        }
    }

    async fn run(&self, binding: &Binding<'_>, waiter: Option<PermitWaiter>) -> Result<(), BindFailure> {
        if let Some(waiter) = waiter {
            self.wait_on_permit(waiter).await?;
        }

        let start = Instant::now();
        let result = self.run_pre_bind_plugins(binding).await;
        self.record_extension_point("PreBind", result_status(&result), start);
        result?;

        let start = Instant::now();
        let result = self.run_bind_plugins(binding).await;
        self.record_extension_point("Bind", result_status(&result), start);
        result?;

        let start = Instant::now();
        self.run_post_bind_plugins(binding);
        self.record_extension_point("PostBind", SUCCESS, start);
        Ok(())
    }

    async fn wait_on_permit(&self, waiter: PermitWaiter) -> Result<(), BindFailure> {
        let start = Instant::now();
        let result = waiter.wait().await;
        self.metrics.record_permit_wait(result.is_ok(), start.elapsed());
        result.map_err(BindFailure::rejected)
    }

    async fn run_pre_bind_plugins(&self, binding: &Binding<'_>) -> Result<(), BindFailure> {
        for EnabledPlugin { plugin, .. } in &self.profile.plugins {
            let Some(pre_bind) = plugin.as_pre_bind() else { continue };

            let start = Instant::now();
            let result = pre_bind.pre_bind(self.client, binding).await;
            self.metrics.record_plugin(plugin.name(), "PreBind", result_status(&result), start.elapsed());

            if let Err(error) = result {
                return Err(BindFailure::plugin_error("PreBind", plugin.name(), error));
            }
        }
        Ok(())
    }

    /// Binds the pod through an extender, or else through the first Bind plugin that does not skip it.
    async fn run_bind_plugins(&self, binding: &Binding<'_>) -> Result<(), BindFailure> {
        let is_bound = self.bind_with_extender(binding).await?;
        if is_bound {
            return Ok(());
        }

        for EnabledPlugin { plugin, .. } in &self.profile.plugins {
            let Some(bind) = plugin.as_bind() else { continue };

            let start = Instant::now();
            let result = bind.bind(self.client, binding).await;
            self.metrics.record_plugin(plugin.name(), "Bind", result_status(&result), start.elapsed());
            // Only the default binder is known to make exactly one binding request.
            if plugin.name() == DefaultBinder::NAME {
                self.metrics.record_api_call(ApiCallType::Binding, result.is_ok(), start.elapsed());
            }

            let is_bound = result.map_err(|error| BindFailure::plugin_error("Bind", plugin.name(), error))?;
            if is_bound {
                return Ok(());
            }
        }

        let message =
            format!("no plugin of profile {} binds {}", self.profile.scheduler_name, binding.pod.key);
        Err(Error::Config(message).into())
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
                    tracing::info!(%error, "extender bind failed, skipping ignorable extender");
                }
                Err(error) => return Err(error.into()),
            }
        }
        Ok(false)
    }

    fn run_post_bind_plugins(&self, binding: &Binding<'_>) {
        for EnabledPlugin { plugin, .. } in &self.profile.plugins {
            if let Some(post_bind) = plugin.as_post_bind() {
                post_bind.post_bind(binding);
            }
        }
    }

    fn record_extension_point(&self, point: &'static str, status: &'static str, start: Instant) {
        self.metrics.record_extension_point(point, status, &self.profile.scheduler_name, start.elapsed());
    }
}

/// A failed binding: the error, and the reason and message for the `PodScheduled` condition.
#[derive(Debug)]
pub(super) struct BindFailure {
    pub(super) error: Error,
    pub(super) reason: FailureReason,
    pub(super) message: String,
}

impl BindFailure {
    /// Wraps a plugin's error at an extension point, in upstream's wording.
    fn plugin_error(point: &str, plugin: &str, error: Error) -> Self {
        let message = format!("running {point} plugin {plugin:?}: {}", error_message(&error));
        Self { error, reason: FailureReason::SchedulerError, message }
    }

    /// Creates the binding failure for a pod that a Permit plugin rejected. Its reason is `Unschedulable` rather
    /// than `SchedulerError`.
    fn rejected(rejection: PermitRejection) -> Self {
        let PermitRejection { plugin, reason } = rejection;
        let message = reason.clone();
        Self { error: Error::Refused { plugin, reason }, reason: FailureReason::Unschedulable, message }
    }
}

impl From<Error> for BindFailure {
    fn from(error: Error) -> Self {
        Self { reason: FailureReason::SchedulerError, message: error_message(&error), error }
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

/// Returns the `status` label value for the result of a plugin or extension point.
fn result_status<T, E>(result: &Result<T, E>) -> &'static str {
    if result.is_ok() { SUCCESS } else { ERROR }
}

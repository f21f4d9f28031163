//! The admission chain, and the setup of its dynamic plugins: webhooks and admission policies.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_storage::reload::ConfigReloadMetrics;
use serde_json::Value;

use super::matched::prune_custom_resource;
use super::policy::{MutatingAdmissionPolicyPlugin, ValidatingAdmissionPolicyPlugin};
use super::source::SourceFactory;
use super::timing::{AdmissionPhase, AdmissionTimings};
use super::webhook::{MutatingAdmissionWebhookPlugin, ValidatingAdmissionWebhookPlugin};
use super::{Admission, CONNECT, Review, WebhookVisibleMetadata, operation_name};
use crate::catalog::ApiStateReader;
use crate::policy::auth::Authorizer;

/// Appends the webhook and policy plugins to the chain, after the built-in plugins and in upstream's order.
///
/// # Errors
/// Fails if the webhook and policy configurations cannot be read, or a manifest is invalid.
pub(crate) async fn add_dynamic_plugins(
    chain: &mut AdmissionChain,
    reader: &ApiStateReader,
    authorizer: &Arc<dyn Authorizer>,
    directories: &BTreeMap<String, PathBuf>,
) -> Result<()> {
    let metrics = chain.timings.metrics.clone();
    let mut sources = SourceFactory { reader, directories, metrics, reloads: Vec::new() };

    let plugins: [Arc<dyn Admission>; 4] = [
        Arc::new(MutatingAdmissionPolicyPlugin::start(&mut sources, Arc::clone(authorizer)).await?),
        Arc::new(MutatingAdmissionWebhookPlugin::start(&mut sources, Arc::clone(authorizer)).await?),
        Arc::new(ValidatingAdmissionPolicyPlugin::start(&mut sources, Arc::clone(authorizer)).await?),
        Arc::new(ValidatingAdmissionWebhookPlugin::start(&mut sources, Arc::clone(authorizer)).await?),
    ];

    chain.manifest_reloads = sources.reloads;
    chain.dynamic_plugins = plugins.to_vec();
    chain.plugins.extend(plugins);
    Ok(())
}

/// The admission plugins of a server, in order.
#[derive(Debug)]
pub(crate) struct AdmissionChain {
    pub(crate) plugins: Vec<Arc<dyn Admission>>,
    /// The webhook and policy plugins. Their positions change when other plugins are inserted or disabled.
    dynamic_plugins: Vec<Arc<dyn Admission>>,
    /// Whether ResourceQuotas are enforced.
    pub(crate) has_quotas: bool,
    pub(crate) timings: AdmissionTimings,
    pub(crate) manifest_reloads: Vec<Arc<ConfigReloadMetrics>>,
}

impl AdmissionChain {
    pub(crate) fn new(plugins: Vec<Arc<dyn Admission>>) -> Self {
        Self {
            plugins,
            dynamic_plugins: Vec::new(),
            has_quotas: true,
            timings: AdmissionTimings::default(),
            manifest_reloads: Vec::new(),
        }
    }

    /// Returns the plugins that handle a request, with their indexes.
    fn plugins(&self, review: &Review<'_>) -> impl Iterator<Item = (usize, &Arc<dyn Admission>)> {
        self.plugins.iter().enumerate().filter(move |(_, plugin)| plugin.handles(review))
    }

    fn is_dynamic(&self, plugin: &Arc<dyn Admission>) -> bool {
        self.dynamic_plugins.iter().any(|dynamic| Arc::ptr_eq(dynamic, plugin))
    }

    /// Runs admission for a `CONNECT` request, which any plugin may reject.
    pub(crate) async fn connect(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        options: &Value,
    ) -> Result<()> {
        let mut timer = self.timings.start_phase(AdmissionPhase::Validate, CONNECT);
        for (index, plugin) in self.plugins(review) {
            timer.record_plugin(index, plugin.connect(review, options, lookup).await)?;
        }

        timer.finish();
        Ok(())
    }

    /// Runs the mutating plugins, and runs them once more if a mutation requires reinvocation.
    pub(crate) async fn admit(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        shown: &mut WebhookVisibleMetadata<'_>,
    ) -> Result<()> {
        self.run_mutating_pass(lookup, review, object, old, shown).await?;

        let reinvocation = &review.context.reinvocation;
        if reinvocation.should_reinvoke() {
            reinvocation.start_second_pass();
            self.run_mutating_pass(lookup, review, object, old, shown).await?;
            prune_custom_resource(review, object)?;
        }
        Ok(())
    }

    async fn run_mutating_pass(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        shown: &mut WebhookVisibleMetadata<'_>,
    ) -> Result<()> {
        let mut timer = self.timings.start_phase(AdmissionPhase::Admit, operation_name(review.operation));
        for (index, plugin) in self.plugins(review) {
            let outcome = if self.is_dynamic(plugin) {
                Box::pin(shown.admit(&**plugin, review, object, old, lookup)).await
            } else {
                plugin.admit(review, object, old, lookup).await
            };
            timer.record_plugin(index, outcome)?;
        }

        timer.finish();
        Ok(())
    }

    /// Runs the validating plugins, any of which may reject the request.
    pub(crate) async fn validate(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        shown: &WebhookVisibleMetadata<'_>,
    ) -> Result<()> {
        let mut timer = self.timings.start_phase(AdmissionPhase::Validate, operation_name(review.operation));
        for (index, plugin) in self.plugins(review) {
            let outcome = if self.is_dynamic(plugin) {
                Box::pin(shown.validate(&**plugin, review, object, old, lookup)).await
            } else {
                plugin.validate(review, object, old, lookup).await
            };
            timer.record_plugin(index, outcome)?;
        }

        timer.finish();
        Ok(())
    }

    /// Collects the plugins' warnings for a write that is about to be stored.
    pub(crate) async fn warnings(
        &self,
        lookup: &dyn Lookup,
        review: &Review<'_>,
        object: &Value,
        old: Option<&Value>,
    ) -> Result<Vec<String>> {
        let mut warnings = Vec::new();
        for (_, plugin) in self.plugins(review) {
            warnings.extend(plugin.warnings(review, object, old, lookup).await?);
        }
        Ok(warnings)
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use async_trait::async_trait;
    use kube_store::{
        Error as StoreError, LeaseRequest, LeaseResponse, RangeRequest, RangeResponse, Result as Stored,
        Revision, Store, StoreStatus, TxnRequest, TxnResponse, WatchRequest, WatchStream,
    };

    use super::*;
    use crate::policy::auth::SystemAuthorizer;
    use kube_api_http::config::Config;
    use kube_api_kinds::kinds::Kinds;

    /// A store that fails every call as unavailable.
    #[derive(Debug)]
    struct UnavailableStore;

    fn unavailable<T>() -> Stored<T> {
        Err(StoreError::Unavailable { reason: "gone".into() })
    }

    #[async_trait]
    impl Store for UnavailableStore {
        async fn range(&self, _: RangeRequest) -> Stored<RangeResponse> {
            unavailable()
        }

        async fn txn(&self, _: TxnRequest) -> Stored<TxnResponse> {
            unavailable()
        }

        async fn watch(&self, _: WatchRequest) -> Stored<WatchStream> {
            unavailable()
        }

        async fn compact(&self, _: Revision) -> Stored<()> {
            unavailable()
        }

        async fn lease(&self, _: LeaseRequest) -> Stored<LeaseResponse> {
            unavailable()
        }

        async fn status(&self) -> Stored<StoreStatus> {
            unavailable()
        }
    }

    #[tokio::test(start_paused = true)]
    async fn admission_startup_fails_when_store_is_unavailable() {
        let kinds = Arc::clone(Kinds::builtin());
        let mut chain = AdmissionChain::new(Vec::new());
        let reader = ApiStateReader::start(Arc::new(UnavailableStore), kinds, Config::default());
        let authorizer: Arc<dyn Authorizer> = Arc::new(SystemAuthorizer);
        let started = tokio::time::timeout(
            Duration::from_secs(60),
            add_dynamic_plugins(&mut chain, &reader, &authorizer, &BTreeMap::new()),
        )
        .await;
        assert!(matches!(started, Ok(Err(crate::Error::Unavailable(_)))), "{started:?}");
    }
}

//! Assembles the admission chain: selects a server's plugins and their order.

use std::sync::Arc;

use kube_api_http::config::Config;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::gates::BehaviorGate;

use super::admin_access::DeviceAdminAccess;
use super::certificate::{CertificateSubjectRestriction, ConditionTimes};
use super::claim_resize::PersistentVolumeClaimResize;
use super::claim_status::ClaimStatusRights;
use super::default_class;
use super::external_ips::ServiceExternalIps;
use super::limit_range::LimitRanger;
use super::manifests::ReservedNames;
use super::namespace::NamespaceLifecycle;
use super::node_taint::TaintNodesByCondition;
use super::pod_certificate::PodCertificateSigning;
use super::pod_defaults::DefaultTolerationSeconds;
use super::pod_security::{PodSecurity, PodSecurityConfig};
use super::priority::Priority;
use super::protection::StorageObjectInUseProtection;
use super::registration::Expressions;
use super::requester::CertificateRequester;
use super::runtime_class::RuntimeClass;
use super::service_account::ServiceAccount;
use super::signer;
use super::taint_time::DeviceTaintTimes;
use super::topology_labels::PodTopologyLabels;
use super::volume_phase_time::VolumePhaseTime;
use super::{Admission, AdmissionChain, AdmissionConfig, chain, optional, pod_resize};
use crate::catalog::ApiStateReader;
use crate::policy::auth::{Authorizer, ServiceAccountTokens};

type SharedAdmissionPlugin = Arc<dyn Admission>;

/// The admission settings and custom plugins collected by the server's builder.
#[derive(Debug, Default)]
pub(crate) struct AdmissionChainBuilder {
    pub(crate) config: AdmissionConfig,
    pub(crate) pod_security: PodSecurityConfig,
    /// Custom plugins, each with the name of the plugin that it runs before.
    pub(crate) inserted_plugins: Vec<(String, SharedAdmissionPlugin)>,
    /// Custom plugins that run after the built-in ones.
    pub(crate) appended_plugins: Vec<SharedAdmissionPlugin>,
}

impl AdmissionChainBuilder {
    /// Returns the plugins that depend only on configuration, in upstream's order. They also see the server's
    /// own bootstrap writes.
    pub(crate) fn static_plugins(
        &self,
        server: &Config,
        tokens: &ServiceAccountTokens,
    ) -> Vec<SharedAdmissionPlugin> {
        let issues_tokens = server.service_account_key.is_some() || tokens.signing_endpoint.is_some();
        let builtin: [SharedAdmissionPlugin; _] = [
            Arc::new(NamespaceLifecycle),
            Arc::new(LimitRanger),
            Arc::new(ServiceAccount {
                has_tokens: issues_tokens && !server.optional_default_service_account,
            }),
            Arc::new(TaintNodesByCondition),
            Arc::new(Priority),
            Arc::new(DefaultTolerationSeconds {
                not_ready_seconds: self.config.not_ready_seconds,
                unreachable_seconds: self.config.unreachable_seconds,
            }),
            Arc::new(default_class::STORAGE),
            Arc::new(StorageObjectInUseProtection),
            Arc::new(RuntimeClass),
            Arc::new(PersistentVolumeClaimResize),
            Arc::new(CertificateSubjectRestriction),
            Arc::new(default_class::INGRESS),
            Arc::new(PodTopologyLabels),
            Arc::new(CertificateRequester),
            Arc::new(DeviceAdminAccess),
            Arc::new(DeviceTaintTimes(server.clock)),
            Arc::new(VolumePhaseTime(server.clock)),
            Arc::new(Expressions),
        ];

        let mut plugins = Vec::from(builtin);
        plugins.extend(pod_resize::plugins());
        plugins.extend(optional::enabled_plugins(&self.config));
        plugins.extend_from_slice(&self.appended_plugins);
        plugins
    }

    /// Adds the plugins that need the authorizer, and the webhook and policy plugins, then removes the
    /// disabled ones.
    pub(crate) async fn complete(
        self,
        chain: &mut AdmissionChain,
        reader: &ApiStateReader,
        authorizer: &Arc<dyn Authorizer>,
    ) -> Result<()> {
        let clock = reader.config.clock;
        let mut leading: Vec<SharedAdmissionPlugin> = vec![
            Arc::new(PodSecurity(self.pod_security)),
            Arc::new(ServiceExternalIps(Arc::clone(authorizer))),
            Arc::new(ConditionTimes(clock)),
            Arc::new(PodCertificateSigning { authorizer: Arc::clone(authorizer), clock }),
        ];
        if reader.has_gate(BehaviorGate::DRAResourceClaimGranularStatusAuthorization) {
            leading.push(Arc::new(ClaimStatusRights(Arc::clone(authorizer))));
        }
        if reader.has_gate(BehaviorGate::ManifestBasedAdmissionControlConfig) {
            leading.push(Arc::new(ReservedNames));
        }
        leading.extend(signer::plugins(authorizer));
        chain.plugins.splice(..0, leading);

        chain::add_dynamic_plugins(chain, reader, authorizer, &self.config.static_manifests).await?;

        // Custom plugins are inserted before any are removed, so that a disabled plugin still marks a position.
        for (before, plugin) in self.inserted_plugins {
            let index = plugin_index(&chain.plugins, &before)?;
            chain.plugins.insert(index, plugin);
        }
        chain.plugins.retain(|plugin| !self.config.is_disabled(plugin.name()));
        chain.has_quotas = !self.config.is_disabled("ResourceQuota");

        // The timings find a plugin by its index, so the list must be final.
        chain.timings.register_plugins(&chain.plugins);
        Ok(())
    }
}

fn plugin_index(plugins: &[SharedAdmissionPlugin], name: &str) -> Result<usize> {
    if let Some(index) = plugins.iter().position(|plugin| plugin.name() == name) {
        return Ok(index);
    }

    let names: Vec<&str> = plugins.iter().map(|plugin| plugin.name()).collect();
    Err(Error::bad_request(format!("there is no admission step {name:?}, only {}", names.join(", "))))
}

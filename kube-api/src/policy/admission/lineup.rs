//! Which steps a server has, and in which order.

use std::sync::Arc;

use kube_api_schema::error::{Error, Result};
use kube_api_storage::config::Config;

use super::admin_access::DeviceAdminAccess;
use super::certificate::{CertificateSubjectRestriction, ConditionTimes};
use super::claim_resize::ClaimResize;
use super::claim_status::ClaimStatusRights;
use super::default_class;
use super::external_ips::ServiceExternalIps;
use super::limit_range::LimitRanger;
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
use super::{Admission, AdmissionConfig, Chain, chain, optional, pod_resize};
use crate::catalog::Reader;
use crate::policy::auth::Authorizer;

type Step = Arc<dyn Admission>;

/// What the builder of a server has said about admission.
#[derive(Debug, Default)]
pub(crate) struct Lineup {
    pub(crate) config: AdmissionConfig,
    pub(crate) standards: PodSecurityConfig,
    /// Steps of the program's own, each with the name of the one that it comes before.
    pub(crate) placed: Vec<(String, Step)>,
    /// Those that come after the built-in ones.
    pub(crate) own: Vec<Step>,
}

impl Lineup {
    /// The steps that need nothing but settings, in upstream's order; they see what the server writes at its start, too.
    pub(crate) fn first(&self, server: &Config) -> Vec<Step> {
        let builtin: [Step; _] = [
            Arc::new(NamespaceLifecycle),
            Arc::new(LimitRanger),
            Arc::new(ServiceAccount { has_tokens: server.service_account_key.is_some() }),
            Arc::new(TaintNodesByCondition),
            Arc::new(Priority),
            Arc::new(DefaultTolerationSeconds([
                self.config.not_ready_seconds,
                self.config.unreachable_seconds,
            ])),
            Arc::new(default_class::STORAGE),
            Arc::new(StorageObjectInUseProtection),
            Arc::new(RuntimeClass),
            Arc::new(ClaimResize),
            Arc::new(CertificateSubjectRestriction),
            Arc::new(default_class::INGRESS),
            Arc::new(PodTopologyLabels),
            Arc::new(CertificateRequester),
            Arc::new(DeviceAdminAccess),
            Arc::new(DeviceTaintTimes(server.clock)),
            Arc::new(Expressions),
        ];
        let builtin = builtin.into_iter().chain(pod_resize::steps());
        builtin.chain(optional::steps(&self.config)).chain(self.own.iter().cloned()).collect()
    }

    /// Adds the steps that ask who may do what, and those that objects of the cluster describe.
    pub(crate) async fn complete(
        self,
        chain: &mut Chain,
        reader: &Reader,
        authorizer: &Arc<dyn Authorizer>,
    ) -> Result<()> {
        let early: [Step; _] = [
            Arc::new(PodSecurity(self.standards)),
            Arc::new(ServiceExternalIps(Arc::clone(authorizer))),
            Arc::new(ConditionTimes(reader.config.clock)),
            Arc::new(PodCertificateSigning(Arc::clone(authorizer), reader.config.clock)),
            Arc::new(ClaimStatusRights(Arc::clone(authorizer))),
        ];
        chain.steps.splice(..0, early.into_iter().chain(signer::steps(authorizer)));
        chain::start(chain, reader, authorizer).await?;
        for (before, step) in self.placed {
            let at = place(&chain.steps, &before)?;
            chain.steps.insert(at, step);
        }
        chain.steps.retain(|step| !self.config.disables(step.name()));
        chain.has_quotas = !self.config.disables("ResourceQuota");
        chain.reviews.begin(&chain.steps);
        Ok(())
    }
}

fn place(steps: &[Step], name: &str) -> Result<usize> {
    let names: Vec<&str> = steps.iter().map(|step| step.name()).collect();
    let unknown =
        || Error::bad_request(format!("there is no admission step {name:?}, only {}", names.join(", ")));
    names.iter().position(|known| *known == name).ok_or_else(unknown)
}

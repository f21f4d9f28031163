//! Settings of admission.

use kube_api_schema::error::{Error, Result};

use super::optional;

/// Upstream's plugins that are on unless somebody disables them. Steps under other names are part of what a kind is.
const ON: &str = "CertificateApproval CertificateSigning CertificateSubjectRestriction ClusterTrustBundleAttest \
    DefaultIngressClass DefaultStorageClass DefaultTolerationSeconds LimitRanger MutatingAdmissionPolicy \
    MutatingAdmissionWebhook NamespaceLifecycle NodeRestriction PersistentVolumeClaimResize PodSecurity \
    PodTopologyLabels Priority ResourceQuota RuntimeClass ServiceAccount StorageObjectInUseProtection \
    NodeDeclaredFeatureValidator PodResizeValidator TaintNodesByCondition ValidatingAdmissionPolicy ValidatingAdmissionWebhook";
/// Upstream's plugins that are off there and absent here.
const ABSENT: &str = "AlwaysAdmit AlwaysDeny EventRateLimit ImagePolicyWebhook NamespaceAutoProvision NamespaceExists \
    OwnerReferencesPermissionEnforcement PodNodeSelector PodTolerationRestriction";

/// Which of upstream's admission plugins a server has, under upstream's names.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdmissionConfig {
    /// Plugins beside those that an upstream server has by default (and `NodeRestriction`, which comes with the node authorizer):
    /// `AlwaysPullImages`, `DenyServiceExternalIPs`, `ExtendedResourceToleration`, `LimitPodHardAntiAffinityTopology`. Default: none.
    pub enable: Vec<String>,
    /// Plugins to do without. Objects need a namespace that exists even without `NamespaceLifecycle`. Default: none.
    pub disable: Vec<String>,
    /// Whether containers may be privileged. Default: yes.
    pub allow_privileged: bool,
    /// Seconds that a pod stays on a node that is not ready, unless it says otherwise. Default: 300.
    pub not_ready_seconds: i64,
    /// Seconds that a pod tolerates an unreachable node, unless it says otherwise. Default: 300.
    pub unreachable_seconds: i64,
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        let (enable, disable) = Default::default();
        Self { enable, disable, allow_privileged: true, not_ready_seconds: 300, unreachable_seconds: 300 }
    }
}

impl AdmissionConfig {
    /// Whether the settings can be kept to.
    ///
    /// # Errors
    /// [`Error::BadRequest`] names the plugin that is unknown, or both enabled and disabled.
    pub fn validate(&self) -> Result<()> {
        let among = |names: &str, name: &str| names.split_whitespace().any(|known| known == name);
        for name in self.enable.iter().chain(&self.disable) {
            let is_wanted = self.enable.contains(name);
            let fault = match among(ABSENT, name) {
                _ if is_wanted && self.disables(name) => "is both enabled and disabled",
                true if is_wanted => {
                    "is not in this server; a ValidatingAdmissionPolicy or a webhook can take its place"
                }
                false if !among(ON, name) && !optional::has(name) => "is unknown",
                _ => continue,
            };
            return Err(Error::bad_request(format!("admission plugin {name:?} {fault}")));
        }
        Ok(())
    }

    pub(super) fn disables(&self, name: &str) -> bool {
        self.disable.iter().any(|disabled| disabled == name)
    }
}

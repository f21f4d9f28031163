//! Admission plugin configuration.

use std::collections::BTreeMap;
use std::path::PathBuf;

use kube_api_schema::error::{Error, Result};

use super::optional;

/// The upstream plugins that are enabled by default. Plugins with other names implement a kind's own
/// semantics and cannot be disabled.
const DEFAULT_PLUGINS: &[&str] = &[
    "CertificateApproval",
    "CertificateSigning",
    "CertificateSubjectRestriction",
    "ClusterTrustBundleAttest",
    "DefaultIngressClass",
    "DefaultStorageClass",
    "DefaultTolerationSeconds",
    "LimitRanger",
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "NamespaceLifecycle",
    "NodeDeclaredFeatureValidator",
    "NodeRestriction",
    "PersistentVolumeClaimResize",
    "PodResizeValidator",
    "PodSecurity",
    "PodTopologyLabels",
    "Priority",
    "ResourceQuota",
    "RuntimeClass",
    "ServiceAccount",
    "StorageObjectInUseProtection",
    "TaintNodesByCondition",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
];
/// The upstream plugins that are disabled by default and not implemented here.
const UNIMPLEMENTED_PLUGINS: &[&str] = &[
    "AlwaysAdmit",
    "AlwaysDeny",
    "EventRateLimit",
    "ImagePolicyWebhook",
    "NamespaceAutoProvision",
    "NamespaceExists",
    "OwnerReferencesPermissionEnforcement",
    "PodNodeSelector",
    "PodTolerationRestriction",
];
/// The plugins that take webhooks or policies from manifest files.
const MANIFEST_PLUGINS: [&str; 4] = [
    "MutatingAdmissionPolicy",
    "MutatingAdmissionWebhook",
    "ValidatingAdmissionPolicy",
    "ValidatingAdmissionWebhook",
];

/// Selects and configures the admission plugins, by their upstream names.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct AdmissionConfig {
    /// The plugins to enable in addition to upstream's defaults (and `NodeRestriction`, which comes with the
    /// node authorizer): `AlwaysPullImages`, `DenyServiceExternalIPs`, `ExtendedResourceToleration`,
    /// `LimitPodHardAntiAffinityTopology`. Default: none.
    pub enable: Vec<String>,
    /// The plugins to disable. An object's namespace must exist even without `NamespaceLifecycle`. Default: none.
    pub disable: Vec<String>,
    /// Whether containers may be privileged. Default: true.
    pub allow_privileged: bool,
    /// The default `tolerationSeconds` of pods for the `not-ready` node taint. Default: 300.
    pub not_ready_seconds: i64,
    /// The default `tolerationSeconds` of pods for the `unreachable` node taint. Default: 300.
    pub unreachable_seconds: i64,
    /// The absolute path of a directory with YAML or JSON manifests (`staticManifestsDir`), for each of
    /// `MutatingAdmissionPolicy`, `MutatingAdmissionWebhook`, `ValidatingAdmissionPolicy` and
    /// `ValidatingAdmissionWebhook`. They are reloaded when they change, run before those in the API, and also apply to
    /// changes of those. Their names end with `.static.k8s.io`, and they can use neither Services nor parameters. Needs
    /// Kubernetes 1.37, or 1.36 with the gate `ManifestBasedAdmissionControlConfig`. Default: none.
    pub static_manifests: BTreeMap<String, PathBuf>,
}

impl Default for AdmissionConfig {
    fn default() -> Self {
        Self {
            enable: Vec::new(),
            disable: Vec::new(),
            allow_privileged: true,
            not_ready_seconds: 300,
            unreachable_seconds: 300,
            static_manifests: BTreeMap::new(),
        }
    }
}

impl AdmissionConfig {
    /// Validates the plugin names in `enable`, `disable` and `static_manifests`.
    ///
    /// # Errors
    /// Returns [`Error::BadRequest`] naming a plugin that is unknown, not implemented, both enabled and
    /// disabled, or cannot use its manifest directory.
    pub fn validate(&self) -> Result<()> {
        for name in self.enable.iter().chain(&self.disable) {
            let is_enabled = self.enable.contains(name);
            let is_implemented =
                DEFAULT_PLUGINS.contains(&name.as_str()) || optional::is_optional_plugin(name);
            let is_unimplemented = UNIMPLEMENTED_PLUGINS.contains(&name.as_str());

            // An unimplemented plugin may be disabled, since it never runs anyway.
            let problem = if is_enabled && self.is_disabled(name) {
                "is both enabled and disabled"
            } else if is_enabled && is_unimplemented {
                "is not in this server; a ValidatingAdmissionPolicy or a webhook can take its place"
            } else if !is_implemented && !is_unimplemented {
                "is unknown"
            } else {
                continue;
            };
            return Err(Error::bad_request(format!("admission plugin {name:?} {problem}")));
        }

        for (name, directory) in &self.static_manifests {
            if !MANIFEST_PLUGINS.contains(&name.as_str()) || self.is_disabled(name) {
                return Err(Error::bad_request(format!(
                    "admission plugin {name:?} is disabled or takes no manifests"
                )));
            }
            if !directory.is_absolute() {
                return Err(Error::bad_request(format!(
                    "staticManifestsDir of {name}: the path must be absolute"
                )));
            }
        }
        Ok(())
    }

    pub(super) fn is_disabled(&self, name: &str) -> bool {
        self.disable.iter().any(|disabled| disabled == name)
    }
}

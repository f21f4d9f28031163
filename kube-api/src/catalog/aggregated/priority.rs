//! Discovery priorities of API groups and versions.

/// The discovery priority of a group version. Higher values are listed first.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct DiscoveryPriority {
    /// The `groupPriorityMinimum` of an `APIService`.
    pub(crate) group: u32,
    /// The `versionPriority` of an `APIService`.
    pub(crate) version: u32,
}

/// The priority of groups defined by CRDs.
pub(crate) const CRD_DEFAULT: DiscoveryPriority = DiscoveryPriority { group: 1000, version: 100 };
/// The priority of APIs served in process: below all others, like the metrics API.
pub(crate) const IN_PROCESS: DiscoveryPriority = DiscoveryPriority { group: 100, version: 100 };

/// Returns the priority of a built-in group version.
pub(crate) fn builtin(group: &str, version: &str) -> Option<DiscoveryPriority> {
    let (group_priority, version_priority) = match (group, version) {
        ("apiregistration.k8s.io", "v1") => (20_000, 15),
        ("", "v1") => (18_000, 1),
        ("apps", "v1") => (17_800, 15),
        ("events.k8s.io", "v1") => (17_750, 15),
        ("authentication.k8s.io", "v1") => (17_700, 15),
        ("authorization.k8s.io", "v1") => (17_600, 15),
        ("autoscaling", "v1") => (17_500, 15),
        ("autoscaling", "v2") => (17_500, 30),
        ("batch", "v1") => (17_400, 15),
        ("certificates.k8s.io", "v1") => (17_300, 15),
        ("certificates.k8s.io", "v1beta1") => (17_300, 9),
        ("certificates.k8s.io", "v1alpha1") => (17_300, 1),
        ("networking.k8s.io", "v1") => (17_200, 15),
        ("networking.k8s.io", "v1beta1") => (17_200, 9),
        ("policy", "v1") => (17_100, 15),
        ("rbac.authorization.k8s.io", "v1") => (17_000, 15),
        ("storage.k8s.io", "v1") => (16_800, 15),
        ("storage.k8s.io", "v1beta1") => (16_800, 9),
        ("storage.k8s.io", "v1alpha1") => (16_800, 1),
        ("apiextensions.k8s.io", "v1") => (16_700, 15),
        ("admissionregistration.k8s.io", "v1") => (16_700, 15),
        ("admissionregistration.k8s.io", "v1beta1") => (16_700, 12),
        ("admissionregistration.k8s.io", "v1alpha1") => (16_700, 9),
        ("scheduling.k8s.io", "v1") => (16_600, 15),
        ("scheduling.k8s.io", "v1alpha1") => (16_600, 9),
        ("coordination.k8s.io", "v1") => (16_500, 15),
        ("coordination.k8s.io", "v1beta1") => (16_500, 13),
        ("coordination.k8s.io", "v1alpha2") => (16_500, 12),
        ("node.k8s.io", "v1") => (16_300, 15),
        ("discovery.k8s.io", "v1") => (16_200, 15),
        ("resource.k8s.io", "v1") => (16_200, 21),
        ("resource.k8s.io", "v1beta2") => (16_200, 15),
        ("resource.k8s.io", "v1beta1") => (16_200, 9),
        ("resource.k8s.io", "v1alpha3") => (16_200, 1),
        ("flowcontrol.apiserver.k8s.io", "v1") => (16_100, 21),
        ("internal.apiserver.k8s.io", "v1alpha1") => (16_000, 9),
        ("storagemigration.k8s.io", "v1") => (15_800, 15),
        ("storagemigration.k8s.io", "v1beta1") => (15_800, 9),
        _ => return None,
    };
    Some(DiscoveryPriority { group: group_priority, version: version_priority })
}

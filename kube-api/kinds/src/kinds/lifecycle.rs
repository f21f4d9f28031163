//! Per-kind options for creating, updating and deleting objects.

use super::kind::CowStr;

/// Options for how a kind's objects are created, updated and deleted, as part of its
/// [`super::KindRules`]. Start from [`Lifecycle::default`], which suits most kinds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct Lifecycle {
    /// Whether objects expire after `Config::event_ttl`.
    pub expires: bool,
    /// Whether an update creates the object if it does not exist.
    pub create_on_update: bool,
    /// Whether an update may omit the `resourceVersion`.
    pub unconditional_update: bool,
    /// Whether a create keeps the status that the client sent.
    pub keeps_status: bool,
    /// Whether a delete responds with the deleted object instead of a `Status`.
    pub returns_deleted: bool,
    /// Whether a deleted object also waits for its `spec.finalizers` to be removed, in the `Terminating`
    /// phase, as a Namespace does.
    pub spec_finalizers: bool,
    /// Whether strategic merge patch is supported.
    pub strategic_merge: bool,
    /// Whether the kind itself is being deleted, like a terminating CRD: creates are rejected, and discovery
    /// offers no verbs that create or update.
    pub is_ending: bool,
    /// A finalizer that is added when an object is first deleted, for the controller that cleans up after it.
    pub cleanup: Option<&'static str>,
    /// Whether deletion orphans the object's pods by default, when the request has no propagation policy.
    pub orphans_by_default: bool,
    /// Whether objects are allocated cluster IPs and node ports, as Services are.
    pub allocates_ips_and_ports: bool,
    /// Whether the proxy, DNS and the ingress cache and expand every object, as they do a Service.
    pub is_cached_by_proxies: bool,
    /// The metadata map, such as `annotations`, whose changes also increment the generation, if any.
    pub generation_metadata_field: Option<&'static str>,
}

impl Lifecycle {
    /// See [`Lifecycle::default`].
    pub(crate) const DEFAULT: Self = Self {
        expires: false,
        create_on_update: false,
        unconditional_update: true,
        keeps_status: false,
        returns_deleted: false,
        spec_finalizers: false,
        strategic_merge: true,
        is_ending: false,
        cleanup: None,
        orphans_by_default: false,
        allocates_ips_and_ports: false,
        is_cached_by_proxies: false,
        generation_metadata_field: None,
    };
}

impl Default for Lifecycle {
    /// The options of most kinds: only unconditional updates and strategic merge patch are enabled.
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// The JSON pointers of the fields that the `scale` subresource exposes.
#[derive(Debug, Clone, PartialEq, Eq)]
#[non_exhaustive]
pub struct ScalePaths {
    /// The pointer to the desired number of replicas.
    pub spec: CowStr,
    /// The JSON pointer to the observed number of replicas, like a CRD's `statusReplicasPath`.
    pub status: CowStr,
    /// The pointer to a label selector in string form; empty if there is no selector. `None` derives it from
    /// `spec.selector`.
    pub selector: Option<CowStr>,
}

impl Default for ScalePaths {
    /// Uses `/spec/replicas`, `/status/replicas` and `spec.selector`.
    fn default() -> Self {
        Self { spec: "/spec/replicas".into(), status: "/status/replicas".into(), selector: None }
    }
}

//! Host claims: the hosts that Ingresses, Gateways and routes declare.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use rustls::sign::CertifiedKey;

use crate::annotations::canary::is_canary;
use crate::protocol::host::host_key;

/// The annotation of an Ingress or Gateway that lists the namespaces it shares its hosts with, or `*`.
pub(crate) const SHARE_HOSTS_ANNOTATION: &str = "cluster.local/share-hosts-with";

/// Whether a claim on a host name comes from an Ingress or from the Gateway API. Ingresses win ties in age,
/// which occur because creation timestamps have one-second resolution.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum HostClaimSource {
    Ingress,
    Gateway,
}

/// An Ingress, Gateway or route that claims hosts.
#[derive(Debug, Clone)]
pub(crate) struct HostClaimant {
    pub(super) api: HostClaimSource,
    /// The namespace on whose behalf the host names are claimed. For a route this is its Gateway's namespace,
    /// since the Gateway decides which routes may attach.
    pub(crate) namespace: String,
    pub(super) created: Option<Timestamp>,
    pub(super) shared_with: Vec<String>,
    /// The objects that get a `HostConflict` Event if another object owns the claimed host name.
    pub(super) objects: Vec<ObjectReference>,
}

/// One object's claim on one host name.
#[derive(Debug, Clone)]
pub(crate) struct HostClaim {
    /// The host name. A wildcard is stored without its `*`, and a missing host as the empty string.
    pub(crate) name: String,
    pub(crate) claimant: Arc<HostClaimant>,
    /// Whether the name comes from the `spec.tls` of an Ingress, and not from a rule, route or listener.
    pub(super) is_tls_host: bool,
}

/// A certificate that an object provides for a claimed host name.
#[derive(Debug, Clone)]
pub(crate) struct HostClaimCertificate {
    pub(crate) claim: HostClaim,
    pub(crate) key: Arc<CertifiedKey>,
}

impl HostClaimant {
    pub(crate) fn new(api: HostClaimSource, object: &impl Resource<DynamicType = ()>) -> Self {
        let shared_with =
            object.annotations().get(SHARE_HOSTS_ANNOTATION).into_iter().flat_map(|list| list.split(','));
        Self {
            api,
            namespace: object.namespace().unwrap_or_default(),
            created: object.creation_timestamp().map(|time| time.0),
            shared_with: shared_with.map(|namespace| namespace.trim().to_owned()).collect(),
            objects: vec![object.object_ref(&())],
        }
    }

    /// Returns the claimant for the host names of a route attached to this Gateway. The oldest claim on a
    /// host wins, so the claimant has the later of the two creation times, and neither object inherits the
    /// other's age.
    pub(crate) fn with_route(&self, route: ObjectReference, created: Option<Timestamp>) -> Self {
        let mut joint = Self { created: self.created.max(created), ..self.clone() };
        joint.objects.push(route);
        joint
    }

    /// Returns the route that claims the hosts together with its Gateway, if any.
    pub(crate) fn route(&self) -> Option<&ObjectReference> {
        self.objects.get(1)
    }

    /// Returns a sort key that orders the objects that claim a host name oldest first, identically on every
    /// proxy replica.
    pub(super) fn seniority(&self) -> (Option<Timestamp>, HostClaimSource, &str) {
        (self.created, self.api, &self.namespace)
    }
}

impl HostClaim {
    pub(crate) fn new(name: &str, claimant: &Arc<HostClaimant>) -> Self {
        Self { name: host_key(name), claimant: claimant.clone(), is_tls_host: false }
    }

    /// Whether this claim matches `host`, given that its name is one of the host's
    /// [`matching_host_keys`](crate::protocol::host::matching_host_keys). An Ingress wildcard matches one label, a
    /// Gateway wildcard any number.
    pub(super) fn matches(&self, host: &str) -> bool {
        let labels = host.strip_suffix(&self.name).unwrap_or_default();
        self.claimant.api == HostClaimSource::Gateway || self.name.is_empty() || !labels.contains('.')
    }
}

/// Returns the claims for the hosts in an Ingress's rules and TLS section. Without rules, its default backend
/// claims the catch-all host. A canary claims nothing.
pub(crate) fn ingress_claims(ingress: &Ingress) -> Vec<HostClaim> {
    let Some(spec) = ingress.spec.as_ref().filter(|_| !is_canary(ingress)) else { return Vec::new() };
    let claimant = Arc::new(HostClaimant::new(HostClaimSource::Ingress, ingress));
    let rules = spec.rules.as_deref().unwrap_or_default();
    let rule_hosts = rules.iter().map(|rule| rule.host.as_deref().unwrap_or_default());
    let tls_hosts = spec.tls.iter().flatten().flat_map(|tls| tls.hosts.iter().flatten()).map(String::as_str);
    let names = rule_hosts.chain(rules.is_empty().then_some(""));
    let tls_claims = tls_hosts.map(|name| HostClaim { is_tls_host: true, ..HostClaim::new(name, &claimant) });
    names.map(|name| HostClaim::new(name, &claimant)).chain(tls_claims).collect()
}

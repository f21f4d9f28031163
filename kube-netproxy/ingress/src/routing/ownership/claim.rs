//! Host claims: the hosts that Ingresses, Gateways and routes declare.

use std::cmp::Ordering;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use rustls::sign::CertifiedKey;

use crate::annotations::canary::is_canary;
use crate::protocol::host::host_key;
use crate::resources::ingress::{ingress_rules, rule_host, tls_entries, tls_hosts};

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
    created: Option<Timestamp>,
    /// The namespaces in [`SHARE_HOSTS_ANNOTATION`].
    pub(super) shared_with: Vec<String>,
    /// The Ingress or Gateway.
    pub(super) object: ObjectReference,
    route: Option<ObjectReference>,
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
        let shared_with = match object.annotations().get(SHARE_HOSTS_ANNOTATION) {
            Some(list) => list.split(',').map(|namespace| namespace.trim().to_owned()).collect(),
            None => Vec::new(),
        };

        Self {
            api,
            namespace: object.namespace().unwrap_or_default(),
            created: object.creation_timestamp().map(|time| time.0),
            shared_with,
            object: object.object_ref(&()),
            route: None,
        }
    }

    /// Returns the claimant for the host names of a route attached to this Gateway. The oldest claim on a
    /// host wins, so the claimant has the later of the two creation times, and neither object inherits the
    /// other's age.
    pub(crate) fn with_route(&self, route: ObjectReference, created: Option<Timestamp>) -> Self {
        Self { created: self.created.max(created), route: Some(route), ..self.clone() }
    }

    /// Returns the route that claims the hosts together with its Gateway, if any.
    pub(crate) fn route(&self) -> Option<&ObjectReference> {
        self.route.as_ref()
    }

    /// Orders claimants oldest first. Ties are broken in the same way on every proxy replica.
    pub(super) fn cmp_by_age(&self, other: &Self) -> Ordering {
        self.created
            .cmp(&other.created)
            .then(self.api.cmp(&other.api))
            .then_with(|| self.namespace.cmp(&other.namespace))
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

/// Returns the claims for the hosts in an Ingress's rules and TLS section. A canary claims nothing.
pub(crate) fn ingress_claims(ingress: &Ingress) -> Vec<HostClaim> {
    if ingress.spec.is_none() || is_canary(ingress) {
        return Vec::new();
    }

    let claimant = Arc::new(HostClaimant::new(HostClaimSource::Ingress, ingress));
    let rules = ingress_rules(ingress);
    let mut claims: Vec<_> = rules.iter().map(|rule| HostClaim::new(rule_host(rule), &claimant)).collect();

    // Without rules, the default backend claims the catch-all host.
    if rules.is_empty() {
        claims.push(HostClaim::new("", &claimant));
    }

    for host in tls_entries(ingress).iter().flat_map(tls_hosts) {
        claims.push(HostClaim { is_tls_host: true, ..HostClaim::new(host, &claimant) });
    }
    claims
}

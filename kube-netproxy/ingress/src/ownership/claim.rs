//! The hosts that Ingresses, Gateways and routes name.

use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use k8s_openapi::api::networking::v1::Ingress;
use k8s_openapi::jiff::Timestamp;
use kube::{Resource, ResourceExt};
use rustls::sign::CertifiedKey;

use crate::gateway::written;

/// The annotation of an Ingress or Gateway that lists the namespaces it shares its hosts with, or `*`.
pub(super) const SHARE_WITH: &str = "cluster.local/share-hosts-with";

/// The API of a claim. Ingresses win a tie, since creation times are whole seconds.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Api {
    Ingress,
    Gateway,
}

/// An object that names hosts.
#[derive(Debug, Clone)]
pub(crate) struct Claimant {
    pub(super) api: Api,
    /// For a route, that of its Gateway, which decides who may attach.
    pub(super) namespace: String,
    pub(super) created: Option<Timestamp>,
    pub(super) shared_with: Vec<String>,
    /// The objects that get an event about a conflict.
    pub(super) objects: Vec<ObjectReference>,
}

/// One host name of one object.
#[derive(Debug, Clone)]
pub(crate) struct Claim {
    /// A wildcard has no star, and no host is the empty name.
    pub(crate) name: String,
    pub(crate) claimant: Arc<Claimant>,
}

/// A certificate that an object provides for a name.
#[derive(Debug, Clone)]
pub(crate) struct Certificate {
    pub(crate) claim: Claim,
    pub(crate) key: Arc<CertifiedKey>,
}

impl Claimant {
    pub(crate) fn new(api: Api, object: &impl Resource<DynamicType = ()>) -> Self {
        let shared_with = object.annotations().get(SHARE_WITH).into_iter().flat_map(|list| list.split(','));
        Self {
            api,
            namespace: object.namespace().unwrap_or_default(),
            created: object.creation_timestamp().map(|time| time.0),
            shared_with: shared_with.map(|namespace| namespace.trim().to_owned()).collect(),
            objects: vec![object.object_ref(&())],
        }
    }

    /// A route of this Gateway. It is as new as the newer of the two, so that neither lends its age to the other.
    pub(crate) fn with_route(&self, route: ObjectReference, created: Option<Timestamp>) -> Self {
        let mut joint = Self { created: self.created.max(created), ..self.clone() };
        joint.objects.push(route);
        joint
    }

    /// The key that sorts the oldest first, alike on every proxy.
    pub(super) fn seniority(&self) -> (Option<Timestamp>, Api, &str) {
        (self.created, self.api, &self.namespace)
    }
}

impl Claim {
    pub(crate) fn new(name: &str, claimant: &Arc<Claimant>) -> Self {
        Self { name: written(name), claimant: claimant.clone() }
    }

    /// Whether its name, which is one of the host's [`names`](crate::gateway::names), matches the host. The wildcard of an Ingress
    /// stands for one label, that of a Gateway for any number.
    pub(super) fn matches(&self, host: &str) -> bool {
        let labels = host.strip_suffix(&self.name).unwrap_or_default();
        self.claimant.api == Api::Gateway || self.name.is_empty() || !labels.contains('.')
    }
}

/// The hosts of an Ingress's rules and TLS section. Without rules its default backend is for any host.
pub(crate) fn ingress_claims(ingress: &Ingress) -> Vec<Claim> {
    let Some(spec) = &ingress.spec else { return Vec::new() };
    let claimant = Arc::new(Claimant::new(Api::Ingress, ingress));
    let rules = spec.rules.as_deref().unwrap_or_default();
    let ruled = rules.iter().map(|rule| rule.host.as_deref().unwrap_or_default());
    let secured = spec.tls.iter().flatten().flat_map(|tls| tls.hosts.iter().flatten()).map(String::as_str);
    let names = ruled.chain(rules.is_empty().then_some("")).chain(secured);
    names.map(|name| Claim::new(name, &claimant)).collect()
}

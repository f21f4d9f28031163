//! Resolves the owner of each host, and the rules and certificates that apply to it.

use std::collections::HashMap;
use std::sync::Arc;

use rustls::sign::CertifiedKey;

use super::{ClaimApi, ClaimedCertificate, HostClaim};
use crate::gateway::matching_host_keys;

/// The ownership of all claimed host names.
#[derive(Debug, Default)]
pub(crate) struct HostOwners {
    /// All claims, oldest first.
    pub(super) claims: Vec<HostClaim>,
    /// The holders of each host name, owner first.
    holders: HashMap<String, Vec<HostHolder>>,
    /// The certificates for each host name, oldest first.
    certificates: HashMap<String, Vec<ClaimedCertificate>>,
}

/// All Ingresses, or all Gateways, of one namespace that claim the same host name.
#[derive(Debug)]
pub(super) struct HostHolder {
    /// The holder's oldest claim on the host name.
    pub(super) claim: HostClaim,
    shared_with: Vec<String>,
}

/// A group of Ingress or Gateway rules that may match a request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum RuleGroup<'a> {
    Ingresses(NamespaceScope<'a>),
    /// The Gateways of the given namespace.
    Gateways(&'a str),
}

/// The namespaces whose Ingresses are merged by path.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NamespaceScope<'a> {
    All,
    One { namespace: &'a str, shared_with: &'a [String] },
}

impl NamespaceScope<'_> {
    pub(crate) fn contains(self, other: &str) -> bool {
        match self {
            Self::All => true,
            Self::One { namespace, shared_with } => {
                namespace == other || includes_namespace(shared_with, other)
            }
        }
    }
}

impl HostOwners {
    pub(crate) fn new(mut claims: Vec<HostClaim>, mut certificates: Vec<ClaimedCertificate>) -> Self {
        claims.sort_by(|a, b| a.claimant.seniority().cmp(&b.claimant.seniority()));
        certificates.sort_by(|a, b| a.claim.claimant.seniority().cmp(&b.claim.claimant.seniority()));
        let mut owners = Self::default();
        claims.iter().for_each(|claim| owners.add(claim));
        for certificate in certificates {
            owners.certificates.entry(certificate.claim.name.clone()).or_default().push(certificate);
        }
        Self { claims, ..owners }
    }

    fn add(&mut self, claim: &HostClaim) {
        let (holders, shared_with) =
            (self.holders.entry(claim.name.clone()).or_default(), &claim.claimant.shared_with);
        match holders.iter_mut().find(|holder| holder.includes(claim)) {
            Some(holder) => holder.shared_with.extend_from_slice(shared_with),
            None => holders.push(HostHolder { claim: claim.clone(), shared_with: shared_with.clone() }),
        }
    }

    /// Returns the rule groups that may handle requests for a host, in the order in which they are tried.
    pub(crate) fn candidates<'a>(&'a self, host: &'a str) -> impl Iterator<Item = RuleGroup<'a>> {
        let mut holders = self.holders(host);
        let owner = holders.next();
        owner.into_iter().chain(holders).filter_map(move |holder| holder.candidate(owner?))
    }

    /// Returns the certificate for a host: one provided by its owner, or an older wildcard certificate that
    /// is shared with its owner.
    pub(crate) fn certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        let owner = self.holders(host).next();
        let is_eligible = |ClaimedCertificate { claim, .. }: &&ClaimedCertificate| {
            let is_shared = |owner: &HostHolder| {
                claim.claimant.seniority() < owner.claim.claimant.seniority()
                    && includes_namespace(&claim.claimant.shared_with, &owner.claim.claimant.namespace)
            };
            claim.matches(host) && owner.is_none_or(|owner| owner.trusts(claim) || is_shared(owner))
        };
        let mut certificates =
            matching_host_keys(host).filter_map(|name| self.certificates.get(name)).flatten();
        certificates.find(is_eligible).map(|certificate| &certificate.key)
    }

    pub(super) fn owner_of(&self, name: &str) -> Option<&HostHolder> {
        self.holders.get(name)?.first()
    }

    /// Returns the holders whose names match a host, most specific name first.
    fn holders<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a HostHolder> {
        let all = matching_host_keys(host).filter_map(|name| self.holders.get(name)).flatten();
        all.filter(move |holder| holder.claim.matches(host))
    }
}

impl HostHolder {
    pub(super) fn includes(&self, other: &HostClaim) -> bool {
        let (own, other) = (&self.claim.claimant, &other.claimant);
        own.api == other.api && own.namespace == other.namespace
    }

    pub(super) fn shares_with(&self, other: &HostClaim) -> bool {
        includes_namespace(&self.shared_with, &other.claimant.namespace)
    }

    pub(super) fn trusts(&self, other: &HostClaim) -> bool {
        self.claim.claimant.namespace == other.claimant.namespace || self.shares_with(other)
    }

    /// Returns this holder's rule group, if it applies to a host of `owner`. Ingresses of all namespaces
    /// share the catch-all host.
    fn candidate(&self, owner: &Self) -> Option<RuleGroup<'_>> {
        if self.claim.name != owner.claim.name && !owner.trusts(&self.claim) {
            return None;
        }
        let namespace = &self.claim.claimant.namespace;
        let shared_with = if std::ptr::eq(self, owner) { &self.shared_with[..] } else { &[] };
        Some(match self.claim.claimant.api {
            ClaimApi::Gateway => RuleGroup::Gateways(namespace),
            ClaimApi::Ingress if owner.claim.name.is_empty() => RuleGroup::Ingresses(NamespaceScope::All),
            ClaimApi::Ingress => RuleGroup::Ingresses(NamespaceScope::One { namespace, shared_with }),
        })
    }
}

fn includes_namespace(namespaces: &[String], name: &str) -> bool {
    namespaces.iter().any(|namespace| namespace == name || namespace == "*")
}

//! Resolves the owner of each host, and the rules and certificates that apply to it.

use std::collections::HashMap;
use std::sync::Arc;

use k8s_openapi::api::core::v1::ObjectReference;
use rustls::sign::CertifiedKey;

use super::{HostAlias, HostClaim, HostClaimCertificate, HostClaimSource};
use crate::protocol::host::matching_host_keys;
use crate::resources::events::WarningEvent;

/// The ownership of all claimed host names.
#[derive(Debug, Default)]
pub(crate) struct HostOwners {
    /// All claims of Ingresses, Gateways and routes on host names, oldest first.
    pub(super) claims: Vec<HostClaim>,
    /// For each host name, the namespaces whose Ingresses or Gateways claim it, starting with the owner.
    holders: HashMap<String, Vec<NamespaceHostClaim>>,
    /// The certificates for each host name, oldest first.
    certificates: HashMap<String, Vec<HostClaimCertificate>>,
    /// The oldest alias for each name.
    pub(super) aliases: HashMap<String, HostAlias>,
    pub(super) alias_problems: Vec<(ObjectReference, WarningEvent)>,
}

/// All Ingresses, or all Gateways, of one namespace that claim the same host name.
#[derive(Debug)]
pub(super) struct NamespaceHostClaim {
    /// The namespace's oldest claim on the host name.
    pub(super) claim: HostClaim,
    shared_with: Vec<String>,
    /// Whether a rule, route or listener has the name, and not only `spec.tls`.
    pub(super) has_rules: bool,
    /// Whether `spec.tls` has the name.
    has_tls: bool,
}

/// The Ingress rules or the Gateway rules of certain namespaces, which are tried together when a request is routed.
#[derive(Debug, Clone, Copy)]
pub(crate) enum NamespaceRouteSet<'a> {
    Ingresses(MergedIngressNamespaces<'a>),
    /// The Gateways of the given namespace.
    Gateways(&'a str),
}

/// The namespaces whose Ingresses are merged by path.
#[derive(Debug, Clone, Copy)]
pub(crate) enum MergedIngressNamespaces<'a> {
    All,
    One { namespace: &'a str, shared_with: &'a [String] },
}

impl MergedIngressNamespaces<'_> {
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
    pub(crate) fn new(mut claims: Vec<HostClaim>, mut certificates: Vec<HostClaimCertificate>) -> Self {
        // The first claim that is added for a name becomes its owner.
        claims.sort_by(|a, b| a.claimant.cmp_by_age(&b.claimant));
        let mut owners = Self::default();
        for claim in &claims {
            owners.add(claim);
        }

        certificates.sort_by(|a, b| a.claim.claimant.cmp_by_age(&b.claim.claimant));
        for certificate in certificates {
            owners.certificates.entry(certificate.claim.name.clone()).or_default().push(certificate);
        }
        Self { claims, ..owners }
    }

    fn add(&mut self, claim: &HostClaim) {
        let holders = self.holders.entry(claim.name.clone()).or_default();
        let shared_with = &claim.claimant.shared_with;
        let has_rules = !claim.is_tls_host;
        match holders.iter_mut().find(|holder| holder.includes(claim)) {
            Some(holder) => {
                holder.shared_with.extend_from_slice(shared_with);
                holder.has_rules |= has_rules;
                holder.has_tls |= claim.is_tls_host;
            }
            None => holders.push(NamespaceHostClaim {
                claim: claim.clone(),
                shared_with: shared_with.clone(),
                has_rules,
                has_tls: claim.is_tls_host,
            }),
        }
    }

    /// Returns the sets of Ingress or Gateway rules that may handle requests for a host, in the order in
    /// which they are tried.
    pub(crate) fn candidates<'a>(&'a self, host: &'a str) -> impl Iterator<Item = NamespaceRouteSet<'a>> {
        // The first holder is the owner, so there is one whenever the closure runs.
        let mut holders = self.holders(host).peekable();
        let owner = holders.peek().copied();
        holders.filter_map(move |holder| holder.candidate(owner?))
    }

    /// Returns the certificate for a TLS server name.
    pub(crate) fn certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        match self.alias(host) {
            Some(alias) => self.alias_certificate(alias, host),
            None => self.owned_certificate(host),
        }
    }

    /// Returns the certificate for a host: one provided by its owner, or an older wildcard certificate that
    /// is shared with its owner.
    pub(super) fn owned_certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        let owner = self.holders(host).next();
        self.certificates_for(host)
            .find(|certificate| owner.is_none_or(|owner| owner.accepts_certificate(&certificate.claim)))
            .map(|certificate| &certificate.key)
    }

    /// Returns the certificates of all namespaces for a host, most specific name first.
    pub(super) fn certificates_for(&self, host: &str) -> impl Iterator<Item = &HostClaimCertificate> {
        let all = matching_host_keys(host).filter_map(|name| self.certificates.get(name)).flatten();
        all.filter(move |certificate| certificate.claim.matches(host))
    }

    /// Whether an Ingress or Gateway names this host, exactly or by a wildcard.
    pub(crate) fn is_named(&self, host: &str) -> bool {
        self.holders(host).any(|holder| !holder.claim.name.is_empty())
    }

    /// Whether a namespace owns a host or shares it with the owner. Hosts that nothing names are shared by all.
    pub(crate) fn is_trusted(&self, host: &str, namespace: &str) -> bool {
        self.holders(host).next().is_some_and(|owner| {
            owner.claim.name.is_empty()
                || owner.claim.claimant.namespace == namespace
                || includes_namespace(&owner.shared_with, namespace)
        })
    }

    /// Whether `namespace` owns a host and shares it with `guest`. Nobody owns a host that nothing names.
    pub(crate) fn shares(&self, host: &str, namespace: &str, guest: &str) -> bool {
        self.holders(host).next().is_some_and(|owner| {
            !owner.claim.name.is_empty()
                && owner.claim.claimant.namespace == namespace
                && includes_namespace(&owner.shared_with, guest)
        })
    }

    /// Whether a host has a certificate, or is in the `spec.tls` of a namespace that may give it one. Other
    /// namespaces do not count, since they could force clients to a certificate that no browser accepts.
    pub(crate) fn has_tls(&self, host: &str) -> bool {
        if self.owned_certificate(host).is_some() {
            return true;
        }
        self.holders(host)
            .any(|holder| holder.has_tls && self.is_trusted(host, &holder.claim.claimant.namespace))
    }

    pub(crate) fn claims(&self) -> &[HostClaim] {
        &self.claims
    }

    /// Returns the owner of exactly this name, without regard to the wildcards that match it.
    pub(super) fn owner_of(&self, name: &str) -> Option<&NamespaceHostClaim> {
        self.holders.get(name)?.first()
    }

    /// Returns the namespaces' claims whose host name matches `host`, most specific name first.
    pub(super) fn holders<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a NamespaceHostClaim> {
        let all = matching_host_keys(host).filter_map(|name| self.holders.get(name)).flatten();
        all.filter(move |holder| holder.claim.matches(host))
    }
}

impl NamespaceHostClaim {
    /// Whether a claim has the same namespace and API as these.
    pub(super) fn includes(&self, other: &HostClaim) -> bool {
        let own = &self.claim.claimant;
        let other = &other.claimant;
        own.api == other.api && own.namespace == other.namespace
    }

    /// Whether a claim comes from a guest of this namespace.
    pub(super) fn shares_with(&self, other: &HostClaim) -> bool {
        includes_namespace(&self.shared_with, &other.claimant.namespace)
    }

    /// Whether a claim comes from this namespace or from one of its guests.
    pub(super) fn trusts(&self, other: &HostClaim) -> bool {
        self.claim.claimant.namespace == other.claimant.namespace || self.shares_with(other)
    }

    /// Whether a host of this namespace may get the certificate of a claim: a trusted one, or an older one that is
    /// shared with this namespace.
    fn accepts_certificate(&self, claim: &HostClaim) -> bool {
        if self.trusts(claim) {
            return true;
        }

        let own = &self.claim.claimant;
        let provider = &claim.claimant;
        provider.cmp_by_age(own).is_lt() && includes_namespace(&provider.shared_with, &own.namespace)
    }

    /// Returns this namespace's Ingress or Gateway rules, if they apply to a host that `owner` owns.
    fn candidate(&self, owner: &Self) -> Option<NamespaceRouteSet<'_>> {
        // The wildcards and catch-all rules of other namespaces do not apply to the owner's host.
        if self.claim.name != owner.claim.name && !owner.trusts(&self.claim) {
            return None;
        }

        let namespace = &self.claim.claimant.namespace;
        if self.claim.claimant.api == HostClaimSource::Gateway {
            return Some(NamespaceRouteSet::Gateways(namespace));
        }

        // Ingresses of all namespaces share the catch-all host. On other hosts, only the owner has guests.
        let namespaces = if owner.claim.name.is_empty() {
            MergedIngressNamespaces::All
        } else if std::ptr::eq(self, owner) {
            MergedIngressNamespaces::One { namespace, shared_with: &self.shared_with }
        } else {
            MergedIngressNamespaces::One { namespace, shared_with: &[] }
        };
        Some(NamespaceRouteSet::Ingresses(namespaces))
    }
}

/// Whether a list from the `share-hosts-with` annotation names a namespace, or has the wildcard `*`.
fn includes_namespace(namespaces: &[String], name: &str) -> bool {
    namespaces.iter().any(|namespace| namespace == name || namespace == "*")
}

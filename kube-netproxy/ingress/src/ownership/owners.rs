//! The owner of each host, and whose rules and certificates apply to it.

use std::collections::HashMap;
use std::sync::Arc;

use rustls::sign::CertifiedKey;

use super::{Api, Certificate, Claim};
use crate::gateway::names;

/// The claims on all names.
#[derive(Debug, Default)]
pub(crate) struct Owners {
    /// The oldest first.
    pub(super) claims: Vec<Claim>,
    /// By name, the owner first.
    holders: HashMap<String, Vec<Holder>>,
    /// By name, the oldest first.
    certificates: HashMap<String, Vec<Certificate>>,
}

/// The Ingresses, or the Gateways, of one namespace that have one name.
#[derive(Debug)]
pub(super) struct Holder {
    /// The oldest of their claims.
    pub(super) claim: Claim,
    shared_with: Vec<String>,
}

/// A set of rules that may take a request.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Candidate<'a> {
    Ingresses(Namespaces<'a>),
    /// The Gateways of this namespace.
    Gateways(&'a str),
}

/// The namespaces whose Ingresses are merged by path.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Namespaces<'a> {
    All,
    One { namespace: &'a str, shared_with: &'a [String] },
}

impl Namespaces<'_> {
    pub(crate) fn contains(self, other: &str) -> bool {
        match self {
            Self::All => true,
            Self::One { namespace, shared_with } => namespace == other || lists(shared_with, other),
        }
    }
}

impl Owners {
    pub(crate) fn new(mut claims: Vec<Claim>, mut certificates: Vec<Certificate>) -> Self {
        claims.sort_by(|a, b| a.claimant.seniority().cmp(&b.claimant.seniority()));
        certificates.sort_by(|a, b| a.claim.claimant.seniority().cmp(&b.claim.claimant.seniority()));
        let mut owners = Self::default();
        claims.iter().for_each(|claim| owners.add(claim));
        for certificate in certificates {
            owners.certificates.entry(certificate.claim.name.clone()).or_default().push(certificate);
        }
        Self { claims, ..owners }
    }

    fn add(&mut self, claim: &Claim) {
        let (holders, shared_with) =
            (self.holders.entry(claim.name.clone()).or_default(), &claim.claimant.shared_with);
        match holders.iter_mut().find(|holder| holder.includes(claim)) {
            Some(holder) => holder.shared_with.extend_from_slice(shared_with),
            None => holders.push(Holder { claim: claim.clone(), shared_with: shared_with.clone() }),
        }
    }

    /// The rules that may take the requests for a host, in the order in which they are asked.
    pub(crate) fn candidates<'a>(&'a self, host: &'a str) -> impl Iterator<Item = Candidate<'a>> {
        let mut holders = self.holders(host);
        let owner = holders.next();
        owner.into_iter().chain(holders).filter_map(move |holder| holder.candidate(owner?))
    }

    /// The certificate for a host: one of its owner, or an older wildcard that is shared with its owner.
    pub(crate) fn certificate(&self, host: &str) -> Option<&Arc<CertifiedKey>> {
        let owner = self.holders(host).next();
        let is_eligible = |Certificate { claim, .. }: &&Certificate| {
            let is_lent = |owner: &Holder| {
                claim.claimant.seniority() < owner.claim.claimant.seniority()
                    && lists(&claim.claimant.shared_with, &owner.claim.claimant.namespace)
            };
            claim.matches(host) && owner.is_none_or(|owner| owner.trusts(claim) || is_lent(owner))
        };
        let mut certificates = names(host).filter_map(|name| self.certificates.get(name)).flatten();
        certificates.find(is_eligible).map(|certificate| &certificate.key)
    }

    pub(super) fn owner_of(&self, name: &str) -> Option<&Holder> {
        self.holders.get(name)?.first()
    }

    /// The holders whose names match a host, the most specific name first.
    fn holders<'a>(&'a self, host: &'a str) -> impl Iterator<Item = &'a Holder> {
        let all = names(host).filter_map(|name| self.holders.get(name)).flatten();
        all.filter(move |holder| holder.claim.matches(host))
    }
}

impl Holder {
    pub(super) fn includes(&self, other: &Claim) -> bool {
        let (own, other) = (&self.claim.claimant, &other.claimant);
        own.api == other.api && own.namespace == other.namespace
    }

    pub(super) fn shares_with(&self, other: &Claim) -> bool {
        lists(&self.shared_with, &other.claimant.namespace)
    }

    pub(super) fn trusts(&self, other: &Claim) -> bool {
        self.claim.claimant.namespace == other.claimant.namespace || self.shares_with(other)
    }

    /// The rules of this holder, if they apply to a host of `owner`. All Ingresses share the unnamed hosts.
    fn candidate(&self, owner: &Self) -> Option<Candidate<'_>> {
        if self.claim.name != owner.claim.name && !owner.trusts(&self.claim) {
            return None;
        }
        let namespace = &self.claim.claimant.namespace;
        let shared_with = if std::ptr::eq(self, owner) { &self.shared_with[..] } else { &[] };
        Some(match self.claim.claimant.api {
            Api::Gateway => Candidate::Gateways(namespace),
            Api::Ingress if owner.claim.name.is_empty() => Candidate::Ingresses(Namespaces::All),
            Api::Ingress => Candidate::Ingresses(Namespaces::One { namespace, shared_with }),
        })
    }
}

fn lists(namespaces: &[String], wanted: &str) -> bool {
    namespaces.iter().any(|namespace| namespace == wanted || namespace == "*")
}

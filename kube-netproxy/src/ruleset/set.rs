//! The complete set of Service rules for a node.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use super::changes::ChangeJournal;
use super::{Change, Changes, Frontend, FrontendKey, SourceRangeFilter, Version};

/// The rules of one Service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ServiceRules {
    /// The Service's frontends.
    pub frontends: BTreeMap<FrontendKey, Arc<Frontend>>,
    /// Addresses of the Service's local endpoints, sorted and deduplicated: they may reach themselves through
    /// the Service (hairpin traffic).
    pub local_endpoints: Vec<IpAddr>,
}

/// A Service's `namespace/name` and the frontend that it requests for an address and port.
type ServiceFrontendCandidate = (Arc<str>, Arc<Frontend>);

/// All Service rules of a node, updated one Service at a time.
///
/// If two Services claim the same address and port, the one whose `namespace/name` sorts first wins, regardless of
/// arrival order; the other takes over as soon as the first releases it.
#[derive(Debug, Clone, Default)]
pub struct Ruleset {
    services: BTreeMap<Arc<str>, Arc<ServiceRules>>,
    claims: BTreeMap<FrontendKey, Vec<ServiceFrontendCandidate>>,
    /// Source-restricted frontends, keyed by the Service's `namespace/name`.
    guarded: BTreeMap<Arc<str>, BTreeMap<FrontendKey, SourceRangeFilter>>,
    local_endpoints: BTreeMap<IpAddr, usize>,
    journal: ChangeJournal,
}

impl PartialEq for Ruleset {
    fn eq(&self, other: &Self) -> bool {
        self.services == other.services && self.guarded == other.guarded
    }
}

impl Ruleset {
    /// Replaces the rules of a Service (`namespace/name`); `None` removes them.
    pub fn set(&mut self, service: &str, rules: Option<ServiceRules>) {
        let name: Arc<str> = Arc::from(service);
        let new = rules.map(Arc::new);
        let old = match &new {
            Some(new) => self.services.insert(name.clone(), new.clone()),
            None => self.services.remove(&name),
        };
        let empty = Arc::new(ServiceRules::default());
        let old = old.unwrap_or_else(|| empty.clone());
        let new = new.unwrap_or(empty);
        if old == new {
            return;
        }
        for key in old.frontends.keys().filter(|key| !new.frontends.contains_key(key)) {
            self.unclaim(key, &name);
        }
        for (key, frontend) in &new.frontends {
            if old.frontends.get(key) != Some(frontend) {
                self.claim(*key, &name, frontend.clone());
            }
        }
        self.count_endpoints(&old.local_endpoints, &new.local_endpoints);
    }

    /// Replaces a Service's source-restricted frontends. Each needs a frontend at the same address in the Service's
    /// [`ServiceRules`], for dataplanes that do not support source ranges.
    pub fn set_guarded(&mut self, service: &str, guarded: BTreeMap<FrontendKey, SourceRangeFilter>) {
        let old = match guarded.is_empty() {
            true => self.guarded.remove(service),
            false => self.guarded.insert(Arc::from(service), guarded.clone()),
        };
        let old = old.unwrap_or_default();
        let keys = old.keys().chain(guarded.keys().filter(|key| !old.contains_key(*key)));
        for key in keys.filter(|key| old.get(*key) != guarded.get(*key)) {
            self.journal.push(Change::Frontend(*key));
        }
    }

    fn claim(&mut self, key: FrontendKey, name: &Arc<str>, frontend: Arc<Frontend>) {
        let claims = self.claims.entry(key).or_default();
        match claims.binary_search_by(|(other, _)| other.cmp(name)) {
            Ok(index) => claims[index].1 = frontend,
            Err(index) => claims.insert(index, (name.clone(), frontend)),
        }
        self.journal.push(Change::Frontend(key));
    }

    fn unclaim(&mut self, key: &FrontendKey, name: &Arc<str>) {
        let Some(claims) = self.claims.get_mut(key) else {
            return;
        };
        claims.retain(|(other, _)| other != name);
        if claims.is_empty() {
            self.claims.remove(key);
        }
        self.journal.push(Change::Frontend(*key));
    }

    fn count_endpoints(&mut self, old: &[IpAddr], new: &[IpAddr]) {
        for address in new {
            let count = self.local_endpoints.entry(*address).or_default();
            *count += 1;
            if *count == 1 {
                self.journal.push(Change::LocalEndpoint(*address));
            }
        }
        for address in old {
            let Some(count) = self.local_endpoints.get_mut(address) else {
                continue;
            };
            *count -= 1;
            if *count == 0 {
                self.local_endpoints.remove(address);
                self.journal.push(Change::LocalEndpoint(*address));
            }
        }
    }

    /// Returns the rules of a Service, by `namespace/name`.
    #[must_use]
    pub fn service(&self, service: &str) -> Option<&ServiceRules> {
        self.services.get(service).map(Arc::as_ref)
    }

    /// Returns the number of Services with rules.
    #[must_use]
    pub fn len(&self) -> usize {
        self.services.len()
    }

    /// Whether there are no rules at all.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.services.is_empty()
    }

    /// Returns the effective frontend for an address and port.
    #[must_use]
    pub fn frontend(&self, key: &FrontendKey) -> Option<&Arc<Frontend>> {
        self.claims.get(key)?.first().map(|(_, frontend)| frontend)
    }

    /// Returns the frontend that `loadBalancerSourceRanges` restricts at an address and port, if any. For
    /// such a key, [`Ruleset::frontend`] returns a fallback that drops all traffic.
    #[must_use]
    pub fn guarded(&self, key: &FrontendKey) -> Option<&SourceRangeFilter> {
        if self.guarded.is_empty() {
            return None;
        }
        let (owner, _) = self.claims.get(key)?.first()?;
        self.guarded.get(owner)?.get(key)
    }

    /// The Services that have source-restricted frontends.
    pub fn guarded_services(&self) -> impl Iterator<Item = &str> {
        self.guarded.keys().map(AsRef::as_ref)
    }

    /// Returns all effective frontends, sorted by key.
    pub fn frontends(&self) -> impl Iterator<Item = (&FrontendKey, &Arc<Frontend>)> {
        self.claims.iter().filter_map(|(key, claims)| Some((key, &claims.first()?.1)))
    }

    /// Whether the address belongs to a Service endpoint on this node.
    #[must_use]
    pub fn is_local_endpoint(&self, address: &IpAddr) -> bool {
        self.local_endpoints.contains_key(address)
    }

    /// Returns the addresses of all endpoints on this node, sorted.
    pub fn local_endpoints(&self) -> impl Iterator<Item = &IpAddr> {
        self.local_endpoints.keys()
    }

    /// Returns the current version, for a later call to [`Ruleset::changes_since`].
    #[must_use]
    pub fn version(&self) -> Version {
        self.journal.version()
    }

    /// Returns the frontends and local endpoints that may have changed since version `base`.
    #[must_use]
    pub fn changes_since(&self, base: Option<Version>) -> Changes {
        self.journal.since(base)
    }
}

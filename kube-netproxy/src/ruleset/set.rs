//! The complete set of Service rules for a node.

use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::Arc;

use ipnet::IpNet;

use super::changes::ChangeJournal;
use super::{Change, Frontend, FrontendKey, SourceRangeFilter, Version};

/// The rules of one Service.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct ServiceRules {
    /// The Service's frontends.
    pub(crate) frontends: BTreeMap<FrontendKey, Arc<Frontend>>,
    /// Addresses of the Service's local endpoints, sorted and deduplicated: they may reach themselves through
    /// the Service (hairpin traffic).
    pub(crate) local_endpoints: Vec<IpAddr>,
}

/// The frontend that a Service requests for an address and port.
#[derive(Debug, Clone)]
struct Claim {
    /// The Service's `namespace/name`.
    service: Arc<str>,
    frontend: Arc<Frontend>,
}

/// All Service rules of a node, as [`compile`](crate::compile()) or a [`Proxy`](crate::Proxy) computes them.
///
/// If two Services claim the same address and port, the one whose `namespace/name` sorts first wins, regardless of
/// arrival order; the other takes over as soon as the first releases it.
#[derive(Debug, Clone, Default)]
pub struct Ruleset {
    services: BTreeMap<Arc<str>, Arc<ServiceRules>>,
    /// The claims to each address and port, sorted by Service. The first one is in effect.
    claims: BTreeMap<FrontendKey, Vec<Claim>>,
    /// Source-restricted frontends, keyed by the Service's `namespace/name`.
    guarded: BTreeMap<Arc<str>, BTreeMap<FrontendKey, SourceRangeFilter>>,
    /// The number of Services that have each endpoint on this node.
    local_endpoints: BTreeMap<IpAddr, usize>,
    service_cidrs: Vec<IpNet>,
    journal: ChangeJournal,
}

impl PartialEq for Ruleset {
    fn eq(&self, other: &Self) -> bool {
        self.services == other.services
            && self.guarded == other.guarded
            && self.service_cidrs == other.service_cidrs
    }
}

impl Ruleset {
    /// Replaces the rules of a Service (`namespace/name`) by those in `other`, or removes them if that has none. Unlike
    /// a newly compiled ruleset, this one then [knows what has changed](Self::changed_frontends).
    pub fn update_service(&mut self, service: &str, other: &Self) {
        self.set(service, other.service(service).cloned());
        self.set_guarded(service, other.guarded.get(service).cloned().unwrap_or_default());
    }

    /// Replaces the rules of a Service (`namespace/name`); `None` removes them.
    pub(crate) fn set(&mut self, service: &str, rules: Option<ServiceRules>) {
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
    pub(crate) fn set_guarded(&mut self, service: &str, guarded: BTreeMap<FrontendKey, SourceRangeFilter>) {
        let old = if guarded.is_empty() {
            self.guarded.remove(service)
        } else {
            self.guarded.insert(Arc::from(service), guarded.clone())
        };
        let old = old.unwrap_or_default();

        let keys = old.keys().chain(guarded.keys().filter(|key| !old.contains_key(*key)));
        for key in keys.filter(|key| old.get(*key) != guarded.get(*key)) {
            self.journal.push(Change::Frontend(*key));
        }
    }

    /// Replaces the Service CIDRs. They concern every cluster IP, so a change needs a full sync.
    pub(crate) fn set_service_cidrs(&mut self, mut cidrs: Vec<IpNet>) {
        cidrs.sort_unstable();
        cidrs.dedup();
        if self.service_cidrs != cidrs {
            self.service_cidrs = cidrs;
            self.journal = ChangeJournal::default();
        }
    }

    fn claim(&mut self, key: FrontendKey, name: &Arc<str>, frontend: Arc<Frontend>) {
        let claims = self.claims.entry(key).or_default();
        match claims.binary_search_by(|claim| claim.service.cmp(name)) {
            Ok(index) => claims[index].frontend = frontend,
            Err(index) => claims.insert(index, Claim { service: name.clone(), frontend }),
        }
        self.journal.push(Change::Frontend(key));
    }

    fn unclaim(&mut self, key: &FrontendKey, name: &Arc<str>) {
        let Some(claims) = self.claims.get_mut(key) else {
            return;
        };
        claims.retain(|claim| claim.service != *name);
        if claims.is_empty() {
            self.claims.remove(key);
        }
        self.journal.push(Change::Frontend(*key));
    }

    fn count_endpoints(&mut self, old: &[IpAddr], new: &[IpAddr]) {
        // The new addresses are counted first, so that one in both lists never drops to zero.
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

    /// Returns the Service CIDRs, sorted. Traffic to them that matches no frontend must not leave this node.
    #[must_use]
    pub fn service_cidrs(&self) -> &[IpNet] {
        &self.service_cidrs
    }

    pub(crate) fn service(&self, service: &str) -> Option<&ServiceRules> {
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
        self.claims.get(key)?.first().map(|claim| &claim.frontend)
    }

    /// Returns the frontend that `loadBalancerSourceRanges` restricts at an address and port, if any. For
    /// such a key, [`Ruleset::frontend`] returns a fallback that drops all traffic.
    #[must_use]
    pub fn source_range_filter(&self, key: &FrontendKey) -> Option<&SourceRangeFilter> {
        if self.guarded.is_empty() {
            return None;
        }
        let claim = self.claims.get(key)?.first()?;
        self.guarded.get(&claim.service)?.get(key)
    }

    /// Returns all effective frontends, sorted by key.
    pub fn frontends(&self) -> impl Iterator<Item = (&FrontendKey, &Arc<Frontend>)> {
        self.claims.iter().filter_map(|(key, claims)| Some((key, &claims.first()?.frontend)))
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

    /// Returns the current version, for a later call to [`Ruleset::changed_frontends`].
    #[must_use]
    pub fn version(&self) -> Version {
        self.journal.version()
    }

    /// Returns the frontends that may have been added, changed or removed since version `base`. Returns `None` if a
    /// full sync is needed, because that version is unknown or too old, or has other Service CIDRs.
    #[must_use]
    pub fn changed_frontends(&self, base: Option<Version>) -> Option<Vec<FrontendKey>> {
        Some(self.changes_since(base)?.into_iter().filter_map(Change::frontend).collect())
    }

    /// Returns the local endpoints that may have been added or removed since version `base`. Returns `None` whenever
    /// [`changed_frontends`](Self::changed_frontends) does.
    #[must_use]
    pub fn changed_local_endpoints(&self, base: Option<Version>) -> Option<Vec<IpAddr>> {
        Some(self.changes_since(base)?.into_iter().filter_map(Change::local_endpoint).collect())
    }

    pub(crate) fn changes_since(&self, base: Option<Version>) -> Option<BTreeSet<Change>> {
        self.journal.since(base)
    }
}

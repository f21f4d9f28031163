//! Incrementally compiles Services and EndpointSlices into a ruleset.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use ipnet::IpNet;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::ObjectMeta;
use kube::Resource;

use super::NodeBalancer;
use super::health::{HealthCheck, NoLocalEndpointsCounts};
use super::service::{CompiledService, compile_all, count_entries};
use crate::limits::{LimitReporter, NamespaceShares, Rejection};
use crate::{Config, FrontendKey, Ruleset};

/// The EndpointSlice label that names its Service.
const SERVICE_NAME_LABEL: &str = "kubernetes.io/service-name";
/// The label on Services and EndpointSlices that another proxy handles.
const PROXY_NAME_LABEL: &str = "service.kubernetes.io/service-proxy-name";
/// The label on objects that belong to a headless Service.
const HEADLESS_LABEL: &str = "service.kubernetes.io/headless";

/// Compiles Services and EndpointSlices into a ruleset in one go; their order does not matter.
pub fn compile<'a>(
    services: impl IntoIterator<Item = &'a Service>,
    slices: impl IntoIterator<Item = &'a EndpointSlice>,
    config: &Config,
) -> Ruleset {
    let mut compiler = Compiler::new(config.clone());
    for slice in slices {
        compiler.set_slice(slice.clone());
    }
    for service in services {
        compiler.set_service(service.clone());
    }
    compiler.refresh();
    compiler.ruleset
}

/// An incremental compiler that keeps a ruleset in sync with Service and EndpointSlice changes.
///
/// `set_*` and `remove_*` only mark Services as dirty, and [`Compiler::refresh`] compiles those. A Service with a
/// hundred changed EndpointSlices is therefore compiled once.
#[derive(Debug)]
pub struct Compiler {
    config: Config,
    node_balancer: NodeBalancer,
    services: HashMap<String, Service>,
    slices: HashMap<String, BTreeMap<String, EndpointSlice>>,
    /// The Service that each EndpointSlice belongs to, keyed by the slice's `namespace/name`.
    slice_owners: HashMap<String, String>,
    dirty: BTreeSet<String>,
    shares: NamespaceShares,
    ruleset: Ruleset,
    health_checks: BTreeMap<String, HealthCheck>,
    /// The number of ports without local endpoints, for each Service that has any.
    unserved: HashMap<String, NoLocalEndpointsCounts>,
    unserved_sum: NoLocalEndpointsCounts,
}

impl Compiler {
    /// Creates an empty compiler.
    #[must_use]
    pub fn new(config: Config) -> Self {
        let mut ruleset = Ruleset::default();
        ruleset.set_service_cidrs(config.service_cidrs.clone());
        Self {
            shares: NamespaceShares::new(config.namespace_entries),
            config,
            node_balancer: NodeBalancer::default(),
            services: HashMap::new(),
            slices: HashMap::new(),
            slice_owners: HashMap::new(),
            dirty: BTreeSet::new(),
            ruleset,
            health_checks: BTreeMap::new(),
            unserved: HashMap::new(),
            unserved_sum: NoLocalEndpointsCounts::default(),
        }
    }

    /// Sets the node's zone. A change marks all Services for recompilation.
    pub(crate) fn set_zone(&mut self, zone: &str) {
        if self.config.zone != zone {
            zone.clone_into(&mut self.config.zone);
            self.dirty.extend(self.services.keys().cloned());
        }
    }

    /// Replaces the Service CIDRs, which start as [`Config::service_cidrs`].
    pub(crate) fn set_service_cidrs(&mut self, cidrs: Vec<IpNet>) {
        self.ruleset.set_service_cidrs(cidrs);
    }

    pub(crate) fn set_node_balancer(&mut self, balancer: NodeBalancer) {
        if self.node_balancer != balancer {
            self.node_balancer = balancer;
            self.dirty.extend(self.services.keys().cloned());
        }
    }

    /// Adds or updates a Service.
    pub fn set_service(&mut self, service: Service) {
        let name = key(&service.metadata);
        if is_handled(&service.metadata) {
            self.dirty.insert(name.clone());
            self.services.insert(name, service);
        } else {
            self.remove_service(&name);
        }
    }

    /// Removes a Service, by `namespace/name`.
    pub fn remove_service(&mut self, name: &str) {
        if self.services.remove(name).is_some() {
            self.dirty.insert(name.to_owned());
        }
    }

    /// Adds or updates an EndpointSlice.
    pub fn set_slice(&mut self, slice: EndpointSlice) {
        let name = key(&slice.metadata);
        let owner = if is_handled(&slice.metadata) { owning_service(&slice.metadata) } else { None };

        // A slice whose labels have changed leaves its former Service.
        if self.slice_owners.get(&name) != owner.as_ref() {
            self.remove_slice(&name);
        }
        if let Some(owner) = owner {
            self.dirty.insert(owner.clone());
            self.slice_owners.insert(name.clone(), owner.clone());
            self.slices.entry(owner).or_default().insert(name, slice);
        }
    }

    /// Removes an EndpointSlice, by `namespace/name`.
    pub fn remove_slice(&mut self, name: &str) {
        let Some(owner) = self.slice_owners.remove(name) else {
            return;
        };
        if let Some(slices) = self.slices.get_mut(&owner) {
            slices.remove(name);
            if slices.is_empty() {
                self.slices.remove(&owner);
            }
        }
        self.dirty.insert(owner);
    }

    /// Removes every Service that is not in `names`.
    pub fn retain_services(&mut self, names: &BTreeSet<String>) {
        let stale: Vec<_> = self.services.keys().filter(|name| !names.contains(*name)).cloned().collect();
        for name in stale {
            self.remove_service(&name);
        }
    }

    /// Removes every EndpointSlice that is not in `names`.
    pub fn retain_slices(&mut self, names: &BTreeSet<String>) {
        let stale: Vec<_> = self.slice_owners.keys().filter(|name| !names.contains(*name)).cloned().collect();
        for name in stale {
            self.remove_slice(&name);
        }
    }

    /// Recompiles the changed Services and returns the current ruleset.
    ///
    /// Services beyond [`Config::namespace_entries`] get no rules.
    pub fn refresh(&mut self) -> &Ruleset {
        // A Service that grows or shrinks can take room from others in its namespace, or give it back.
        let mut dirty = std::mem::take(&mut self.dirty);
        let mut displaced = BTreeSet::new();
        for name in &dirty {
            let service = self.services.get(name);
            let entries =
                service.map_or(0, |service| count_entries(service, &self.slices_of(name), &self.config));
            displaced.extend(self.shares.set(name, entries));
        }
        dirty.extend(displaced.iter().map(ToString::to_string));

        for name in dirty {
            let mut compiled = None;
            if let Some(service) = self.services.get(&name)
                && !self.shares.is_refused(&name)
            {
                compiled = compile_all(service, &self.slices_of(&name), &self.config, &self.node_balancer);
            }
            self.store_compiled(&name, compiled);
        }
        &self.ruleset
    }

    fn slices_of(&self, service: &str) -> Vec<&EndpointSlice> {
        self.slices.get(service).into_iter().flat_map(BTreeMap::values).collect()
    }

    /// Reports the Services that the last [`Compiler::refresh`] has left without rules.
    pub(crate) fn report_oversized(&self, reporter: &mut LimitReporter) {
        for (name, entries) in self.shares.refused() {
            reporter.report(name, || {
                let message = format!(
                    "not served on node {}: its ports, addresses, endpoints and source ranges multiply to {entries} \
                     entries, and the Services of a namespace may have {} together",
                    self.config.node_name,
                    self.shares.limit()
                );
                Some(Rejection { object: self.services.get(name)?.object_ref(&()), message })
            });
        }
    }

    /// Reports the Service of a frontend that the dataplane does not serve, because it lacks `feature`.
    pub(crate) fn report_unsupported(&self, key: &FrontendKey, feature: &str, reporter: &mut LimitReporter) {
        let Some(frontend) = self.ruleset.frontend(key) else { return };
        let Some((name, _)) = frontend.service.rsplit_once(':') else { return };
        reporter.report_unsupported(name, || {
            let message = format!(
                "port {} is not served on node {}: its dataplane does not support {feature}",
                key.port, self.config.node_name
            );
            Some(Rejection { object: self.services.get(name)?.object_ref(&()), message })
        });
    }

    fn store_compiled(&mut self, name: &str, compiled: Option<CompiledService>) {
        let Some(compiled) = compiled else {
            self.ruleset.set(name, None);
            self.ruleset.set_guarded(name, Default::default());
            self.health_checks.remove(name);
            self.set_unserved(name, NoLocalEndpointsCounts::default());
            return;
        };

        self.ruleset.set(name, Some(compiled.rules));
        self.ruleset.set_guarded(name, compiled.guarded);
        match compiled.health {
            Some(health) => self.health_checks.insert(name.to_owned(), health),
            None => self.health_checks.remove(name),
        };
        self.set_unserved(name, compiled.unserved);
    }

    fn set_unserved(&mut self, name: &str, unserved: NoLocalEndpointsCounts) {
        let old = if unserved == NoLocalEndpointsCounts::default() {
            self.unserved.remove(name)
        } else {
            self.unserved.insert(name.to_owned(), unserved)
        };
        self.unserved_sum.replace(old.unwrap_or_default(), unserved);
    }

    /// Returns the load balancer health checks by the Service's `namespace/name`, as of the last
    /// [`Compiler::refresh`].
    pub(crate) fn health_checks(&self) -> &BTreeMap<String, HealthCheck> {
        &self.health_checks
    }

    /// Counts the Service ports with a `Local` traffic policy whose endpoints are all on other nodes.
    pub(crate) fn unserved(&self) -> NoLocalEndpointsCounts {
        self.unserved_sum
    }

    /// Returns the ruleset as of the last [`Compiler::refresh`].
    #[must_use]
    pub fn ruleset(&self) -> &Ruleset {
        &self.ruleset
    }
}

/// Returns an object's `namespace/name`.
pub(crate) fn key(metadata: &ObjectMeta) -> String {
    let namespace = metadata.namespace.as_deref().unwrap_or_default();
    let name = metadata.name.as_deref().unwrap_or_default();
    format!("{namespace}/{name}")
}

fn owning_service(metadata: &ObjectMeta) -> Option<String> {
    let service = metadata.labels.as_ref()?.get(SERVICE_NAME_LABEL)?;
    Some(format!("{}/{service}", metadata.namespace.as_deref().unwrap_or_default()))
}

fn is_handled(metadata: &ObjectMeta) -> bool {
    let Some(labels) = &metadata.labels else { return true };
    !labels.contains_key(PROXY_NAME_LABEL) && !labels.contains_key(HEADLESS_LABEL)
}

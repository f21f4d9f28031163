//! Which backend a request goes to.

mod build;

use std::borrow::Cow;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressClass};

use crate::access::{Guard, readings};
use crate::ownership::{Candidate, Namespaces, Owners};
use crate::tuning::{PathPattern, Tuning};
use crate::{Backend, Config};

/// The old way to name a class.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// The result of looking up a Service: the Service, if it exists, and its EndpointSlices.
pub type Found = (Option<Arc<Service>>, Vec<Arc<EndpointSlice>>);

/// The routes of all Ingresses that are served here.
#[derive(Debug, Default)]
pub struct Routes {
    /// By host; a wildcard without its star, and nothing for rules without a host.
    hosts: HashMap<String, Host>,
    owners: Arc<Owners>,
    has_guards: bool,
    /// A backend without endpoints.
    nowhere: Arc<Backend>,
}

// The locks inside guard caches of verified passwords, which a panic leaves valid.
impl std::panic::UnwindSafe for Routes {}
impl std::panic::RefUnwindSafe for Routes {}

#[derive(Debug, Default)]
struct Host {
    /// The ones that count more come first.
    paths: Vec<Route>,
    /// The oldest first.
    defaults: Vec<Target>,
    guards: Vec<WideGuard>,
}

/// The guard of all paths with a prefix.
#[derive(Debug)]
struct WideGuard {
    namespace: Arc<str>,
    prefix: String,
    /// The length of the longest rule that it holds for.
    rank: usize,
    guard: Arc<Guard>,
}

#[derive(Debug, Clone)]
pub(crate) struct Target {
    namespace: Arc<str>,
    pub(crate) backend: Arc<Backend>,
    guard: Option<Arc<Guard>>,
    pub(crate) tuning: Option<Arc<Tuning>>,
    /// The rule's path, if it is a regular expression.
    pub(crate) pattern: Option<PathPattern>,
}

#[derive(Debug)]
struct Route {
    path: String,
    exact: bool,
    target: Target,
}

impl Route {
    fn takes(&self, path: &str) -> bool {
        if self.exact {
            return path == self.path;
        }
        if let Some(pattern) = &self.target.pattern {
            return pattern.is_match(path.as_bytes());
        }
        // By whole elements: `/a` takes `/a` and `/a/b`, but not `/ab`; a slash at the end says nothing.
        let prefix = self.path.trim_end_matches('/');
        path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
}

/// The class that an Ingress names.
pub(crate) fn class_of(ingress: &Ingress) -> Option<&str> {
    let named = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
    named.or_else(|| ingress.metadata.annotations.as_ref()?.get(CLASS_ANNOTATION)).map(String::as_str)
}

/// The names of the classes that this proxy serves.
fn classes<'a>(all: &'a [Arc<IngressClass>], config: &Config) -> BTreeSet<&'a str> {
    let ours = all.iter().filter(|class| {
        class.spec.as_ref().and_then(|spec| spec.controller.as_ref()) == Some(&config.controller)
    });
    ours.filter_map(|class| class.metadata.name.as_deref()).collect()
}

/// The Ingresses that this proxy serves, the oldest first.
pub(crate) fn served(
    ingresses: &[Arc<Ingress>],
    all_classes: &[Arc<IngressClass>],
    config: &Config,
) -> Vec<Arc<Ingress>> {
    let classes = classes(all_classes, config);
    let is_ours =
        |ingress: &&Arc<Ingress>| class_of(ingress).map_or(config.classless, |name| classes.contains(name));
    let mut ours: Vec<_> = ingresses.iter().filter(is_ours).cloned().collect();
    ours.sort_by_key(|ingress| {
        let metadata = &ingress.metadata;
        (metadata.creation_timestamp.clone(), metadata.namespace.clone(), metadata.name.clone())
    });
    ours
}

impl Routes {
    /// Builds the routes of the Ingresses whose class is served. `find` looks up a Service by namespace and name.
    #[must_use]
    pub fn new(
        ingresses: &[Arc<Ingress>],
        classes: &[Arc<IngressClass>],
        config: &Config,
        find: &dyn Fn(&str, &str) -> Found,
    ) -> Self {
        Self::build(&served(ingresses, classes, config), find, &|_, _| None).0
    }

    /// Returns the backend for a host (with or without a port) and a path. If the Ingress's annotations restrict
    /// access, the backend has no endpoints: only [`IngressProxy`](crate::IngressProxy) can authorize the client.
    #[must_use]
    pub fn find(&self, host: &str, path: &str) -> Option<&Arc<Backend>> {
        let host = host_name(host);
        let is_restricted = self.guards(&host, path).iter().any(|guard| guard.restricts());
        let target = self.tiers(&host).find_map(|namespaces| self.target(namespaces, &host, path))?;
        Some(if is_restricted { &self.nowhere } else { &target.backend })
    }

    /// Sets who owns which host, as decided among all Ingresses and Gateways.
    pub(crate) fn owned_by(self, owners: Arc<Owners>) -> Self {
        Self { owners, ..self }
    }

    /// The Ingresses and Gateways that may take the requests for a host, in order.
    pub(crate) fn candidates<'r>(&'r self, host: &'r str) -> impl Iterator<Item = Candidate<'r>> {
        self.owners.candidates(host)
    }

    /// The guards that a request has to pass: those of the Ingresses that take it and of the ones before them, but of no later ones.
    pub(crate) fn guards(&self, host: &str, path: &str) -> Vec<Arc<Guard>> {
        let mut guards: Vec<Arc<Guard>> = Vec::new();
        if !self.has_guards {
            return guards;
        }
        let readings = readings(path);
        for namespaces in self.tiers(host) {
            let paths = readings.iter().map(String::as_str).chain([path]);
            for guard in paths.flat_map(|path| self.path_guards(namespaces, host, path)) {
                if !guards.iter().any(|known| Arc::ptr_eq(known, guard)) {
                    guards.push(guard.clone());
                }
            }
            if self.target(namespaces, host, path).is_some() {
                break;
            }
        }
        guards
    }

    /// The guard of a path's rule, and those that hold whichever rule takes it, unless that rule is of a more specific host, or longer
    /// than theirs.
    fn path_guards(&self, namespaces: Namespaces<'_>, name: &str, path: &str) -> Vec<&Arc<Guard>> {
        let begins =
            |prefix: &str| path.get(..prefix.len()).is_some_and(|start| start.eq_ignore_ascii_case(prefix));
        let mut guards = Vec::new();
        for host in self.hosts(name) {
            let taken = host.route(namespaces, path).map(|route| route.path.len());
            let holding = host.guards.iter().filter(|wide| begins(&wide.prefix) && taken <= Some(wide.rank));
            guards
                .extend(holding.filter(|wide| namespaces.contains(&wide.namespace)).map(|wide| &wide.guard));
            if taken.is_some() {
                break;
            }
        }
        guards.extend(self.target(namespaces, name, path).and_then(|target| target.guard.as_ref()));
        guards
    }

    fn tiers<'r>(&'r self, host: &'r str) -> impl Iterator<Item = Namespaces<'r>> {
        self.candidates(host).filter_map(|candidate| match candidate {
            Candidate::Ingresses(namespaces) => Some(namespaces),
            Candidate::Gateways(_) => None,
        })
    }

    fn hosts<'r>(&'r self, host: &str) -> impl Iterator<Item = &'r Host> {
        let wildcard = host.find('.').and_then(|dot| host.get(dot..));
        [Some(host), wildcard, Some("")].into_iter().filter_map(|name| self.hosts.get(name?))
    }

    /// The rule or default backend that takes a request, among the Ingresses of these namespaces.
    pub(crate) fn target(&self, namespaces: Namespaces<'_>, host: &str, path: &str) -> Option<&Target> {
        let route = self.hosts(host).find_map(|host| host.route(namespaces, path));
        let mut defaults = self.hosts(host).flat_map(|host| &host.defaults);
        route
            .map(|route| &route.target)
            .or_else(|| defaults.find(|target| namespaces.contains(&target.namespace)))
    }
}

impl Host {
    fn route(&self, namespaces: Namespaces<'_>, path: &str) -> Option<&Route> {
        self.paths.iter().find(|route| route.takes(path) && namespaces.contains(&route.target.namespace))
    }
}

/// A host as rules write it: in lower case, without port and final dot.
pub(crate) fn host_name(host: &str) -> Cow<'_, str> {
    let name = match host.strip_prefix('[') {
        Some(rest) => rest.split_once(']').map_or(host, |(address, _)| address),
        None => host.split_once(':').map_or(host, |(name, _)| name),
    };
    let name = name.strip_suffix('.').unwrap_or(name);
    match name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        true => name.to_ascii_lowercase().into(),
        false => name.into(),
    }
}

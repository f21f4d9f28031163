//! Which backend a request goes to.

use std::borrow::Cow;
use std::cmp::Reverse;
use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use k8s_openapi::api::core::v1::Service;
use k8s_openapi::api::discovery::v1::EndpointSlice;
use k8s_openapi::api::networking::v1::{Ingress, IngressBackend, IngressClass};

use crate::gateway::written;
use crate::{Backend, Config};

/// The old way to name a class.
const CLASS_ANNOTATION: &str = "kubernetes.io/ingress.class";

/// A Service and its slices, as somebody knows them.
pub type Found = (Option<Arc<Service>>, Vec<Arc<EndpointSlice>>);

/// The routes of all Ingresses that are served here.
#[derive(Debug, Default)]
pub struct Routes {
    /// By host; a wildcard without its star, and nothing for rules without a host.
    hosts: HashMap<String, Host>,
}

#[derive(Debug, Default)]
struct Host {
    /// The ones that count more come first.
    paths: Vec<Route>,
    default: Option<Arc<Backend>>,
}

#[derive(Debug)]
struct Route {
    path: String,
    exact: bool,
    backend: Arc<Backend>,
}

impl Route {
    fn takes(&self, path: &str) -> bool {
        if self.exact {
            return path == self.path;
        }
        // By whole elements: `/a` takes `/a` and `/a/b`, but not `/ab`; a slash at the end says nothing.
        let prefix = self.path.trim_end_matches('/');
        path.strip_prefix(prefix).is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
    }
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
    let is_ours = |ingress: &&Arc<Ingress>| {
        let named = ingress.spec.as_ref().and_then(|spec| spec.ingress_class_name.as_ref());
        let old = ingress.metadata.annotations.as_ref().and_then(|all| all.get(CLASS_ANNOTATION));
        named.or(old).map_or(config.classless, |name| classes.contains(name.as_str()))
    };
    let mut ours: Vec<_> = ingresses.iter().filter(is_ours).cloned().collect();
    ours.sort_by_key(|ingress| {
        let metadata = &ingress.metadata;
        (metadata.creation_timestamp.clone(), metadata.namespace.clone(), metadata.name.clone())
    });
    ours
}

impl Routes {
    /// The routes of Ingresses, as far as their classes are served here. `find` knows Services, by namespace and name.
    #[must_use]
    pub fn new(
        ingresses: &[Arc<Ingress>],
        classes: &[Arc<IngressClass>],
        config: &Config,
        find: &dyn Fn(&str, &str) -> Found,
    ) -> Self {
        let mut routes = Self::default();
        for ingress in served(ingresses, classes, config) {
            routes.take(&ingress, find);
        }
        for host in routes.hosts.values_mut() {
            // Stable: of two with the same path the older Ingress's stays first.
            host.paths.sort_by_key(|route| (Reverse(route.path.trim_end_matches('/').len()), !route.exact));
        }
        routes
    }

    fn take(&mut self, ingress: &Ingress, find: &dyn Fn(&str, &str) -> Found) {
        let namespace = ingress.metadata.namespace.as_deref().unwrap_or_default();
        let Some(spec) = &ingress.spec else { return };
        let backend = |wanted: &IngressBackend| {
            let wanted = wanted.service.as_ref()?;
            let (service, slices) = find(namespace, &wanted.name);
            Some(Arc::new(Backend::of(namespace, wanted, service.as_deref(), &slices)))
        };
        let default = spec.default_backend.as_ref().and_then(backend);
        let rules = spec.rules.iter().flatten();
        if rules.clone().next().is_none() {
            self.hosts.entry(String::new()).or_default().default_to(default.as_ref());
        }
        for rule in rules {
            let host = self.hosts.entry(written(rule.host.as_deref().unwrap_or_default())).or_default();
            host.default_to(default.as_ref());
            for path in rule.http.iter().flat_map(|http| &http.paths) {
                // A backend that is no Service is nothing that could be asked.
                let Some(backend) = backend(&path.backend) else { continue };
                let text = path.path.as_deref().filter(|path| !path.is_empty()).unwrap_or("/");
                host.paths.push(Route { path: text.to_owned(), exact: path.path_type == "Exact", backend });
            }
        }
    }

    /// The backend for a host, with or without a port, and a path.
    #[must_use]
    pub fn find(&self, host: &str, path: &str) -> Option<&Arc<Backend>> {
        self.by_name(&host_name(host), path)
    }

    /// The same for a host as rules write it.
    pub(crate) fn by_name(&self, host: &str, path: &str) -> Option<&Arc<Backend>> {
        let wildcard = host.find('.').and_then(|dot| host.get(dot..));
        let hosts = || [Some(host), wildcard, Some("")].into_iter().filter_map(|name| self.hosts.get(name?));
        let routes = hosts().find_map(|host| host.paths.iter().find(|route| route.takes(path)));
        let default = || hosts().find_map(|host| host.default.as_ref());
        routes.map(|route| &route.backend).or_else(default)
    }
}

impl Host {
    fn default_to(&mut self, backend: Option<&Arc<Backend>>) {
        if self.default.is_none() {
            self.default = backend.cloned();
        }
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

//! Keeps the set of proxied APIs in sync with the `APIService` objects.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use kube_api_schema::object::text;
use serde_json::Value;
use tokio::sync::Notify;

use super::GROUP;
use super::api_service::ApiServiceInfo;
use super::monitor::AvailabilityMonitor;
use crate::catalog::aggregated::apis::AggregatedApi;
use crate::catalog::aggregated::backend::ApiBackend;
use crate::catalog::aggregated::documents::AggregatedApiDocuments;
use crate::catalog::aggregated::priority::DiscoveryPriority;
use crate::catalog::aggregated::remote::ExtensionServerDialer;
use crate::catalog::view::MaterializedView;
use crate::registry::Registry;

/// The proxied APIs, by the name of their `APIService`.
#[derive(Debug)]
pub(super) struct AggregatedApiRoutes {
    dialer: Arc<ExtensionServerDialer>,
    registry: Weak<Registry>,
    routes: BTreeMap<String, Route>,
    documents_changed: Arc<Notify>,
}

/// The availability monitor and the latest state of one proxied API.
#[derive(Debug)]
struct Route {
    monitor: AvailabilityMonitor,
    api: Arc<AggregatedApi>,
}

impl AggregatedApiRoutes {
    pub(super) fn new(dialer: ExtensionServerDialer, registry: Weak<Registry>) -> Self {
        Self {
            dialer: Arc::new(dialer),
            registry,
            routes: BTreeMap::new(),
            documents_changed: Arc::default(),
        }
    }

    /// Resyncs on every change until the registry is dropped.
    pub(super) async fn run(mut self, mut api_services: MaterializedView<Vec<ApiServiceInfo>>) {
        loop {
            tokio::select! {
                is_running = api_services.changed() => if !is_running { return },
                () = self.documents_changed.notified() => {}
            }
            let Some(registry) = self.registry.upgrade() else { return };
            self.sync(&registry, &api_services.get());
        }
    }

    /// Publishes a proxied API for each `APIService` that names a Service.
    pub(super) fn sync(&mut self, registry: &Registry, api_services: &[ApiServiceInfo]) {
        // The routes that remain in `before` are dropped with it, which stops their monitors.
        let mut before = std::mem::take(&mut self.routes);
        for api_service in api_services {
            if !api_service.is_remote() || !is_proxyable(&api_service.spec) {
                continue;
            }
            let route = match before.remove(&api_service.name) {
                Some(route) => self.update_route(route, api_service),
                None => self.new_route(api_service, Arc::default()),
            };
            self.routes.insert(api_service.name.clone(), route);
        }

        let apis = self.routes.values().map(|route| Arc::clone(&route.api)).collect();
        registry.shared_catalog.set_remote_apis(apis);
    }

    fn update_route(&self, mut route: Route, api_service: &ApiServiceInfo) -> Route {
        if route.monitor.spec != api_service.spec {
            // The documents carry over, so that the API stays in discovery until the new monitor's first check.
            let documents = route.monitor.documents();
            drop(route);
            return self.new_route(api_service, documents);
        }

        // The catalog compares APIs by pointer, and is rebuilt if one differs.
        let api = aggregated_api(api_service, &route.monitor);
        if !route.api.is_same(&api) {
            route.api = Arc::new(api);
        }
        route
    }

    fn new_route(&self, api_service: &ApiServiceInfo, documents: Arc<AggregatedApiDocuments>) -> Route {
        let monitor = AvailabilityMonitor::start(
            &api_service.name,
            &api_service.spec,
            &self.dialer,
            &self.registry,
            documents,
            &self.documents_changed,
        );
        let api = Arc::new(aggregated_api(api_service, &monitor));
        Route { monitor, api }
    }
}

fn aggregated_api(api_service: &ApiServiceInfo, monitor: &AvailabilityMonitor) -> AggregatedApi {
    let spec = &api_service.spec;
    AggregatedApi {
        group: text(spec, "/group").to_owned(),
        version: text(spec, "/version").to_owned(),
        priority: DiscoveryPriority {
            group: priority(spec, "groupPriorityMinimum"),
            version: priority(spec, "versionPriority"),
        },
        is_available: text(&api_service.available, "/status") == "True",
        is_auto_registered: false,
        backend: ApiBackend::Remote(Arc::clone(&monitor.remote)),
        documents: monitor.documents(),
    }
}

/// Reads a priority from an `APIService` spec. One that is absent or out of range counts as the lowest.
fn priority(spec: &Value, field: &str) -> u32 {
    spec[field].as_u64().and_then(|priority| u32::try_from(priority).ok()).unwrap_or_default()
}

/// Whether a group may be proxied. The core group and `apiregistration.k8s.io` are always served locally,
/// because a lockout from them could not be undone.
fn is_proxyable(spec: &Value) -> bool {
    !matches!(text(spec, "/group"), "" | GROUP)
}

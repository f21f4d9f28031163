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
use crate::catalog::aggregated::priority::DiscoveryPriority;
use crate::catalog::aggregated::remote::ExtensionServerDialer;
use crate::catalog::view::MaterializedView;
use crate::registry::Registry;

/// The availability monitor and the latest state of each proxied API.
#[derive(Debug)]
pub(super) struct AggregatedApiRoutes {
    dial_context: Arc<ExtensionServerDialer>,
    registry: Weak<Registry>,
    monitors: BTreeMap<String, (AvailabilityMonitor, Arc<AggregatedApi>)>,
    documents_changed: Arc<Notify>,
}

impl AggregatedApiRoutes {
    pub(super) fn new(dial_context: ExtensionServerDialer, registry: Weak<Registry>) -> Self {
        Self {
            dial_context: Arc::new(dial_context),
            registry,
            monitors: BTreeMap::new(),
            documents_changed: Arc::default(),
        }
    }

    /// Publishes a proxied API for each `APIService` that names a Service.
    pub(super) fn sync(&mut self, registry: &Registry, api_services: &[ApiServiceInfo]) {
        let mut before = std::mem::take(&mut self.monitors);
        for api_service in api_services
            .iter()
            .filter(|api_service| api_service.is_remote() && is_proxyable(&api_service.spec))
        {
            let route = self.sync_route(api_service, before.remove(&api_service.name));
            self.monitors.insert(api_service.name.clone(), route);
        }
        registry
            .shared_catalog
            .set_remote_apis(self.monitors.values().map(|(_, api)| Arc::clone(api)).collect());
    }

    /// Builds the monitor and API for an `APIService`, reusing the previous ones if they are unchanged.
    fn sync_route(
        &self,
        api_service: &ApiServiceInfo,
        before: Option<(AvailabilityMonitor, Arc<AggregatedApi>)>,
    ) -> (AvailabilityMonitor, Arc<AggregatedApi>) {
        let (monitor, api) = before.map_or((None, None), |(monitor, api)| (Some(monitor), Some(api)));
        let documents = monitor.as_ref().map(AvailabilityMonitor::documents).unwrap_or_default();
        let monitor = monitor.filter(|monitor| monitor.spec == api_service.spec);
        let monitor = monitor.unwrap_or_else(|| {
            AvailabilityMonitor::start(
                &api_service.name,
                &api_service.spec,
                (&self.dial_context, &self.registry),
                documents,
                &self.documents_changed,
            )
        });
        let number =
            |key: &str| api_service.spec.get(key).and_then(Value::as_u64).and_then(|n| n.try_into().ok());
        let next = AggregatedApi {
            group: text(&api_service.spec, "/group").to_owned(),
            version: text(&api_service.spec, "/version").to_owned(),
            priority: DiscoveryPriority {
                group: number("groupPriorityMinimum").unwrap_or_default(),
                version: number("versionPriority").unwrap_or_default(),
            },
            is_available: text(&api_service.available, "/status") == "True",
            is_auto_registered: false,
            backend: ApiBackend::Remote(Arc::clone(&monitor.remote)),
            documents: monitor.documents(),
        };
        let api = api.filter(|api| api.is_same(&next)).unwrap_or_else(|| Arc::new(next));
        (monitor, api)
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
}

/// Whether a group may be proxied. The core group and `apiregistration.k8s.io` are always served locally,
/// because a lockout from them could not be undone.
fn is_proxyable(spec: &Value) -> bool {
    !matches!(text(spec, "/group"), "" | GROUP)
}

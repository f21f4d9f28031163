//! The aggregated APIs of a catalog: which requests they serve, and their order in discovery.

use std::cmp::Reverse;
use std::sync::Arc;

use kube_api_http::request::RequestInfo;
use kube_api_kinds::crd::version_priority;
use kube_api_kinds::kinds::{GroupVersion, Kinds};
use serde_json::Value;

use super::backend::{ApiBackend, InProcessService};
use super::documents::AggregatedApiDocuments;
use super::priority::{self, DiscoveryPriority};

/// An API group version that is served by an extension API server or an in-process service.
#[derive(Debug)]
pub(crate) struct AggregatedApi {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) priority: DiscoveryPriority,
    /// Whether the availability check has passed.
    pub(crate) is_available: bool,
    /// Whether this server creates an `APIService` for the group version automatically.
    pub(crate) is_auto_registered: bool,
    pub(crate) backend: ApiBackend,
    pub(crate) documents: Arc<AggregatedApiDocuments>,
}

impl AggregatedApi {
    /// Creates an API backed by an in-process service, and fetches the service's discovery and OpenAPI documents.
    pub(crate) async fn in_process(group: String, version: String, service: InProcessService) -> Self {
        let backend = ApiBackend::InProcess(service);
        let documents = AggregatedApiDocuments::fetch(&backend, &group, &version).await;
        let documents = documents.unwrap_or_else(|error| {
            tracing::warn!(group, version, %error, "aggregated API discovery failed, listing it as stale");
            AggregatedApiDocuments::default()
        });
        Self {
            group,
            version,
            priority: priority::IN_PROCESS,
            is_available: true,
            is_auto_registered: true,
            backend,
            documents: Arc::new(documents),
        }
    }

    /// Wraps a peer API server, to which requests are proxied in the same way. It is never part of a catalog.
    pub(crate) fn peer(backend: ApiBackend) -> Self {
        Self {
            group: String::new(),
            version: String::new(),
            priority: priority::CRD_DEFAULT,
            is_available: true,
            is_auto_registered: false,
            backend,
            documents: Arc::default(),
        }
    }

    /// Returns the paths and definitions that this API adds to the OpenAPI v2 document.
    pub(crate) fn openapi_v2(&self) -> Option<&Value> {
        self.documents.openapi.as_ref()
    }

    /// Returns this API's entry in the OpenAPI v3 index.
    pub(crate) fn openapi_v3(&self) -> Option<(String, Value)> {
        let entry = self.documents.openapi_v3.clone()?;
        Some((format!("apis/{}/{}", self.group, self.version), entry))
    }

    /// Whether both APIs have the same group version, priority, availability, backend and documents.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.has_group_version(&other.group, &other.version)
            && (self.priority, self.is_available) == (other.priority, other.is_available)
            && self.backend.is_same_server(&other.backend)
            && Arc::ptr_eq(&self.documents, &other.documents)
    }

    pub(crate) fn has_group_version(&self, group: &str, version: &str) -> bool {
        self.group == group && self.version == version
    }
}

/// The set of aggregated APIs, with at most one entry per group version.
#[derive(Debug, Default)]
pub(crate) struct AggregatedApis(Vec<Arc<AggregatedApi>>);

impl AggregatedApis {
    /// Collects the APIs. If a group version occurs more than once, the first entry wins.
    pub(crate) fn new<'a>(all: impl IntoIterator<Item = &'a Arc<AggregatedApi>>) -> Self {
        let mut apis = Self::default();
        for api in all {
            if apis.find(&api.group, &api.version).is_none() {
                apis.0.push(Arc::clone(api));
            }
        }
        apis
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<AggregatedApi>> {
        self.0.iter()
    }

    pub(crate) fn find(&self, group: &str, version: &str) -> Option<&Arc<AggregatedApi>> {
        self.0.iter().find(|api| api.has_group_version(group, version))
    }

    /// Returns the aggregated API that serves a resource, discovery or OpenAPI v3 request.
    pub(crate) fn for_request(&self, info: &RequestInfo) -> Option<&Arc<AggregatedApi>> {
        if self.0.is_empty() {
            return None;
        }
        if info.is_resource {
            return self.find(&info.group, &info.version);
        }
        let parts: Vec<&str> = info.path.split('/').filter(|part| !part.is_empty()).collect();
        match parts.as_slice() {
            ["apis", group, version] | ["openapi", "v3", "apis", group, version] => self.find(group, version),
            _ => None,
        }
    }

    /// Returns the aggregated discovery entry of a group version, if that version is an aggregated API.
    pub(crate) fn discovery(&self, group: &str, version: &str) -> Option<Value> {
        self.find(group, version).map(|api| api.documents.discovery(version))
    }

    /// Returns all local and aggregated API groups except the core group, highest priority first.
    pub(crate) fn groups(&self, kinds: &Kinds) -> Vec<GroupVersion> {
        let mut groups = kinds.groups();
        for api in &self.0 {
            if let Some(existing) = groups.iter_mut().find(|existing| existing.group == api.group) {
                if !existing.versions.contains(&api.version) {
                    insert_by_rank(&mut existing.versions, api.version.clone(), |version| {
                        (Reverse(self.priority(&api.group, version).version), version_priority(version))
                    });
                }
                continue;
            }

            let group = GroupVersion { group: api.group.clone(), versions: vec![api.version.clone()] };
            insert_by_rank(&mut groups, group, |group| {
                (Reverse(self.group_priority(group)), group.group.clone())
            });
        }
        groups
    }

    fn priority(&self, group: &str, version: &str) -> DiscoveryPriority {
        match self.find(group, version) {
            Some(api) => api.priority,
            None => priority::builtin(group, version).unwrap_or(priority::CRD_DEFAULT),
        }
    }

    fn group_priority(&self, group: &GroupVersion) -> u32 {
        let versions = group.versions.iter().map(|version| self.priority(&group.group, version).group);
        versions.max().unwrap_or_default()
    }
}

/// Inserts `item` after the last element that ranks before or equal to it, without reordering the list.
fn insert_by_rank<T, R: Ord>(list: &mut Vec<T>, item: T, rank: impl Fn(&T) -> R) {
    let item_rank = rank(&item);
    let before = list.iter().rposition(|existing| rank(existing) <= item_rank);
    list.insert(before.map_or(0, |at| at + 1), item);
}

#[cfg(test)]
mod tests {
    use tower::util::BoxCloneSyncService;

    use super::*;

    fn api(group: &str, version: &str, priority: (u32, u32)) -> Arc<AggregatedApi> {
        let service = tower::service_fn(|_| async { Ok(http::Response::default()) });
        Arc::new(AggregatedApi {
            group: group.to_owned(),
            version: version.to_owned(),
            priority: DiscoveryPriority { group: priority.0, version: priority.1 },
            is_available: true,
            is_auto_registered: true,
            backend: ApiBackend::InProcess(BoxCloneSyncService::new(service)),
            documents: Arc::default(),
        })
    }

    #[test]
    fn api_groups_are_sorted_by_priority() {
        let apis = [
            api("metrics.k8s.io", "v1beta1", (100, 100)),
            api("wardle.example.com", "v1alpha1", (2000, 200)),
            api("wardle.example.com", "v1", (2000, 200)),
            api("a.example.com", "v1", (2000, 1)),
            api("batch", "v9", (17_400, 1)),
        ];
        let groups = AggregatedApis::new(&apis).groups(Kinds::builtin());
        let last: Vec<&str> = groups.iter().rev().take(3).map(|group| group.group.as_str()).collect();
        assert_eq!(last, ["metrics.k8s.io", "wardle.example.com", "a.example.com"]);
        let versions = |name: &str| &groups.iter().find(|group| group.group == name).unwrap().versions;
        assert_eq!(versions("wardle.example.com"), &["v1", "v1alpha1"]);
        assert_eq!(versions("batch"), &["v1", "v9"]);
        assert_eq!(groups[0].group, "apiregistration.k8s.io");
    }

    #[test]
    fn request_path_resolves_to_aggregated_api() {
        let apis = [api("example.com", "v1", (1, 1)), api("example.com", "v1", (2, 2))];
        let apis = AggregatedApis::new(&apis);
        assert_eq!(apis.find("example.com", "v1").unwrap().priority.group, 1, "the first counts");
        for (path, expected) in [
            ("/apis/example.com/v1", true),
            ("/apis/example.com/v1/", true),
            ("/apis/example.com/v1/namespaces/n/things/a", true),
            ("/openapi/v3/apis/example.com/v1", true),
            ("/apis/example.com", false),
            ("/apis/example.com/v2/things", false),
            ("/api/v1/pods", false),
        ] {
            let info = RequestInfo::parse(&http::Method::GET, path, "").unwrap();
            assert_eq!(apis.for_request(&info).is_some(), expected, "{path}");
        }
    }
}

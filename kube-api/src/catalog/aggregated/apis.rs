use std::cmp::Reverse;
use std::sync::Arc;

use kube_api_kinds::crd::precedence;
use kube_api_kinds::kinds::{GroupVersion, Kinds};
use kube_api_storage::request::RequestInfo;
use serde_json::Value;

use super::backend::{Backend, InProcessService};
use super::documents::Documents;
use super::priority::{self, Priority};

/// One version of a group that somebody else answers for.
#[derive(Debug)]
pub(crate) struct Api {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) priority: Priority,
    /// Whether somebody has seen that it answers.
    pub(crate) is_available: bool,
    /// Whether this server makes an `APIService` for it.
    pub(crate) is_registered: bool,
    pub(crate) backend: Backend,
    pub(crate) documents: Arc<Documents>,
}

impl Api {
    /// One that a service in this process answers for, which is asked for its resources.
    pub(crate) async fn in_process(group: String, version: String, service: InProcessService) -> Self {
        let backend = Backend::InProcess(service);
        let documents = Documents::read(&backend, &group, &version).await;
        let documents = documents.unwrap_or_else(|error| {
            tracing::warn!(group, version, %error, "aggregated API discovery failed");
            Documents::default()
        });
        Self {
            group,
            version,
            priority: priority::IN_PROCESS,
            is_available: true,
            is_registered: true,
            backend,
            documents: Arc::new(documents),
        }
    }

    /// What it adds to the OpenAPI document of version 2.
    pub(crate) fn openapi(&self) -> Option<&Value> {
        self.documents.openapi.as_ref()
    }

    /// Its entry in the table of contents of version 3.
    pub(crate) fn openapi_v3(&self) -> Option<(String, Value)> {
        let entry = self.documents.openapi_v3.clone()?;
        Some((format!("apis/{}/{}", self.group, self.version), entry))
    }

    /// Whether everything is the same.
    pub(crate) fn is_same(&self, other: &Self) -> bool {
        self.is(&other.group, &other.version)
            && (self.priority, self.is_available) == (other.priority, other.is_available)
            && self.backend.is(&other.backend)
            && Arc::ptr_eq(&self.documents, &other.documents)
    }

    pub(crate) fn is(&self, group: &str, version: &str) -> bool {
        self.group == group && self.version == version
    }
}

/// All of them, each version of a group once.
#[derive(Debug, Default)]
pub(crate) struct Apis(Vec<Arc<Api>>);

impl Apis {
    /// Of several for one version of a group the first counts.
    pub(crate) fn new<'a>(all: impl IntoIterator<Item = &'a Arc<Api>>) -> Self {
        let mut apis = Self::default();
        for api in all {
            if apis.find(&api.group, &api.version).is_none() {
                apis.0.push(Arc::clone(api));
            }
        }
        apis
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = &Arc<Api>> {
        self.0.iter()
    }

    pub(crate) fn find(&self, group: &str, version: &str) -> Option<&Arc<Api>> {
        self.0.iter().find(|api| api.is(group, version))
    }

    /// The one that a request is for: its objects, its resources, or their schemas.
    pub(crate) fn of(&self, info: &RequestInfo) -> Option<&Arc<Api>> {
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

    /// What aggregated discovery says of a version that is among these.
    pub(crate) fn discovery(&self, group: &str, version: &str) -> Option<Value> {
        self.find(group, version).map(|api| api.documents.discovery(version))
    }

    /// Every group but the core group, the server's own and these, the most important ones first.
    pub(crate) fn groups(&self, kinds: &Kinds) -> Vec<GroupVersion> {
        let mut groups = kinds.groups();
        for api in &self.0 {
            if let Some(known) = groups.iter_mut().find(|known| known.group == api.group) {
                if !known.versions.contains(&api.version) {
                    let rank = |version: &String| {
                        (Reverse(self.priority(&api.group, version).version), precedence(version))
                    };
                    insert(&mut known.versions, api.version.clone(), rank);
                }
                continue;
            }
            let group = GroupVersion { group: api.group.clone(), versions: vec![api.version.clone()] };
            insert(&mut groups, group, |group| (Reverse(self.group_priority(group)), group.group.clone()));
        }
        groups
    }

    fn priority(&self, group: &str, version: &str) -> Priority {
        let own = || priority::builtin(group, version).unwrap_or(priority::DEFINED);
        self.find(group, version).map_or_else(own, |api| api.priority)
    }

    fn group_priority(&self, group: &GroupVersion) -> u32 {
        let versions = group.versions.iter().map(|version| self.priority(&group.group, version).group);
        versions.max().unwrap_or_default()
    }
}

/// Puts an item behind the last one that ranks before it, and leaves the others as they are.
fn insert<T, R: Ord>(list: &mut Vec<T>, item: T, rank: impl Fn(&T) -> R) {
    let own = rank(&item);
    let before = list.iter().rposition(|known| rank(known) <= own);
    list.insert(before.map_or(0, |at| at + 1), item);
}

#[cfg(test)]
mod tests {
    use tower::util::BoxCloneSyncService;

    use super::*;

    fn api(group: &str, version: &str, priority: (u32, u32)) -> Arc<Api> {
        let service = tower::service_fn(|_| async { Ok(http::Response::default()) });
        Arc::new(Api {
            group: group.to_owned(),
            version: version.to_owned(),
            priority: Priority { group: priority.0, version: priority.1 },
            is_available: true,
            is_registered: true,
            backend: Backend::InProcess(BoxCloneSyncService::new(service)),
            documents: Arc::default(),
        })
    }

    #[test]
    fn groups_are_in_the_order_of_their_priorities() {
        let apis = [
            api("metrics.k8s.io", "v1beta1", (100, 100)),
            api("wardle.example.com", "v1alpha1", (2000, 200)),
            api("wardle.example.com", "v1", (2000, 200)),
            api("a.example.com", "v1", (2000, 1)),
            api("batch", "v9", (17_400, 1)),
        ];
        let groups = Apis::new(&apis).groups(Kinds::builtin());
        let last: Vec<&str> = groups.iter().rev().take(3).map(|group| group.group.as_str()).collect();
        assert_eq!(last, ["metrics.k8s.io", "wardle.example.com", "a.example.com"]);
        let versions = |name: &str| &groups.iter().find(|group| group.group == name).unwrap().versions;
        assert_eq!(versions("wardle.example.com"), &["v1", "v1alpha1"]);
        assert_eq!(versions("batch"), &["v1", "v9"]);
        assert_eq!(groups[0].group, "apiregistration.k8s.io");
    }

    #[test]
    fn requests_find_their_api() {
        let apis = [api("example.com", "v1", (1, 1)), api("example.com", "v1", (2, 2))];
        let apis = Apis::new(&apis);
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
            assert_eq!(apis.of(&info).is_some(), expected, "{path}");
        }
    }
}

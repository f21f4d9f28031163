//! Discovers the resources that the API server serves.

use crate::error::Result;
use futures::future::join_all;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroup, APIResource, GroupVersionForDiscovery};
use kube::Client;
use kube::api::ApiResource;
use std::collections::HashSet;

/// A discovered resource, in its group's preferred version or else in the first version that serves it.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct DiscoveredResource {
    /// The resource's group, version, kind and plural name.
    pub(crate) resource: ApiResource,
    /// Whether the resource is namespaced.
    pub(crate) namespaced: bool,
    /// The verbs that the resource supports.
    pub(crate) verbs: Vec<String>,
}

impl DiscoveredResource {
    /// Whether the resource supports all of these verbs.
    pub(crate) fn supports(&self, verbs: &[&str]) -> bool {
        verbs.iter().all(|verb| self.verbs.iter().any(|supported| supported == verb))
    }

    /// Returns what identifies the resource. Verbs are left out, because a CRD that is being deleted serves
    /// fewer.
    pub(crate) fn identity(&self) -> (&ApiResource, bool) {
        (&self.resource, self.namespaced)
    }

    /// Formats the resource as `plural.group`, as used in status messages.
    pub(crate) fn group_resource(&self) -> String {
        format!("{}.{}", self.resource.plural, self.resource.group)
    }
}

/// The result of API discovery: the resources found, without subresources, and the group versions that failed.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct DiscoveryResult {
    /// The discovered resources, one per group and plural name.
    pub(crate) resources: Vec<DiscoveredResource>,
    /// An error message for each group version whose discovery failed.
    pub(crate) failures: Vec<String>,
}

impl DiscoveryResult {
    /// Creates a discovery result, keeping only the first version of a resource that is served in several.
    pub(crate) fn new(mut resources: Vec<DiscoveredResource>, failures: Vec<String>) -> Self {
        let mut seen = HashSet::new();
        resources.retain(|found| seen.insert(found.group_resource()));
        Self { resources, failures }
    }
}

/// Returns an API group's versions, with the preferred version first.
fn group_versions(group: &APIGroup) -> Vec<String> {
    let preferred = group.preferred_version.iter().map(|version| &version.group_version);
    let mut versions: Vec<String> = preferred.cloned().collect();
    for GroupVersionForDiscovery { group_version, .. } in &group.versions {
        if !versions.contains(group_version) {
            versions.push(group_version.clone());
        }
    }
    versions
}

/// Discovers all resources with legacy discovery, using one request per group version.
///
/// # Errors
/// Fails if the API groups cannot be listed. The failure of a single group is reported in `DiscoveryResult::failures`.
pub(crate) async fn discover(client: &Client) -> Result<DiscoveryResult> {
    let groups = client.list_api_groups().await?.groups;
    let versions: Vec<String> =
        groups.iter().flat_map(group_versions).filter(|version| version.contains('/')).collect();
    let requests = versions.iter().map(|version| client.list_api_group_resources(version));
    let (core, others) = futures::join!(client.list_core_api_resources("v1"), join_all(requests));

    let mut lists = vec![("v1".to_owned(), core)];
    lists.extend(versions.into_iter().zip(others));

    let mut found = Vec::new();
    let mut failures = Vec::new();
    for (version, list) in lists {
        match list {
            Ok(list) => {
                // Subresources are listed as `pods/status`.
                let top_level = list.resources.into_iter().filter(|resource| !resource.name.contains('/'));
                found.extend(top_level.map(|resource| to_discovered(&version, resource)));
            }
            Err(error) => failures.push(format!("{version}: {}", kube_shared_base::error_chain(&error))),
        }
    }
    Ok(DiscoveryResult::new(found, failures))
}

fn to_discovered(group_version: &str, resource: APIResource) -> DiscoveredResource {
    let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
    let resource_type = ApiResource {
        group: group.into(),
        version: version.into(),
        api_version: group_version.into(),
        kind: resource.kind,
        plural: resource.name,
    };
    DiscoveredResource { resource: resource_type, namespaced: resource.namespaced, verbs: resource.verbs }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use http::{Request, Response};
    use http_body_util::Full;
    use serde_json::{Value, json};
    use std::convert::Infallible;

    fn resources(names: &[&str]) -> Value {
        let resource = |name: &&str| json!({"name": name, "singularName": "", "namespaced": true, "kind": "Any", "verbs": ["list"]});
        let resources: Vec<Value> = names.iter().map(resource).collect();
        json!({"kind": "APIResourceList", "groupVersion": "", "resources": resources})
    }

    fn response_body(path: &str) -> Value {
        let version = |name: &str| json!({"groupVersion": format!("example.com/{name}"), "version": name});
        let versions = json!([version("v1alpha1"), version("v1")]);
        let group = json!({"name": "example.com", "versions": versions, "preferredVersion": version("v1")});
        match path {
            "/apis" => json!({"kind": "APIGroupList", "groups": [group]}),
            "/apis/example.com/v1" => resources(&["rules"]),
            "/apis/example.com/v1alpha1" => resources(&["rules", "scrapes", "scrapes/status"]),
            _ => resources(&["pods"]),
        }
    }

    #[tokio::test]
    async fn discovery_finds_resources_in_non_preferred_versions() {
        let service = tower::service_fn(|request: Request<kube::client::Body>| async move {
            let body = response_body(request.uri().path()).to_string();
            Ok::<_, Infallible>(Response::new(Full::new(Bytes::from(body))))
        });
        let found = discover(&Client::new(service, "default")).await.unwrap();
        let names: Vec<(&str, &str)> = found
            .resources
            .iter()
            .map(|r| (r.resource.plural.as_str(), r.resource.version.as_str()))
            .collect();
        assert_eq!(names, [("pods", "v1"), ("rules", "v1"), ("scrapes", "v1alpha1")]);
        let terminating = DiscoveredResource { verbs: Vec::new(), ..found.resources[1].clone() };
        assert_eq!(terminating.identity(), found.resources[1].identity());
        assert_ne!(terminating.identity(), found.resources[2].identity());
    }
}

//! Discovers the resource kinds that can be listed, and reports the console's settings.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use http::Request;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{APIGroupList, APIResourceList};
use kube::Client;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::PageSettings;
use crate::error::{Result, invalid};
use crate::target::fetch_as;

/// The discovery timeout per API group version, so that a hung aggregated API server hides only its own kinds.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);
const CONCURRENCY: usize = 16;

/// A kind that the API server can list, at one version.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct ServedKind {
    pub(crate) group: String,
    pub(crate) version: String,
    pub(crate) resource: String,
    kind: String,
    pub(crate) namespaced: bool,
    short_names: Vec<String>,
    /// Whether it has the `scale` subresource.
    scalable: bool,
}

impl ServedKind {
    /// Whether `alias` is the kind, its plural or one of its short names, in any case.
    pub(crate) fn has_alias(&self, alias: &str) -> bool {
        self.kind.eq_ignore_ascii_case(alias)
            || self.resource.eq_ignore_ascii_case(alias)
            || self.short_names.iter().any(|name| name.eq_ignore_ascii_case(alias))
    }

    /// Whether the group is a third party's. Kubernetes' own have no dot, or end in `.k8s.io`.
    pub(crate) fn is_custom(&self) -> bool {
        self.group.contains('.') && !self.group.ends_with(".k8s.io")
    }
}

/// The cluster's kinds and the console's settings.
#[derive(Serialize)]
#[serde(rename_all = "camelCase")]
pub(super) struct Discovery {
    title: String,
    kinds: Vec<ServedKind>,
    /// The client's default namespace.
    home: String,
    has_editor: bool,
    has_terminal: bool,
}

pub(super) async fn discover(client: &Client, settings: PageSettings<'_>) -> Result<Discovery> {
    let kinds = list(client).await?;
    Ok(Discovery {
        title: settings.title.to_owned(),
        kinds,
        home: client.default_namespace().to_owned(),
        has_editor: settings.has_editor,
        has_terminal: settings.has_terminal,
    })
}

/// Returns the kinds at their preferred versions, sorted by group.
pub(crate) async fn list(client: &Client) -> Result<Vec<ServedKind>> {
    let groups: APIGroupList = get(client, "/apis".to_owned()).await?;
    let mut paths = vec!["/api/v1".to_owned()];
    for group in groups.groups {
        for version in group.versions {
            paths.push(format!("/apis/{}", version.group_version));
        }
    }

    let lists: Vec<Option<APIResourceList>> =
        stream::iter(paths).map(|path| get_resources(client, path)).buffered(CONCURRENCY).collect().await;

    // Discovery lists a group's preferred version first.
    let mut kinds = BTreeMap::new();
    for kind in lists.iter().flatten().flat_map(listable_kinds) {
        kinds.entry((kind.group.clone(), kind.resource.clone())).or_insert(kind);
    }
    Ok(kinds.into_values().collect())
}

/// Returns `None` if a group version fails or hangs, so that the others are still discovered.
async fn get_resources(client: &Client, path: String) -> Option<APIResourceList> {
    tokio::time::timeout(DISCOVERY_TIMEOUT, get(client, path)).await.ok()?.ok()
}

async fn get<T: DeserializeOwned>(client: &Client, path: String) -> Result<T> {
    let request = Request::get(path).body(Vec::new()).map_err(invalid)?;
    fetch_as(client, request).await
}

fn listable_kinds(list: &APIResourceList) -> Vec<ServedKind> {
    let group_version = list.group_version.as_str();
    let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));

    let mut kinds = Vec::new();
    for resource in &list.resources {
        if !resource.verbs.iter().any(|verb| verb == "list") {
            continue;
        }

        let scale = format!("{}/scale", resource.name);
        kinds.push(ServedKind {
            group: group.to_owned(),
            version: version.to_owned(),
            resource: resource.name.clone(),
            kind: resource.kind.clone(),
            namespaced: resource.namespaced,
            short_names: resource.short_names.clone().unwrap_or_default(),
            scalable: list.resources.iter().any(|other| other.name == scale),
        });
    }
    kinds
}

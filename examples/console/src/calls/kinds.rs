//! Discovers the resource kinds that can be listed, and reports the console's settings.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::{StreamExt, stream};
use http::Request;
use kube::Client;
use serde_json::{Value, json};

use super::PageSettings;
use crate::error::{Result, invalid};
use crate::target::{fetch, items, text};

/// The discovery timeout per API group version, so that a hung aggregated API server hides only its own kinds.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(5);

pub(super) async fn discover(client: &Client, settings: PageSettings<'_>) -> Result<Value> {
    let kinds = list(client).await?;
    Ok(json!({"title": settings.title, "kinds": kinds, "home": client.default_namespace(),
        "hasEditor": settings.has_editor, "hasTerminal": settings.has_terminal}))
}

/// Returns the kinds at their preferred versions, sorted by group.
pub(crate) async fn list(client: &Client) -> Result<Vec<Value>> {
    let groups = get(client, "/apis".to_owned()).await?;
    let versions = items(&groups["groups"]).iter().flat_map(|group| items(&group["versions"]));
    let paths: Vec<_> = versions.map(|version| format!("/apis/{}", text(&version["groupVersion"]))).collect();
    let lists = stream::iter(["/api/v1".to_owned()].into_iter().chain(paths))
        .map(|path| tokio::time::timeout(DISCOVERY_TIMEOUT, get(client, path)))
        .buffered(16);
    // Discovery lists a group's preferred version first.
    let mut kinds = BTreeMap::new();
    for list in lists.collect::<Vec<_>>().await.iter().flatten().flatten() {
        for kind in listable(list) {
            kinds.entry((kind["group"].to_string(), kind["resource"].to_string())).or_insert(kind);
        }
    }
    Ok(kinds.into_values().collect())
}

async fn get(client: &Client, path: String) -> Result<Value> {
    fetch(client, Request::get(path).body(Vec::new()).map_err(invalid)?).await
}

fn listable(list: &Value) -> impl Iterator<Item = Value> {
    let group_version = text(&list["groupVersion"]);
    let resources = items(&list["resources"]);
    let (group, version) = group_version.split_once('/').unwrap_or(("", group_version));
    resources.iter().filter(|it| items(&it["verbs"]).iter().any(|verb| verb == "list")).map(move |it| {
        let scale = format!("{}/scale", text(&it["name"]));
        json!({"group": group, "version": version, "resource": it["name"], "kind": it["kind"], "namespaced": it["namespaced"],
            "shortNames": it["shortNames"], "scalable": resources.iter().any(|other| other["name"] == scale)})
    })
}

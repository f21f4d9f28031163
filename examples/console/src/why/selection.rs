//! Reads the objects to diagnose.

use std::collections::BTreeSet;

use k8s_openapi::jiff::Timestamp;
use kube::Client;
use serde_json::Value;

use crate::calls::kinds;
use crate::diagnosis::kind::{self, Kind, NAMESPACE, SERVICE};
use crate::diagnosis::object::{self, service_selects};
use crate::diagnosis::{Link, Observed, needs_own_diagnosis};
use crate::driver::{resource, typed_items};
use crate::error::{ConsoleError, Result, invalid};
use crate::target::{JSON, ResourceRef, items, memory_size, text};

const MAX_PAGES: usize = 10;
/// The memory for all listed objects, in bytes. Beyond it, only the first page of each kind is read.
const MAX_LISTED_BYTES: usize = 256 << 20;
const NAMESPACE_KINDS: [Kind; 16] = [
    kind::DEPLOYMENT,
    kind::STATEFUL_SET,
    kind::DAEMON_SET,
    kind::REPLICA_SET,
    kind::REPLICATION_CONTROLLER,
    kind::CRON_JOB,
    kind::JOB,
    kind::POD,
    kind::AUTOSCALER,
    kind::BUDGET,
    kind::CLAIM,
    kind::SERVICE,
    kind::INGRESS,
    kind::GATEWAY,
    kind::HTTP_ROUTE,
    kind::GRPC_ROUTE,
];

#[derive(Default)]
pub(super) struct Selection {
    pub(super) objects: Vec<Value>,
    /// Sentences on what was left out.
    pub(super) notes: Vec<String>,
    listed_bytes: usize,
}

impl Selection {
    pub(super) async fn of_namespace(client: &Client, namespace: &str) -> Result<Self> {
        check_namespace(client, namespace).await?;

        // A kind that is not installed is forbidden too, for most users.
        let served = kinds::list(client).await?;
        let is_served = |kind: &Kind| {
            kind.group != kind::GATEWAY.group || served.iter().any(|it| it["group"] == kind.group)
        };

        let mut selection = Self::default();
        let mut forbidden = Vec::new();
        for kind in NAMESPACE_KINDS.into_iter().filter(is_served) {
            match selection.list(client, resource(kind).named(namespace, "")).await {
                Ok(objects) => selection.objects.extend(objects),
                Err(ConsoleError::Rejected { code: 403, .. }) => forbidden.push(kind.resource),
                Err(ConsoleError::Rejected { code: 404, .. }) => {}
                Err(error) => return Err(error),
            }
        }

        if forbidden.contains(&kind::POD.resource) {
            let message = match namespace {
                "" => "you may not list pods in all namespaces".to_owned(),
                _ => format!("you may not list pods in namespace {namespace:?}"),
            };
            return Err(ConsoleError::Rejected { code: 403, message });
        }
        if !forbidden.is_empty() {
            selection.notes.push(format!("You may not list {}.", forbidden.join(", ")));
        }

        selection.remove_dependents(&Observed::at(Timestamp::now()));
        Ok(selection)
    }

    pub(super) async fn of_targets(client: &Client, namespace: &str, targets: &[&str]) -> Result<Self> {
        let served = kinds::list(client).await?;
        let mut selection = Self::default();

        for target in targets {
            let objects = match target.split_once('/') {
                Some((kind, name)) => vec![resolve(&served, kind, namespace, name)?.get(client).await?],
                None => {
                    let all = resolve(&served, target, namespace, "")?;
                    if !all.namespace.is_empty() {
                        check_namespace(client, namespace).await?;
                    }
                    selection.list(client, all).await?
                }
            };
            selection.extend(objects);
        }
        Ok(selection)
    }

    /// Adds the Services in front of the selected pods and workloads.
    pub(super) async fn add_services(&mut self, client: &Client, namespace: &str) -> Result<()> {
        let mut services = match self.list(client, resource(SERVICE).named(namespace, "")).await {
            Err(ConsoleError::Rejected { code: 403, .. }) => Vec::new(),
            result => result?,
        };
        let selects = |service: &Value, it: &Value| {
            object::namespace(service) == object::namespace(it) && service_selects(service, pod_labels(it))
        };
        services.retain(|service| self.objects.iter().any(|it| selects(service, it)));
        self.extend(services);

        if !self.has_kind(&["Service", "Ingress", "HTTPRoute", "GRPCRoute"]) {
            self.notes
                .push("No connection was checked, because no Service was found for these objects.".into());
        }
        Ok(())
    }

    pub(super) fn has_kind(&self, kinds: &[&str]) -> bool {
        self.objects.iter().any(|it| kinds.contains(&text(&it["kind"])))
    }

    fn extend(&mut self, objects: Vec<Value>) {
        let known = BTreeSet::from_iter(self.objects.iter().map(Link::to));
        self.objects.extend(objects.into_iter().filter(|it| !known.contains(&Link::to(it))));
    }

    async fn list(&mut self, client: &Client, target: ResourceRef) -> Result<Vec<Value>> {
        let mut objects = Vec::new();
        let mut token = String::new();

        for _ in 0..MAX_PAGES {
            let (page, next) = target.page(client, JSON, &token).await?;
            self.listed_bytes += memory_size(&page);
            objects.extend(typed_items(page));
            if next.is_empty() {
                return Ok(objects);
            }
            if self.listed_bytes > MAX_LISTED_BYTES {
                break;
            }
            token = next;
        }

        self.notes.push(format!("Only the first {} {} were read.", objects.len(), target.resource));
        Ok(objects)
    }

    /// Removes the objects that the diagnosis of their owner covers.
    fn remove_dependents(&mut self, observed: &Observed) {
        let uids = BTreeSet::from_iter(self.objects.iter().map(|it| text(&it["metadata"]["uid"]).to_owned()));
        let covers = |owner: &Value| owner["kind"] != "Pod" && uids.contains(text(&owner["uid"]));

        self.objects.retain(|object| {
            let is_covered = items(&object["metadata"]["ownerReferences"]).iter().any(covers)
                && !needs_own_diagnosis(object, observed);
            !(is_covered && matches!(text(&object["kind"]), "Pod" | "ReplicaSet" | "Job"))
        });
    }
}

/// Fails if the namespace is known not to exist. A list in such a namespace succeeds, and is empty.
async fn check_namespace(client: &Client, namespace: &str) -> Result<()> {
    if namespace.is_empty() {
        return Ok(());
    }
    match resource(NAMESPACE).named("", namespace).get::<Value>(client).await {
        Ok(_) | Err(ConsoleError::Rejected { code: 403, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

fn pod_labels(object: &Value) -> &Value {
    let pod = if object["kind"] == "Pod" { object } else { &object["spec"]["template"] };
    &pod["metadata"]["labels"]
}

/// Resolves a kind, plural or short name, with an optional `.GROUP`. Built-in kinds win over custom ones.
fn resolve(served: &[Value], spelling: &str, namespace: &str, name: &str) -> Result<ResourceRef> {
    let (alias, group) = spelling.split_once('.').unwrap_or((spelling, ""));
    let matches = |kind: &&Value| {
        let mut aliases = items(&kind["shortNames"]).iter().chain([&kind["kind"], &kind["resource"]]);
        aliases.any(|it| text(it).eq_ignore_ascii_case(alias)) && (group.is_empty() || kind["group"] == group)
    };
    let is_custom =
        |kind: &&Value| text(&kind["group"]).contains('.') && !text(&kind["group"]).ends_with(".k8s.io");

    let unknown = || {
        invalid(format!(
            "the cluster has no kind {spelling:?}: name an object as KIND/NAME, such as deploy/web"
        ))
    };
    let kind = served.iter().filter(matches).min_by_key(is_custom).ok_or_else(unknown)?;
    if kind["namespaced"] == true && namespace.is_empty() && !name.is_empty() {
        return Err(invalid(format!(
            "{spelling}/{name} needs a namespace, so it cannot be read from all of them"
        )));
    }

    let scope = if kind["namespaced"] == true { namespace } else { "" };
    Ok(ResourceRef::new(text(&kind["group"]), text(&kind["version"]), text(&kind["resource"]))
        .named(scope, name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn namespace_keeps_stuck_dependents() {
        let observed = Observed::at("2026-01-01T01:00:00Z".parse().unwrap());
        for (kind, field, time, condition, is_kept) in [
            ("Pod", "creationTimestamp", "00:00:00", "Ready", false),
            ("Pod", "deletionTimestamp", "00:00:00", "Ready", true),
            ("Pod", "deletionTimestamp", "00:59:55", "Ready", false),
            ("Job", "creationTimestamp", "00:00:00", "", true),
            ("Job", "creationTimestamp", "00:59:55", "", false),
            ("Job", "creationTimestamp", "00:00:00", "Failed", false),
        ] {
            let owner = json!({"metadata": {"uid": "u"}});
            let dependent = json!({"kind": kind, "status": {"conditions": [{"type": condition, "status": "True"}]},
                "metadata": {"ownerReferences": [{"uid": "u"}], field: format!("2026-01-01T{time}Z")}});
            let mut selection = Selection { objects: vec![owner, dependent.clone()], ..Selection::default() };

            selection.remove_dependents(&observed);
            assert_eq!(selection.objects.contains(&dependent), is_kept, "{dependent}");
        }
    }

    #[tokio::test]
    async fn selection_stops_paging_at_its_memory_limit() {
        let client = crate::target::tests::endless_client(100);
        for (listed_bytes, count) in [(0, 5000), (MAX_LISTED_BYTES, 500)] {
            let mut selection = Selection { listed_bytes, ..Selection::default() };
            selection.list(&client, resource(kind::POD)).await.unwrap();
            assert_eq!(selection.notes, [format!("Only the first {count} pods were read.")]);
        }
    }
}

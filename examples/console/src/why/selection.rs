//! Reads the objects to diagnose.

use std::collections::BTreeSet;

use http::StatusCode;
use k8s_openapi::api::core::v1::Service;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use serde_json::Value;

use crate::calls::kinds::{self, ServedKind};
use crate::diagnosis::kind::{self, Kind, NAMESPACE, SERVICE};
use crate::diagnosis::object::{Labels, Metadata, ServiceExt, SpecAndStatus};
use crate::diagnosis::{Link, Object, Observed, needs_own_diagnosis};
use crate::driver::resource;
use crate::error::{ConsoleError, Result, invalid};
use crate::target::{JSON, ResourceRef, memory_size, take_items};

const MAX_PAGES: usize = 10;
/// The memory for all listed objects, in bytes. Beyond it, only the first page of each kind is read.
const MAX_LISTED_BYTES: usize = 256 << 20;
/// The kinds that the diagnosis of a whole namespace covers.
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

/// The objects to diagnose.
#[derive(Default)]
pub(super) struct Selection {
    pub(super) objects: Vec<Object>,
    /// Sentences on what was left out.
    pub(super) notes: Vec<String>,
    listed_bytes: usize,
}

impl Selection {
    /// Selects a whole namespace, or all of them if `namespace` is empty.
    pub(super) async fn of_namespace(client: &Client, namespace: &str) -> Result<Self> {
        check_namespace(client, namespace).await?;

        // A kind that is not installed is forbidden too, for most users, and would be reported as left out.
        let served = kinds::list(client).await?;
        let has_gateway_api = served.iter().any(|served| served.group == kind::GATEWAY.group);

        let mut selection = Self::default();
        let mut forbidden = Vec::new();
        for kind in NAMESPACE_KINDS {
            if kind.group == kind::GATEWAY.group && !has_gateway_api {
                continue;
            }
            match selection.list(client, resource(kind).named(namespace, "")).await {
                Ok(objects) => selection.objects.extend(objects),
                Err(ConsoleError::Rejected { code: StatusCode::FORBIDDEN, .. }) => {
                    forbidden.push(kind.resource)
                }
                // The cluster does not serve this kind, so no object is left out.
                Err(ConsoleError::Rejected { code: StatusCode::NOT_FOUND, .. }) => {}
                Err(error) => return Err(error),
            }
        }

        // A report without pods could pass although the namespace is broken.
        if forbidden.contains(&kind::POD.resource) {
            let message = match namespace {
                "" => "you may not list pods in all namespaces".to_owned(),
                _ => format!("you may not list pods in namespace {namespace:?}"),
            };
            return Err(ConsoleError::Rejected { code: StatusCode::FORBIDDEN, message });
        }
        if !forbidden.is_empty() {
            selection.notes.push(format!("You may not list {}.", forbidden.join(", ")));
        }

        selection.remove_dependents(&Observed::at(Timestamp::now()));
        Ok(selection)
    }

    /// Selects each `KIND/NAME` or `KIND`.
    pub(super) async fn of_targets(client: &Client, namespace: &str, targets: &[&str]) -> Result<Self> {
        let served = kinds::list(client).await?;
        let mut selection = Self::default();

        for target in targets {
            let objects = match target.split_once('/') {
                Some((kind, name)) => {
                    let object: Value = resolve(&served, kind, namespace, name)?.get(client).await?;
                    selection.decode_all(vec![object])
                }
                None => {
                    let all = resolve(&served, target, namespace, "")?;
                    if !all.namespace.is_empty() {
                        check_namespace(client, namespace).await?;
                    }
                    selection.list(client, all).await?
                }
            };
            selection.add_missing(objects);
        }
        Ok(selection)
    }

    /// Adds the Services in front of the selected pods and workloads.
    pub(super) async fn add_services(&mut self, client: &Client, namespace: &str) -> Result<()> {
        let mut services = match self.list(client, resource(SERVICE).named(namespace, "")).await {
            Ok(services) => services,
            // The targets can still be diagnosed. A note below says if no connection is checked.
            Err(ConsoleError::Rejected { code: StatusCode::FORBIDDEN, .. }) => Vec::new(),
            Err(error) => return Err(error),
        };
        services.retain(|object| matches!(object, Object::Service(service) if self.has_pods_of(service)));
        self.add_missing(services);

        let has_routes = self
            .objects
            .iter()
            .any(|object| matches!(object, Object::Service(_) | Object::Ingress(_) | Object::Route(_)));
        if !has_routes {
            self.notes
                .push("No connection was checked, because no Service was found for these objects.".into());
        }
        Ok(())
    }

    /// Whether the Service selects one of the objects, or the pods of one.
    fn has_pods_of(&self, service: &Service) -> bool {
        self.objects
            .iter()
            .filter(|object| object.namespace() == service.namespace())
            .filter_map(pod_labels)
            .any(|labels| service.selects(labels))
    }

    /// Adds the objects that are not selected yet.
    fn add_missing(&mut self, objects: Vec<Object>) {
        let selected: BTreeSet<Link> = self.objects.iter().map(Object::link).collect();
        self.objects.extend(objects.into_iter().filter(|object| !selected.contains(&object.link())));
    }

    /// Lists objects up to the limits, and notes if there are more.
    async fn list(&mut self, client: &Client, target: ResourceRef) -> Result<Vec<Object>> {
        let mut objects = Vec::new();
        let mut token: Option<String> = None;

        for _ in 0..MAX_PAGES {
            let page = target.page(client, JSON, token.as_deref()).await?;
            self.listed_bytes += memory_size(&page.list);
            objects.extend(take_items(page.list));
            if page.next.is_none() {
                return Ok(self.decode_all(objects));
            }
            if self.listed_bytes > MAX_LISTED_BYTES {
                break;
            }
            token = page.next;
        }

        self.notes.push(format!("Only the first {} {} were read.", objects.len(), target.resource));
        Ok(self.decode_all(objects))
    }

    /// Returns the objects that can be decoded, and notes the others.
    fn decode_all(&mut self, objects: Vec<Value>) -> Vec<Object> {
        let mut decoded = Vec::new();
        for json in objects {
            match Object::decode(&json) {
                Ok(object) => decoded.push(object),
                Err(error) => self.notes.push(error.note()),
            }
        }
        decoded
    }

    /// Removes the objects that the diagnosis of their owner covers.
    fn remove_dependents(&mut self, observed: &Observed) {
        let uids: BTreeSet<String> = self.objects.iter().map(|object| object.uid().to_owned()).collect();

        self.objects.retain(|object| {
            // The diagnosis of a pod does not look at the objects that the pod owns.
            let has_selected_owner = object
                .owner_references()
                .iter()
                .any(|owner| owner.kind != "Pod" && uids.contains(&owner.uid));
            let is_covered = has_selected_owner && matches!(object.kind(), "Pod" | "ReplicaSet" | "Job");
            !is_covered || needs_own_diagnosis(object, observed)
        });
    }
}

/// Fails if the namespace is known not to exist. A list in such a namespace succeeds, and is empty.
async fn check_namespace(client: &Client, namespace: &str) -> Result<()> {
    if namespace.is_empty() {
        return Ok(());
    }
    match resource(NAMESPACE).named("", namespace).get::<Value>(client).await {
        Ok(_) | Err(ConsoleError::Rejected { code: StatusCode::FORBIDDEN, .. }) => Ok(()),
        Err(error) => Err(error),
    }
}

/// Returns the labels of a pod, or of the pods that an object creates.
fn pod_labels(object: &Object) -> Option<&Labels> {
    match object {
        Object::Pod(pod) => Some(pod.labels()),
        Object::Workload(workload) => Some(&workload.pod_labels),
        Object::Job(job) => job.spec().template.metadata.as_ref()?.labels.as_ref(),
        Object::Generic(generic) => Some(&generic.pod_labels),
        _ => None,
    }
}

/// Resolves a kind, plural or short name, with an optional `.GROUP`. Built-in kinds win over custom ones.
fn resolve(served: &[ServedKind], spelling: &str, namespace: &str, name: &str) -> Result<ResourceRef> {
    let (alias, group) = spelling.split_once('.').unwrap_or((spelling, ""));
    let found = served
        .iter()
        .filter(|kind| kind.has_alias(alias) && (group.is_empty() || kind.group == group))
        .min_by_key(|kind| kind.is_custom());
    let Some(kind) = found else {
        return Err(invalid(format!(
            "the cluster has no kind {spelling:?}: name an object as KIND/NAME, such as deploy/web"
        )));
    };

    if kind.namespaced && namespace.is_empty() && !name.is_empty() {
        return Err(invalid(format!(
            "{spelling}/{name} needs a namespace, so it cannot be read from all of them"
        )));
    }

    let scope = if kind.namespaced { namespace } else { "" };
    Ok(ResourceRef::new(&kind.group, &kind.version, &kind.resource).named(scope, name))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn namespace_keeps_stuck_dependents() {
        let observed = Observed::at("2026-01-01T01:00:00Z".parse().unwrap());
        for (kind, field, time, condition, is_kept) in [
            (kind::POD, "creationTimestamp", "00:00:00", "Ready", false),
            (kind::POD, "deletionTimestamp", "00:00:00", "Ready", true),
            (kind::POD, "deletionTimestamp", "00:59:55", "Ready", false),
            (kind::JOB, "creationTimestamp", "00:00:00", "", true),
            (kind::JOB, "creationTimestamp", "00:59:55", "", false),
            (kind::JOB, "creationTimestamp", "00:00:00", "Failed", false),
        ] {
            let owner = json!({"metadata": {"uid": "u"}});
            let dependent = json!({"status": {"conditions": [{"type": condition, "status": "True"}]},
                "metadata": {"ownerReferences": [{"uid": "u"}], field: format!("2026-01-01T{time}Z")}});
            let objects = vec![Object::decode(&owner).unwrap(), Object::decode_as(kind, &dependent).unwrap()];
            let mut selection = Selection { objects, ..Selection::default() };

            selection.remove_dependents(&observed);
            assert_eq!(
                selection.objects.iter().any(|object| object.kind() == kind.name),
                is_kept,
                "{dependent}"
            );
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

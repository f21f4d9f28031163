//! The `LimitRanger` admission plugin: applies a namespace's LimitRange defaults to pods, and enforces its
//! limits on pods and PVCs.

use std::collections::BTreeSet;

use async_trait::async_trait;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::budget;
use kube_api_schema::budget::MemoryCost;
use kube_api_schema::error::{Error, Result};
use kube_api_schema::object::{list, text};
use kube_api_schema::pointer::JsonLookupExt;
use kube_api_values::quantity::Quantity;
use serde_json::{Map, Value};

use super::totals::{Amounts, amounts, is_shared, of_containers};
use super::{Admission, Operation, Review};

/// The annotation that lists the requests and limits that this plugin defaulted.
const ANNOTATION: &str = "kubernetes.io/limit-ranger";
const NANOS_PER_UNIT: f64 = 1e9;

#[derive(Debug)]
pub(super) struct LimitRanger;

#[async_trait]
impl Admission for LimitRanger {
    fn handles(&self, review: &Review<'_>) -> bool {
        let is_resize = review.operation == Operation::Update
            && review.kind.plural == "pods"
            && review.subresource == "resize";
        review.is(Operation::Create, "", "pods")
            || review.is(Operation::Create, "", "persistentvolumeclaims")
            || review.is(Operation::Update, "", "persistentvolumeclaims")
            || is_resize
    }

    async fn admit(
        &self,
        review: &Review<'_>,
        object: &mut Value,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        if review.kind.plural == "pods" && !is_terminating(old) {
            let ranges = lookup.list("", "limitranges", review.namespace).await?;
            // Every default is copied into every container, so the pod's growth needs a memory budget.
            budget::with_default_budget(|| {
                for range in &ranges {
                    apply_defaults(object, range);
                }
            })?;
        }
        Ok(())
    }

    async fn validate(
        &self,
        review: &Review<'_>,
        object: Option<&Value>,
        old: Option<&Value>,
        lookup: &dyn Lookup,
    ) -> Result<()> {
        let Some(object) = object else { return Ok(()) };
        if is_terminating(old) {
            return Ok(());
        }

        for range in lookup.list("", "limitranges", review.namespace).await? {
            let items = list(&range, "/spec/limits");
            let reasons = dedup_messages(items.iter().flat_map(|item| violations(item, review, object)));
            match reasons.as_slice() {
                [] => {}
                [single] => return Err(Error::forbidden(review.target(), single.as_str())),
                several => {
                    return Err(Error::forbidden(review.target(), format!("[{}]", several.join(", "))));
                }
            }
        }
        Ok(())
    }
}

/// Whether the stored object is already terminating.
fn is_terminating(old: Option<&Value>) -> bool {
    old.is_some_and(|old| old.at("/metadata/deletionTimestamp").is_some())
}

/// Removes duplicate messages, since two containers may violate the same limit.
fn dedup_messages(reasons: impl Iterator<Item = String>) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut unique = Vec::new();
    for reason in reasons {
        if seen.insert(reason.clone()) {
            unique.push(reason);
        }
    }
    unique
}

/// The container list fields of a pod, each with the wording used for it in the `kubernetes.io/limit-ranger`
/// annotation.
const CONTAINERS: [(&str, &str); 2] = [("containers", "container"), ("initContainers", "init container")];

/// Applies a LimitRange's default requests and limits to containers that lack them.
fn apply_defaults(pod: &mut Value, range: &Value) {
    let default_requests = container_defaults(range, "defaultRequest");
    let default_limits = container_defaults(range, "default");

    let mut notes = Vec::new();
    for (field, label) in CONTAINERS {
        let Some(Value::Array(containers)) = pod.pointer_mut(&format!("/spec/{field}")) else { continue };
        for container in containers {
            let requests = add_missing_resources(container, "requests", &default_requests);
            let limits = add_missing_resources(container, "limits", &default_limits);

            let name = text(container, "/name");
            if !requests.is_empty() {
                notes.push(format!("{} request for {label} {name}", requests.join(", ")));
            }
            if !limits.is_empty() {
                notes.push(format!("{} limit for {label} {name}", limits.join(", ")));
            }
        }
    }

    if !notes.is_empty()
        && let Some(annotations) = map_at(pod, ["metadata", "annotations"])
    {
        let note = format!("LimitRanger plugin set: {}", notes.join("; "));
        annotations.insert(ANNOTATION.to_owned(), note.into());
    }
}

/// Merges the resource list `field` of a LimitRange's `Container` items. Later items take precedence.
fn container_defaults(range: &Value, field: &str) -> Map<String, Value> {
    let mut defaults = Map::new();
    for item in list(range, "/spec/limits") {
        if text(item, "/type") == "Container"
            && let Some(resources) = item[field].as_object()
        {
            defaults.extend(resources.iter().map(|(name, amount)| (name.clone(), amount.clone())));
        }
    }
    defaults
}

/// Returns the map at `path`, creating it if it is missing. Returns `None` for a value of another type, which
/// validation rejects later.
fn map_at<'v>(object: &'v mut Value, path: [&str; 2]) -> Option<&'v mut Map<String, Value>> {
    let mut at = object;
    for key in path {
        at = at.as_object_mut()?.entry(key).or_insert_with(|| Value::Object(Map::new()));
        if at.is_null() {
            *at = Value::Object(Map::new());
        }
    }
    at.as_object_mut()
}

/// Adds the missing defaults to a container's `requests` or `limits`, and returns the added resource names.
fn add_missing_resources(container: &mut Value, field: &str, defaults: &Map<String, Value>) -> Vec<String> {
    if defaults.is_empty() {
        return Vec::new();
    }

    // Once the budget is exhausted, nothing more is copied, and `with_default_budget` reports the error.
    for (index, (name, amount)) in defaults.iter().enumerate() {
        let is_within_budget = budget::spend(MemoryCost::key(index, name.len()) + MemoryCost::of(amount));
        if !is_within_budget {
            return Vec::new();
        }
    }

    let Some(resources) = map_at(container, ["resources", field]) else { return Vec::new() };
    let mut added: Vec<String> =
        defaults.keys().filter(|name| !resources.contains_key(*name)).cloned().collect();
    added.sort();
    for name in &added {
        resources.insert(name.clone(), defaults[name].clone());
    }
    added
}

/// Returns the violations of one LimitRange item by a pod or PVC.
fn violations(item: &Value, review: &Review<'_>, object: &Value) -> Vec<String> {
    let kind = text(item, "/type");
    let spec = &object["spec"];
    let is_claim = review.kind.plural == "persistentvolumeclaims";
    let bounds = LimitConstraints::new(kind, item);
    match kind {
        "Container" if !is_claim => {
            let mut found = Vec::new();
            for container in list(spec, "/containers").iter().chain(list(spec, "/initContainers")) {
                let resources = &container["resources"];
                found.extend(bounds.check(&amounts(&resources["requests"]), &amounts(&resources["limits"])));
            }
            found
        }
        "Pod" if !is_claim => bounds.check(&pod_resources(spec, "requests"), &pod_resources(spec, "limits")),
        "PersistentVolumeClaim" if is_claim => bounds.check_claim(&amounts(&spec["resources"]["requests"])),
        _ => Vec::new(),
    }
}

/// Returns a pod's requests or limits: the pod-level values where set, otherwise the containers' total.
fn pod_resources(spec: &Value, field: &str) -> Amounts {
    let mut sum = of_containers(spec, field);
    sum.extend(amounts(&spec["resources"][field]).into_iter().filter(|(name, _)| is_shared(name)));
    sum
}

/// The constraints of one LimitRange item, and the type that they apply to.
struct LimitConstraints<'a> {
    kind: &'a str,
    min: Amounts,
    max: Amounts,
    ratio: Amounts,
}

impl<'a> LimitConstraints<'a> {
    fn new(kind: &'a str, item: &Value) -> Self {
        Self {
            kind,
            min: amounts(&item["min"]),
            max: amounts(&item["max"]),
            ratio: amounts(&item["maxLimitRequestRatio"]),
        }
    }

    /// Returns a message for each constraint that a container or pod violates.
    fn check(&self, requests: &Amounts, limits: &Amounts) -> Vec<String> {
        let min = self.min.iter().filter_map(|(name, bound)| self.check_min(name, bound, requests, limits));
        let max = self.max.iter().filter_map(|(name, bound)| self.check_max(name, bound, requests, limits));
        let ratio = self.ratio.iter().filter_map(|(name, bound)| {
            self.check_ratio(name, bound, requests.get(name).copied(), limits.get(name).copied())
        });
        min.chain(max).chain(ratio).collect()
    }

    /// Checks a PVC, which has requests but no limits.
    fn check_claim(&self, requests: &Amounts) -> Vec<String> {
        let no_limits = Amounts::default();
        let min =
            self.min.iter().filter_map(|(name, bound)| self.check_min(name, bound, requests, &no_limits));
        let max = self.max.iter().filter_map(|(name, bound)| self.check_max_request(name, bound, requests));
        min.chain(max).collect()
    }

    /// Checks a minimum, which requires a request. The limit is optional, but must also satisfy the minimum.
    fn check_min(
        &self,
        name: &str,
        bound: &Quantity,
        requests: &Amounts,
        limits: &Amounts,
    ) -> Option<String> {
        let prefix = format!("minimum {name} usage per {} is {bound}", self.kind);
        match (requests.get(name), limits.get(name)) {
            (None, _) => Some(format!("{prefix}.  No request is specified")),
            (Some(request), _) if request < bound => Some(format!("{prefix}, but request is {request}")),
            (_, Some(limit)) if limit < bound => Some(format!("{prefix}, but limit is {limit}")),
            _ => None,
        }
    }

    /// Checks a PVC's maximum, which applies to its request.
    fn check_max_request(&self, name: &str, bound: &Quantity, requests: &Amounts) -> Option<String> {
        let prefix = format!("maximum {name} usage per {} is {bound}", self.kind);
        match requests.get(name) {
            None => Some(format!("{prefix}.  No request is specified")),
            Some(request) if request > bound => Some(format!("{prefix}, but request is {request}")),
            Some(_) => None,
        }
    }

    /// Checks a maximum, which requires a limit. The request is optional, but must also satisfy the maximum.
    fn check_max(
        &self,
        name: &str,
        bound: &Quantity,
        requests: &Amounts,
        limits: &Amounts,
    ) -> Option<String> {
        let prefix = format!("maximum {name} usage per {} is {bound}", self.kind);
        match (limits.get(name), requests.get(name)) {
            (None, _) => Some(format!("{prefix}.  No limit is specified")),
            (Some(limit), _) if limit > bound => Some(format!("{prefix}, but limit is {limit}")),
            (_, Some(request)) if request > bound => Some(format!("{prefix}, but request is {request}")),
            _ => None,
        }
    }

    #[expect(clippy::cast_precision_loss, reason = "upstream compares ratios as floating-point numbers too")]
    fn check_ratio(
        &self,
        name: &str,
        bound: &Quantity,
        request: Option<Quantity>,
        limit: Option<Quantity>,
    ) -> Option<String> {
        let prefix = format!("{name} max limit to request ratio per {} is {bound}", self.kind);
        let request = request.map_or(0, Quantity::nanos);
        if request == 0 {
            return Some(format!("{prefix}, but no request is specified or request is 0"));
        }
        let limit = limit.map_or(0, Quantity::nanos);
        if limit == 0 {
            return Some(format!("{prefix}, but no limit is specified or limit is 0"));
        }

        let ratio = limit as f64 / request as f64;
        if ratio > bound.nanos() as f64 / NANOS_PER_UNIT {
            return Some(format!("{prefix}, but provided ratio is {ratio:.6}"));
        }
        None
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn limit_ranger_defaults_missing_requests_and_limits() {
        let range = json!({"spec": {"limits": [
            {"type": "Container", "default": {"cpu": "2", "memory": "1Gi"}, "defaultRequest": {"cpu": "1"}},
            {"type": "Pod", "default": {"cpu": "9"}}]}});
        let mut pod = json!({"metadata": {}, "spec": {"containers": [{"name": "a"}, {"name": "b", "resources": {"limits": {"cpu": "3"}}}],
            "initContainers": [{"name": "i", "resources": {"limits": {"cpu": "3", "memory": "1"}, "requests": {"cpu": "1"}}}]}});
        apply_defaults(&mut pod, &range);
        let both = json!({"limits": {"cpu": "2", "memory": "1Gi"}, "requests": {"cpu": "1"}});
        assert_eq!(pod["spec"]["containers"][0]["resources"], both);
        let rest = json!({"limits": {"cpu": "3", "memory": "1Gi"}, "requests": {"cpu": "1"}});
        assert_eq!(pod["spec"]["containers"][1]["resources"], rest);
        assert_eq!(
            pod["metadata"]["annotations"][ANNOTATION],
            "LimitRanger plugin set: cpu request for container a; cpu, memory limit for container a; \
             cpu request for container b; memory limit for container b"
        );
    }

    #[test]
    fn limit_ranger_dedups_violations_and_detects_terminating_objects() {
        let reasons = ["a", "b", "a"].map(str::to_owned).into_iter();
        assert_eq!(dedup_messages(reasons), ["a", "b"]);
        assert!(is_terminating(Some(&json!({"metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z"}}))));
        assert!(!is_terminating(Some(&json!({"metadata": {}}))) && !is_terminating(None));
    }

    #[test]
    fn limit_ranger_violations_use_upstream_messages() {
        let item = json!({"min": {"cpu": "1"}, "max": {"cpu": "4"}, "maxLimitRequestRatio": {"cpu": "1.5"}});
        let check = |request: &str, limit: &str| {
            let list = |amount: &str| if amount.is_empty() { json!({}) } else { json!({"cpu": amount}) };
            let bounds = LimitConstraints::new("Container", &item);
            bounds.check(&amounts(&list(request)), &amounts(&list(limit))).join("; ")
        };
        assert_eq!(check("2", "3"), "");
        assert_eq!(
            check("2", "4"),
            "cpu max limit to request ratio per Container is 1500m, but provided ratio is 2.000000"
        );
        assert_eq!(check("500m", "500m"), "minimum cpu usage per Container is 1, but request is 500m");
        assert_eq!(check("5", "5"), "maximum cpu usage per Container is 4, but limit is 5");
        assert_eq!(
            check("", ""),
            "minimum cpu usage per Container is 1.  No request is specified; maximum cpu usage per Container is 4.  No limit is specified; \
             cpu max limit to request ratio per Container is 1500m, but no request is specified or request is 0"
        );
        let claim = LimitConstraints::new("PersistentVolumeClaim", &item);
        assert_eq!(
            claim.check_claim(&amounts(&json!({"cpu": "5"}))),
            ["maximum cpu usage per PersistentVolumeClaim is 4, but request is 5"]
        );
    }

    #[test]
    fn limit_ranger_sums_container_requests_for_pod() {
        let container = |cpu: &str| json!({"resources": {"requests": {"cpu": cpu, "example.com/gpu": "1"}}});
        let mut sidecar = container("1");
        sidecar["restartPolicy"] = json!("Always");
        let mut spec = json!({"containers": [container("1"), container("500m")], "initContainers": [sidecar, container("4")]});
        let sum = |spec: &Value| {
            pod_resources(spec, "requests")
                .into_iter()
                .map(|(name, sum)| (name, sum.to_string()))
                .collect::<Vec<_>>()
        };
        let named = |cpu: &str| {
            vec![("cpu".to_owned(), cpu.to_owned()), ("example.com/gpu".to_owned(), "3".to_owned())]
        };
        assert_eq!(sum(&spec), named("5"));
        spec["resources"]["requests"] = json!({"cpu": "2", "example.com/gpu": "9"});
        assert_eq!(sum(&spec), named("2"));
    }
}

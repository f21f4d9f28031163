//! Validates resource requests and limits of containers and pods.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::resources::{
    CONTAINER_RESOURCES, is_integer_resource, is_native, validate_container_resource_name,
    validate_resource_name,
};
use super::{ErrorList, FieldPath, JsonLookupExt, each, names, text};
use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use kube_api_values::totals::of_containers;

/// Whether resource requirements are container-level or pod-level.
pub(super) enum ResourceRequirementsLevel<'a> {
    /// Container-level, with the names in the pod's `resourceClaims`.
    Container(&'a BTreeSet<&'a str>),
    /// Pod-level (`spec.resources`).
    Pod,
}

/// The resources allowed at pod level, besides huge pages.
const POD_LEVEL_RESOURCES: [&str; 2] = ["cpu", "memory"];

pub(super) fn validate_resource_requirements(
    errors: &mut ErrorList,
    resources: &Value,
    path: &FieldPath<'_>,
    scope: &ResourceRequirementsLevel<'_>,
) {
    let list = |name: &str| resources.field(name).and_then(Value::as_object).filter(|list| !list.is_empty());
    let limits = list("limits");
    let requests = list("requests");
    for (key, list) in [("limits", limits), ("requests", requests)] {
        for (name, amount) in list.into_iter().flatten() {
            validate_resource(errors, name, amount, &path.child(key).key(name), scope);
            if key == "requests" {
                validate_request_within_limit(errors, name, amount, limits, path);
            }
        }
    }
    let names = || limits.into_iter().chain(requests).flat_map(Map::keys);
    if names().any(|name| is_huge_page_resource(name))
        && !names().any(|name| POD_LEVEL_RESOURCES.contains(&name.as_str()))
    {
        errors.add(FieldError::forbidden(path, "HugePages require cpu or memory"));
    }
    match scope {
        ResourceRequirementsLevel::Container(claims) => {
            validate_container_claims(errors, resources, path, claims)
        }
        ResourceRequirementsLevel::Pod if resources.field("claims").is_some() => {
            let detail = "claims may not be set for Resources at pod-level";
            errors.add(FieldError::forbidden(path.child("claims"), detail));
        }
        ResourceRequirementsLevel::Pod => {}
    }
}

fn is_huge_page_resource(name: &str) -> bool {
    name.starts_with("hugepages-")
}

fn quantity(value: &Value) -> Option<Quantity> {
    value.as_str()?.parse().ok()
}

/// Validates one resource name and its quantity.
fn validate_resource(
    errors: &mut ErrorList,
    name: &str,
    value: &Value,
    path: &FieldPath<'_>,
    scope: &ResourceRequirementsLevel<'_>,
) {
    match scope {
        // Fast path: nearly every name is a standard container resource.
        ResourceRequirementsLevel::Container(_) if CONTAINER_RESOURCES.contains(&name) => {}
        ResourceRequirementsLevel::Container(_) => validate_container_resource_name(errors, name, path),
        ResourceRequirementsLevel::Pod
            if POD_LEVEL_RESOURCES.contains(&name) || is_huge_page_resource(name) => {}
        ResourceRequirementsLevel::Pod => {
            let before = errors.0.len();
            validate_resource_name(errors, name, path);
            if errors.0.len() == before {
                errors.check_supported(path, name, &["cpu", "hugepages-", "memory"]);
            }
        }
    }
    let Some(amount) = quantity(value) else { return };
    if amount.nanos() < 0 {
        let detail = "must be greater than or equal to 0";
        errors.add(FieldError::invalid(path, amount.to_string(), detail));
    }
    if amount.is_fractional() && is_integer_resource(name) {
        errors.add(FieldError::invalid(path, amount.to_string(), "must be an integer"));
    }
    let page = name.strip_prefix("hugepages-").map(|size| size.parse().map_or(0, Quantity::nanos));
    if page.is_some_and(|page| page <= 0 || amount.nanos() % page != 0) {
        let detail = format!("{amount} is not positive integer multiple of {name}");
        errors.add(FieldError::invalid(path, amount.to_string(), detail));
    }
}

/// A request must not exceed its limit, and must equal the limit if the resource cannot be overcommitted.
fn validate_request_within_limit(
    errors: &mut ErrorList,
    name: &str,
    value: &Value,
    limits: Option<&Map<String, Value>>,
    path: &FieldPath<'_>,
) {
    let exact = !is_native(name) || is_huge_page_resource(name);
    let Some(request) = quantity(value) else { return };
    let relation = match limits.and_then(|limits| limits.get(name)).map(quantity) {
        Some(Some(limit)) if exact && request != limit => format!("equal to {name} limit of {limit}"),
        Some(Some(limit)) if request > limit => format!("less than or equal to {name} limit of {limit}"),
        None if exact => {
            let detail = "Limit must be set for non overcommitable resources";
            errors.add(FieldError::required(path.child("limits"), detail));
            return;
        }
        _ => return,
    };
    errors.add(FieldError::invalid(
        path.child("requests"),
        request.to_string(),
        format!("must be {relation}"),
    ));
}

/// The maximum number of claim names in an error message. Every error repeats the list, so it is bounded.
const MAX_LISTED_CLAIMS: usize = 16;

/// Validates a container's resource claims. Each claim, or each request of a claim, may appear only once.
fn validate_container_claims(
    errors: &mut ErrorList,
    resources: &Value,
    path: &FieldPath<'_>,
    claims: &BTreeSet<&str>,
) {
    let mut used: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (path, claim) in each(resources, path, "claims") {
        let name = text(claim, "name");
        let request = text(claim, "request");
        if name.is_empty() {
            errors.add(FieldError::required(path, ""));
            continue;
        }
        if !request.is_empty() {
            errors.check_format(&path, "request", request, names::dns1123_label);
        }
        let whole = used.contains(&(name, ""));
        let part = used.range((name, "")..).next().is_some_and(|(other, _)| *other == name);
        if whole || used.contains(&(name, request)) || (part && request.is_empty()) {
            let whole = whole || request.is_empty();
            let key = if whole { name.to_owned() } else { format!("{name}/{request}") };
            errors.add(FieldError::duplicate(path, key));
        }
        used.insert((name, request));
        if !claims.contains(name) {
            let mut error = FieldError::not_found(path, name);
            let listed = claims.iter().copied().filter(|claim| claim.len() < 64).take(MAX_LISTED_CLAIMS);
            let listed = listed.collect::<Vec<_>>().join(", ");
            let known = if claims.is_empty() { " which is empty".to_owned() } else { format!(": {listed}") };
            error.detail = format!("must be one of the names in pod.spec.resourceClaims{known}");
            errors.add(error);
        }
    }
}

/// Checks that pod-level resources cover those of the pod's containers.
pub(super) fn validate_pod_resource_consistency(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let pod_quantity = |list: &str, name: &str| quantity(&spec["resources"][list][name]);
    for list in ["requests", "limits"] {
        for (name, sum) in of_containers(spec, list)
            .into_iter()
            .filter(|(name, _)| list == "requests" || is_huge_page_resource(name))
        {
            let Some(pod_level) = pod_quantity(list, &name).filter(|pod_level| *pod_level < sum) else {
                continue;
            };
            let detail = format!("must be greater than or equal to aggregate container {list} of {sum}");
            errors.add(FieldError::invalid(path.child(list).key(&name), pod_level.to_string(), detail));
        }
    }
    for (path, container) in each(spec, path, "containers") {
        for (name, limit) in container["resources"]["limits"].as_object().into_iter().flatten() {
            let Some(pod_level) =
                pod_quantity("limits", name).filter(|pod_level| Some(*pod_level) < quantity(limit))
            else {
                continue;
            };
            let detail = format!("must be less than or equal to pod limits of {pod_level}");
            errors.add(FieldError::invalid(format!("{path}[{name}].limits"), limit.clone(), detail));
        }
    }
}

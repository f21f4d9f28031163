//! Validates resource requests and limits of containers and pods.

use std::collections::BTreeSet;

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use kube_api_values::totals::of_containers;
use serde_json::{Map, Value};

use super::resources::{
    CONTAINER_RESOURCES, is_integer_resource, is_overcommit_allowed, validate_container_resource_name,
    validate_resource_name,
};
use super::{ErrorList, FieldPath, JsonLookupExt, each, entries, names, parse_quantity, text};

/// Whether resource requirements are container-level or pod-level.
pub(super) enum ResourceRequirementsLevel<'a> {
    /// Container-level, with the names in the pod's `resourceClaims`.
    Container(&'a BTreeSet<&'a str>),
    /// Pod-level (`spec.resources`).
    Pod,
}

/// The resources allowed at pod level, besides huge pages.
const POD_LEVEL_RESOURCES: [&str; 2] = ["cpu", "memory"];

/// The maximum number of claim names in an error message. Every error repeats the list, so it is bounded.
const MAX_LISTED_CLAIMS: usize = 16;
/// The maximum length of a claim name in that list. A longer name is not a valid DNS label.
const MAX_LISTED_CLAIM_BYTES: usize = 63;

/// Validates the `limits`, `requests` and `claims` of a container or pod.
pub(super) fn validate_resource_requirements(
    errors: &mut ErrorList,
    resources: &Value,
    path: &FieldPath<'_>,
    level: &ResourceRequirementsLevel<'_>,
) {
    let limits = resources.field("limits").and_then(Value::as_object);
    let requests = resources.field("requests").and_then(Value::as_object);
    if let Some(limits) = limits {
        for (name, amount) in limits {
            validate_resource(errors, name, amount, &path.child("limits").key(name), level);
        }
    }
    if let Some(requests) = requests {
        for (name, amount) in requests {
            validate_resource(errors, name, amount, &path.child("requests").key(name), level);
            validate_request_within_limit(errors, name, amount, limits, path);
        }
    }

    let has_huge_pages =
        has_resource(limits, is_huge_page_resource) || has_resource(requests, is_huge_page_resource);
    if has_huge_pages && !has_resource(limits, is_cpu_or_memory) && !has_resource(requests, is_cpu_or_memory)
    {
        errors.add(FieldError::forbidden(path, "HugePages require cpu or memory"));
    }

    match level {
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

/// Whether a resource list has a name that satisfies `predicate`.
fn has_resource(list: Option<&Map<String, Value>>, predicate: impl Fn(&str) -> bool) -> bool {
    list.is_some_and(|list| list.keys().any(|name| predicate(name)))
}

fn is_huge_page_resource(name: &str) -> bool {
    name.starts_with("hugepages-")
}

fn is_cpu_or_memory(name: &str) -> bool {
    POD_LEVEL_RESOURCES.contains(&name)
}

/// Validates one resource name and its quantity.
fn validate_resource(
    errors: &mut ErrorList,
    name: &str,
    value: &Value,
    path: &FieldPath<'_>,
    level: &ResourceRequirementsLevel<'_>,
) {
    match level {
        // Fast path: nearly every name is a standard container resource.
        ResourceRequirementsLevel::Container(_) if CONTAINER_RESOURCES.contains(&name) => {}
        ResourceRequirementsLevel::Container(_) => validate_container_resource_name(errors, name, path),
        ResourceRequirementsLevel::Pod => validate_pod_resource_name(errors, name, path),
    }

    let Some(amount) = parse_quantity(value) else { return };
    if amount.nanos() < 0 {
        errors.invalid(path, amount.to_string(), "must be greater than or equal to 0");
    }
    if amount.is_fractional() && is_integer_resource(name) {
        errors.invalid(path, amount.to_string(), "must be an integer");
    }
    if let Some(page_size) = name.strip_prefix("hugepages-") {
        let page_nanos = page_size.parse().map_or(0, Quantity::nanos);
        if page_nanos <= 0 || amount.nanos() % page_nanos != 0 {
            let detail = format!("{amount} is not positive integer multiple of {name}");
            errors.invalid(path, amount.to_string(), &detail);
        }
    }
}

fn validate_pod_resource_name(errors: &mut ErrorList, name: &str, path: &FieldPath<'_>) {
    if is_cpu_or_memory(name) || is_huge_page_resource(name) {
        return;
    }

    // A name is reported as either invalid or unsupported, but not as both.
    let error_count = errors.0.len();
    validate_resource_name(errors, name, path);
    if errors.0.len() == error_count {
        errors.check_supported(path, name, &["cpu", "hugepages-", "memory"]);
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
    let Some(request) = parse_quantity(value) else { return };
    let must_equal_limit = !is_overcommit_allowed(name);

    let Some(limit) = limits.and_then(|limits| limits.get(name)) else {
        if must_equal_limit {
            let detail = "Limit must be set for non overcommitable resources";
            errors.add(FieldError::required(path.child("limits"), detail));
        }
        return;
    };
    let Some(limit) = parse_quantity(limit) else { return };

    if must_equal_limit && request != limit {
        let detail = format!("must be equal to {name} limit of {limit}");
        errors.invalid(&path.child("requests"), request.to_string(), &detail);
    } else if request > limit {
        let detail = format!("must be less than or equal to {name} limit of {limit}");
        errors.invalid(&path.child("requests"), request.to_string(), &detail);
    }
}

/// Validates a container's resource claims. Each claim, or each request of a claim, may appear only once.
fn validate_container_claims(
    errors: &mut ErrorList,
    resources: &Value,
    path: &FieldPath<'_>,
    pod_claims: &BTreeSet<&str>,
) {
    // The pairs of claim and request seen so far. An empty request stands for the whole claim.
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

        // The whole claim overlaps with each of its requests.
        let is_whole_used = used.contains(&(name, ""));
        let is_any_used = used.range((name, "")..).next().is_some_and(|(other, _)| *other == name);
        if is_whole_used || (request.is_empty() && is_any_used) {
            errors.add(FieldError::duplicate(path, name));
        } else if used.contains(&(name, request)) {
            errors.add(FieldError::duplicate(path, format!("{name}/{request}")));
        }
        used.insert((name, request));

        if !pod_claims.contains(name) {
            let detail = unknown_claim_detail(pod_claims);
            errors.add(FieldError { detail, ..FieldError::not_found(path, name) });
        }
    }
}

fn unknown_claim_detail(pod_claims: &BTreeSet<&str>) -> String {
    const DETAIL: &str = "must be one of the names in pod.spec.resourceClaims";
    if pod_claims.is_empty() {
        return format!("{DETAIL} which is empty");
    }

    let listed: Vec<&str> = pod_claims
        .iter()
        .copied()
        .filter(|claim| claim.len() <= MAX_LISTED_CLAIM_BYTES)
        .take(MAX_LISTED_CLAIMS)
        .collect();
    format!("{DETAIL}: {}", listed.join(", "))
}

/// Checks that pod-level resources cover those of the pod's containers.
pub(super) fn validate_pod_resource_consistency(errors: &mut ErrorList, spec: &Value, path: &FieldPath<'_>) {
    let pod_resources = &spec["resources"];

    for list in ["requests", "limits"] {
        for (name, sum) in of_containers(spec, list) {
            // Limits may add up to more than the pod's, except for huge pages, which cannot be overcommitted.
            if list == "limits" && !is_huge_page_resource(&name) {
                continue;
            }
            if let Some(pod_amount) = parse_quantity(&pod_resources[list][&*name])
                && pod_amount < sum
            {
                let detail = format!("must be greater than or equal to aggregate container {list} of {sum}");
                errors.invalid(&path.child(list).key(&name), pod_amount.to_string(), &detail);
            }
        }
    }

    for (path, container) in each(spec, path, "containers") {
        for (name, limit) in entries(&container["resources"], "limits") {
            if let Some(pod_limit) = parse_quantity(&pod_resources["limits"][name])
                && parse_quantity(limit).is_some_and(|limit| limit > pod_limit)
            {
                let detail = format!("must be less than or equal to pod limits of {pod_limit}");
                errors.add(FieldError::invalid(format!("{path}[{name}].limits"), limit.clone(), detail));
            }
        }
    }
}

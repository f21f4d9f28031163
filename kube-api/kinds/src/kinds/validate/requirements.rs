//! What containers and whole pods ask for and may have.

use std::collections::BTreeSet;

use serde_json::{Map, Value};

use super::resources::{CONTAINER, container_resource_name, is_native, is_whole, resource_name};
use super::{Errors, Path, Reach, each, names, text};
use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use kube_api_values::totals::of_containers;

/// Whose requirements they are.
pub(super) enum Owner<'a> {
    /// A container's of a pod with these claims for devices.
    Container(&'a BTreeSet<&'a str>),
    /// A whole pod's.
    Pod,
}

/// Resources that whole pods can have, besides huge pages.
const OF_PODS: [&str; 2] = ["cpu", "memory"];

pub(super) fn requirements(errors: &mut Errors, resources: &Value, path: &Path<'_>, owner: &Owner<'_>) {
    let list = |name: &str| resources.field(name).and_then(Value::as_object).filter(|list| !list.is_empty());
    let (limits, requests) = (list("limits"), list("requests"));
    for (key, list) in [("limits", limits), ("requests", requests)] {
        for (name, amount) in list.into_iter().flatten() {
            resource(errors, name, amount, &path.to(key).key(name), owner);
            if key == "requests" {
                within(errors, name, amount, limits, path);
            }
        }
    }
    let names = || limits.into_iter().chain(requests).flat_map(Map::keys);
    if names().any(|name| is_huge(name)) && !names().any(|name| OF_PODS.contains(&name.as_str())) {
        errors.add(FieldError::forbidden(path, "HugePages require cpu or memory"));
    }
    match owner {
        Owner::Container(claims) => devices(errors, resources, path, claims),
        Owner::Pod if resources.field("claims").is_some() => {
            let detail = "claims may not be set for Resources at pod-level";
            errors.add(FieldError::forbidden(path.to("claims"), detail));
        }
        Owner::Pod => {}
    }
}

fn is_huge(name: &str) -> bool {
    name.starts_with("hugepages-")
}

fn quantity(value: &Value) -> Option<Quantity> {
    value.as_str()?.parse().ok()
}

/// A resource that there is, and an amount that there can be of it.
fn resource(errors: &mut Errors, name: &str, value: &Value, path: &Path<'_>, owner: &Owner<'_>) {
    match owner {
        // Nearly every name is one of these.
        Owner::Container(_) if CONTAINER.contains(&name) => {}
        Owner::Container(_) => container_resource_name(errors, name, path),
        Owner::Pod if OF_PODS.contains(&name) || is_huge(name) => {}
        Owner::Pod => {
            let before = errors.0.len();
            resource_name(errors, name, path);
            if errors.0.len() == before {
                errors.supported(path, name, &["cpu", "hugepages-", "memory"]);
            }
        }
    }
    let Some(amount) = quantity(value) else { return };
    if amount.nanos() < 0 {
        let detail = "must be greater than or equal to 0";
        errors.add(FieldError::invalid(path, amount.to_string(), detail));
    }
    if amount.is_fractional() && is_whole(name) {
        errors.add(FieldError::invalid(path, amount.to_string(), "must be an integer"));
    }
    let page = name.strip_prefix("hugepages-").and_then(|size| size.parse::<Quantity>().ok());
    if page.is_some_and(|page| page.nanos() <= 0 || amount.nanos() % page.nanos() != 0) {
        let detail = format!("{amount} is not positive integer multiple of {name}");
        errors.add(FieldError::invalid(path, amount.to_string(), detail));
    }
}

/// No more is asked for than there may be; of what cannot be shared it is the same.
fn within(
    errors: &mut Errors,
    name: &str,
    value: &Value,
    limits: Option<&Map<String, Value>>,
    path: &Path<'_>,
) {
    let exact = !is_native(name) || is_huge(name);
    let Some(asked) = quantity(value) else { return };
    let how = match limits.and_then(|limits| limits.get(name)).map(quantity) {
        Some(Some(limit)) if exact && asked != limit => format!("equal to {name} limit of {limit}"),
        Some(Some(limit)) if asked > limit => format!("less than or equal to {name} limit of {limit}"),
        None if exact => {
            let detail = "Limit must be set for non overcommitable resources";
            errors.add(FieldError::required(path.to("limits"), detail));
            return;
        }
        _ => return,
    };
    errors.add(FieldError::invalid(path.to("requests"), asked.to_string(), format!("must be {how}")));
}

/// More names than pods have are not listed, since every complaint lists them.
const LISTED: usize = 16;

/// Claims that the container uses; each, or each request of it, once.
fn devices(errors: &mut Errors, resources: &Value, path: &Path<'_>, claims: &BTreeSet<&str>) {
    let mut used: BTreeSet<(&str, &str)> = BTreeSet::new();
    for (path, claim) in each(resources, path, "claims") {
        let (name, request) = (text(claim, "name"), text(claim, "request"));
        if name.is_empty() {
            errors.add(FieldError::required(path, ""));
            continue;
        }
        if !request.is_empty() {
            errors.format(&path, "request", request, names::dns1123_label);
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
            let listed = claims.iter().copied().filter(|claim| claim.len() < 64).take(LISTED);
            let listed = listed.collect::<Vec<_>>().join(", ");
            let known = if claims.is_empty() { " which is empty".to_owned() } else { format!(": {listed}") };
            error.detail = format!("must be one of the names in pod.spec.resourceClaims{known}");
            errors.add(error);
        }
    }
}

/// What a pod has as a whole is enough for its containers.
pub(super) fn covers_containers(errors: &mut Errors, spec: &Value, path: &Path<'_>) {
    let whole = |list: &str, name: &str| quantity(&spec["resources"][list][name]);
    for list in ["requests", "limits"] {
        for (name, sum) in
            of_containers(spec, list).into_iter().filter(|(name, _)| list == "requests" || is_huge(name))
        {
            let Some(own) = whole(list, &name).filter(|own| *own < sum) else { continue };
            let why = format!("must be greater than or equal to aggregate container {list} of {sum}");
            errors.add(FieldError::invalid(path.to(list).key(&name), own.to_string(), why));
        }
    }
    for (path, container) in each(spec, path, "containers") {
        for (name, limit) in container["resources"]["limits"].as_object().into_iter().flatten() {
            let Some(own) = whole("limits", name).filter(|own| Some(*own) < quantity(limit)) else {
                continue;
            };
            let why = format!("must be less than or equal to pod limits of {own}");
            errors.add(FieldError::invalid(format!("{path}[{name}].limits"), limit.clone(), why));
        }
    }
}

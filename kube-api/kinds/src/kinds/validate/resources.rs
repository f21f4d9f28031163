//! Validates resource names and `LimitRange` objects.

use std::collections::{BTreeMap, BTreeSet};

use kube_api_schema::field::FieldError;
use kube_api_values::quantity::Quantity;
use serde_json::Value;

use super::{ErrorList, FieldPath, JsonLookupExt, SPEC, each, names, parse_quantity, text};

pub(super) const CONTAINER_RESOURCES: [&str; 3] = ["cpu", "memory", "ephemeral-storage"];
/// Object count quota resources, whose quantities are integers.
const OBJECT_COUNT_RESOURCES: [&str; 9] = [
    "pods",
    "resourcequotas",
    "services",
    "replicationcontrollers",
    "secrets",
    "configmaps",
    "persistentvolumeclaims",
    "services.nodeports",
    "services.loadbalancers",
];
const REQUEST_AND_LIMIT_RESOURCES: [&str; 7] = [
    "requests.cpu",
    "requests.memory",
    "requests.storage",
    "requests.ephemeral-storage",
    "limits.cpu",
    "limits.memory",
    "limits.ephemeral-storage",
];

/// Returns whether an unprefixed name is a standard `ResourceQuota` resource.
pub(super) fn is_standard_quota_resource(name: &str) -> bool {
    CONTAINER_RESOURCES.contains(&name)
        || REQUEST_AND_LIMIT_RESOURCES.contains(&name)
        || OBJECT_COUNT_RESOURCES.contains(&name)
        || is_huge_pages(name)
}

fn is_huge_pages(name: &str) -> bool {
    name.trim_prefix("requests.").starts_with("hugepages-")
}

/// Returns whether a resource is in the `kubernetes.io` namespace, which an unprefixed name implies.
pub(super) fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

/// Returns whether a name is that of an extended resource, such as `example.com/gpu`.
pub(super) fn is_extended(name: &str) -> bool {
    if is_native(name) || name.starts_with("requests.") {
        return false;
    }
    // A quota refers to the resource with this prefix, so the name must be valid in that form.
    names::label_key(&format!("requests.{name}")).is_empty()
}

/// Returns whether a request for the resource may be less than its limit.
pub(super) fn is_overcommit_allowed(name: &str) -> bool {
    is_native(name) && !name.starts_with("hugepages-")
}

/// Returns whether quantities of the resource must be integers.
pub(super) fn is_integer_resource(name: &str) -> bool {
    OBJECT_COUNT_RESOURCES.contains(&name) || is_extended(name)
}

/// Validates a resource name, which must be standard or fully qualified.
pub(super) fn validate_resource_name(errors: &mut ErrorList, name: &str, path: &FieldPath<'_>) {
    let messages = names::label_key(name);
    if messages.is_empty() && !name.contains('/') && !is_standard_quota_resource(name) && name != "storage" {
        let detail = "must be a standard resource type or fully qualified";
        errors.add(FieldError::invalid(path, name, detail));
    }
    errors.add_invalid(path, name, messages);
}

/// Validates a resource name in a container's requests or limits.
pub(super) fn validate_container_resource_name(errors: &mut ErrorList, name: &str, path: &FieldPath<'_>) {
    validate_resource_name(errors, name, path);
    if !name.contains('/') {
        if !CONTAINER_RESOURCES.contains(&name) && !name.starts_with("hugepages-") {
            errors.add(FieldError::invalid(path, name, "must be a standard resource for containers"));
        }
    } else if !is_native(name) && !is_extended(name) {
        errors.add(FieldError::invalid(path, name, "doesn't follow extended resource name standard"));
    }
}

pub(super) fn limit_range(object: &Value) -> Vec<FieldError> {
    let mut errors = ErrorList::default();
    let mut seen = BTreeSet::new();
    for (path, limit) in each(&object["spec"], SPEC, "limits") {
        let kind = text(limit, "type");
        validate_limit_type(&mut errors, kind, &path.child("type"));
        if !seen.insert(kind) {
            errors.add(FieldError::duplicate(path.child("type"), kind));
        }

        let resources = parse_limit_quantities(&mut errors, limit, kind, &path);
        let bounds_storage = limit.at("/min/storage").is_some() || limit.at("/max/storage").is_some();
        if kind == "PersistentVolumeClaim" && !bounds_storage {
            let detail = "either minimum or maximum storage value is required, but neither was provided";
            errors.add(FieldError::required(path.child("limits"), detail));
        }

        for (name, quantities) in resources {
            let constraints = LimitRangeConstraints { name, path: &path, quantities };
            constraints.validate_order(&mut errors);
            constraints.validate_ratio(&mut errors);
            constraints.validate_overcommit(&mut errors);
        }
    }
    errors.0
}

fn validate_limit_type(errors: &mut ErrorList, kind: &str, path: &FieldPath<'_>) {
    let messages = names::label_key(kind);
    let standard = ["Pod", "Container", "PersistentVolumeClaim"];
    if messages.is_empty() && !kind.contains('/') && !standard.contains(&kind) {
        let detail = "must be a standard limit type or fully qualified";
        errors.add(FieldError::invalid(path, kind, detail));
    }
    errors.add_invalid(path, kind, messages);
}

/// Validates the resource names of a `LimitRangeItem`, and returns its quantities by resource.
fn parse_limit_quantities<'v>(
    errors: &mut ErrorList,
    limit: &'v Value,
    kind: &str,
    path: &FieldPath<'_>,
) -> BTreeMap<&'v str, QuantitiesByField> {
    let mut resources: BTreeMap<&str, QuantitiesByField> = BTreeMap::new();
    for list in ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"] {
        let Some(amounts) = limit.get(list).and_then(Value::as_object).filter(|list| !list.is_empty()) else {
            continue;
        };
        if kind == "Pod" && list.starts_with("default") {
            let detail = "may not be specified when `type` is 'Pod'";
            errors.add(FieldError::forbidden(path.child(list), detail));
            continue;
        }

        for (name, amount) in amounts {
            let path = path.child(list).key(name);
            match kind {
                "Pod" | "Container" => validate_container_resource_name(errors, name, &path),
                _ => validate_resource_name(errors, name, &path),
            }
            if let Some(amount) = parse_quantity(amount) {
                resources.entry(name.as_str()).or_default().insert(list, amount);
            }
        }
    }
    resources
}

/// One resource's quantities in the fields of a `LimitRangeItem`, such as `min` and `max`.
type QuantitiesByField = BTreeMap<&'static str, Quantity>;

/// The constraints that a `LimitRangeItem` puts on one resource.
struct LimitRangeConstraints<'a> {
    name: &'a str,
    /// The path of the `LimitRangeItem`.
    path: &'a FieldPath<'a>,
    quantities: QuantitiesByField,
}

impl LimitRangeConstraints<'_> {
    /// Validates that `min <= defaultRequest <= default <= max`, for each pair that is set.
    fn validate_order(&self, errors: &mut ErrorList) {
        if let Some((min, max)) = self.pair("min", "max")
            && min > max
        {
            self.reject(errors, "min", min, format!("min value {min} is greater than max value {max}"));
        }

        if let Some((min, request)) = self.pair("min", "defaultRequest")
            && min > request
        {
            let detail = format!("min value {min} is greater than default request value {request}");
            self.reject(errors, "defaultRequest", request, detail);
        }
        if let Some((request, max)) = self.pair("defaultRequest", "max")
            && request > max
        {
            let detail = format!("default request value {request} is greater than max value {max}");
            self.reject(errors, "defaultRequest", request, detail);
        }
        if let Some((request, limit)) = self.pair("defaultRequest", "default")
            && request > limit
        {
            let detail =
                format!("default request value {request} is greater than default limit value {limit}");
            self.reject(errors, "defaultRequest", request, detail);
        }

        // These two errors show the bound as the invalid value, not the default limit.
        if let Some((min, limit)) = self.pair("min", "default")
            && min > limit
        {
            let detail = format!("min value {min} is greater than default value {limit}");
            self.reject(errors, "default", min, detail);
        }
        if let Some((limit, max)) = self.pair("default", "max")
            && limit > max
        {
            let detail = format!("default value {limit} is greater than max value {max}");
            self.reject(errors, "default", max, detail);
        }
    }

    /// Validates that `1 <= maxLimitRequestRatio <= max / min`.
    fn validate_ratio(&self, errors: &mut ErrorList) {
        const FIELD: &str = "maxLimitRequestRatio";
        let Some(&ratio) = self.quantities.get(FIELD) else { return };

        if to_f64(ratio) < 1.0 {
            self.reject(errors, FIELD, ratio, format!("ratio {ratio} is less than 1"));
        }
        if let Some((min, max)) = self.pair("min", "max") {
            let max_ratio = to_f64(max) / to_f64(min);
            if to_f64(ratio) > max_ratio {
                let detail = format!("ratio {ratio} is greater than max/min = {max_ratio:.6}");
                self.reject(errors, FIELD, ratio, detail);
            }
        }
    }

    /// Validates that the default request equals the default limit if the resource cannot be overcommitted.
    fn validate_overcommit(&self, errors: &mut ErrorList) {
        let name = self.name;
        if !is_overcommit_allowed(name)
            && let Some((limit, request)) = self.pair("default", "defaultRequest")
            && limit != request
        {
            let detail =
                format!("default value {limit} must equal to defaultRequest value {request} in {name}");
            self.reject(errors, "defaultRequest", request, detail);
        }
    }

    /// Returns the quantities in two fields, if both are set.
    fn pair(&self, first: &str, second: &str) -> Option<(Quantity, Quantity)> {
        Some((*self.quantities.get(first)?, *self.quantities.get(second)?))
    }

    fn reject(&self, errors: &mut ErrorList, field: &str, amount: Quantity, detail: String) {
        errors.add(FieldError::invalid(self.path.child(field).key(self.name), amount.to_string(), detail));
    }
}

#[expect(clippy::cast_precision_loss, reason = "upstream compares ratios as floating-point numbers too")]
fn to_f64(amount: Quantity) -> f64 {
    amount.nanos() as f64 / 1e9
}

//! Emulates Go's handling of zero values. Upstream round-trips objects through Go types, so `tty: false` is
//! omitted, `suspend: false` (a pointer) is kept, and `status` appears even if the client sent none.

use serde_json::{Map, Value};

use super::node::{Definition, Type};
use crate::budget::{MemoryCost, spend};
use crate::pointer::map_key;

/// How Go's JSON encoder treats a field that is absent or holds its type's zero value.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ZeroValuePolicy {
    /// Absent and zero values are both omitted (`omitempty`).
    Omitted,
    /// A zero value is kept, because it differs from unset (a pointer with `omitempty`).
    Kept,
    /// Absent and zero values are both written as the zero value.
    Written,
    /// A zero value is kept, and an absent one is written as `null`.
    Null,
}

impl ZeroValuePolicy {
    /// Returns whether a field with this value is serialized rather than omitted. The value must match the type.
    pub(super) fn keeps(self, ty: &Type, value: &Value) -> bool {
        match (self, value) {
            (_, Value::Null) => false,
            (Self::Omitted, _) => !is_zero(value),
            // Go distinguishes nil from empty lists and maps, but an empty one is read back from storage as nil.
            (Self::Written, Value::Array(list)) => !list.is_empty(),
            (Self::Written, Value::Object(map)) => !map.is_empty() || !matches!(ty, Type::Map(_)),
            _ => true,
        }
    }
}

fn is_zero(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Bool(flag) => !flag,
        Value::Number(number) => number.as_f64() == Some(0.0),
        Value::String(text) => text.is_empty(),
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
    }
}

/// Returns the zero value of a type as Go serializes it.
pub(super) fn zero_value(ty: &Type) -> Value {
    match ty {
        Type::String => "".into(),
        Type::Bool => false.into(),
        Type::Int32 | Type::Int64 | Type::Number | Type::IntOrString => 0.into(),
        Type::Quantity => "0".into(),
        Type::Struct(definition) => match &definition.scalar {
            Some(scalar) => zero_value(scalar),
            None => {
                let mut map = Map::new();
                definition.fill_zero_values(&mut map);
                Value::Object(map)
            }
        },
        Type::Bytes
        | Type::Time
        | Type::MicroTime
        | Type::Object
        | Type::Any
        | Type::List(_)
        | Type::Map(_) => Value::Null,
    }
}

impl Definition {
    /// Adds the missing fields that Go always serializes, until the [budget](crate::budget) runs out.
    pub(super) fn fill_zero_values(&self, map: &mut Map<String, Value>) {
        for (zero, property) in self.zero_policies().iter().zip(&self.properties) {
            let is_missing = || !map.contains_key(map_key(&property.name));
            let value = match zero {
                ZeroValuePolicy::Written if is_missing() => zero_value(&property.schema.ty),
                ZeroValuePolicy::Null if is_missing() => Value::Null,
                _ => continue,
            };
            if !spend(MemoryCost::key(map.len(), property.name.len())) {
                return;
            }
            map.insert(property.name.clone(), value);
        }
    }

    /// Returns the value that a field is serialized with when unset, or `None` if it is omitted.
    pub fn value_when_unset(&self, name: &str) -> Option<Value> {
        match self.field(name)? {
            (property, ZeroValuePolicy::Written) => Some(zero_value(&property.schema.ty)),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::schema::{FieldValidation, builtin};

    use super::*;

    #[track_caller]
    fn check(definition: &str, given: Value, expected: Value) {
        let definition = builtin(crate::Level::V1_35, &format!("io.k8s.api.{definition}")).unwrap();
        let mut value = given;
        definition.check(&mut value, &[], FieldValidation::Strict).unwrap();
        assert_eq!(value, expected);
        definition.check(&mut value, &[], FieldValidation::Strict).unwrap();
        assert_eq!(value, expected, "a second time");
    }

    #[test]
    fn zero_values_are_serialized_like_upstream() {
        // Covers null, zero scalars, empty lists and maps, pointer fields, and fields of list elements.
        check(
            "core.v1.PodSpec",
            json!({
                "hostNetwork": false, "hostname": "", "tolerations": [], "nodeSelector": {}, "volumes": null,
                "affinity": {}, "runtimeClassName": "", "priority": 0,
                "containers": [{"tty": false, "env": [{"name": "a", "value": ""}], "livenessProbe": null}],
            }),
            json!({
                "affinity": {}, "runtimeClassName": "", "priority": 0,
                "containers": [{"name": "", "env": [{"name": "a"}], "resources": {}}],
            }),
        );
        // Struct fields and fields without `omitempty` are always present.
        check("apps.v1.Deployment", json!({"status": null}), {
            let template = json!({"metadata": {}, "spec": {"containers": null}});
            json!({"metadata": {}, "spec": {"selector": null, "strategy": {}, "template": template}, "status": {}})
        });
        check("rbac.v1.ClusterRole", json!({"rules": []}), json!({"metadata": {}, "rules": null}));
        check(
            "core.v1.PodCondition",
            json!({"type": "a", "status": "", "reason": ""}),
            json!({"type": "a", "status": "", "lastProbeTime": null, "lastTransitionTime": null}),
        );
        check("core.v1.ServicePort", json!({"port": 1, "nodePort": 0}), json!({"port": 1, "targetPort": 0}));
        check(
            "core.v1.AzureFilePersistentVolumeSource",
            json!({"secretName": "a", "shareName": "b", "readOnly": false}),
            json!({"secretName": "a", "shareName": "b", "secretNamespace": null}),
        );
    }

    #[test]
    fn pod_template_omits_null_creation_timestamp() {
        check(
            "core.v1.PodTemplateSpec",
            json!({"metadata": {"creationTimestamp": null, "name": ""}, "spec": {"containers": [{"name": "a"}]}}),
            json!({"metadata": {}, "spec": {"containers": [{"name": "a", "resources": {}}]}}),
        );
    }
}

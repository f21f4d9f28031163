//! What becomes of zeros. Upstream reads objects into Go's types and writes them again, and so `tty: false` is gone while
//! `suspend: false`, which lies behind a pointer, stays, and `status` is there although nobody wrote one.

use serde_json::{Map, Value};

use super::node::{Definition, Type};
use crate::budget::{Cost, spend};

/// What Go's encoder does with a field that is not there, or holds the zero of its type.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[doc(hidden)]
pub enum Zero {
    /// Both are left out.
    Omitted,
    /// A zero stays, as it says something else than nothing.
    Kept,
    /// Both are written as the zero.
    Written,
    /// A zero stays, and nothing is written as `null`.
    Null,
}

impl Zero {
    /// Whether a value that fits the type stays where it is.
    pub(super) fn keeps(self, ty: &Type, value: &Value) -> bool {
        match (self, value) {
            (_, Value::Null) => false,
            (Self::Omitted, _) => !is_zero(value),
            // Lists and maps have two zeros, and only one of them survives being stored.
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

/// The zero of a type as Go writes it.
pub(super) fn zero(ty: &Type) -> Value {
    match ty {
        Type::String => "".into(),
        Type::Bool => false.into(),
        Type::Int32 | Type::Int64 | Type::Number | Type::IntOrString => 0.into(),
        Type::Quantity => "0".into(),
        Type::Struct(definition) => match &definition.scalar {
            Some(scalar) => zero(scalar),
            None => {
                let mut map = Map::new();
                definition.complete(&mut map);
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
    /// Adds the fields that are always written and are not there, as far as the [budget](crate::budget) goes.
    pub(super) fn complete(&self, map: &mut Map<String, Value>) {
        for (at, property) in self.properties.iter().enumerate() {
            let value = match self.zero(at) {
                Zero::Written if !map.contains_key(&property.name) => zero(&property.schema.ty),
                Zero::Null if !map.contains_key(&property.name) => Value::Null,
                _ => continue,
            };
            if !spend(Cost::key(map.len(), property.name.len())) {
                return;
            }
            map.insert(property.name.clone(), value);
        }
    }

    /// What an object says in this field when nobody says anything; `None`: it is left out.
    #[doc(hidden)]
    pub fn initial(&self, name: &str) -> Option<Value> {
        let (property, kind) = self.field(name)?;
        (kind == Zero::Written).then(|| zero(&property.schema.ty))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use crate::schema::{FieldValidation, builtin};

    use super::*;

    #[track_caller]
    fn check(definition: &str, given: Value, expected: Value) {
        let definition = builtin(&format!("io.k8s.api.{definition}")).unwrap();
        let mut value = given;
        definition.check(&mut value, &[], FieldValidation::Strict).unwrap();
        assert_eq!(value, expected);
        definition.check(&mut value, &[], FieldValidation::Strict).unwrap();
        assert_eq!(value, expected, "a second time");
    }

    #[test]
    fn zeros_are_written_as_upstream_writes_them() {
        // Nothing, the zero of a scalar, of a list, of a map; behind a pointer; in elements of lists.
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
        // Structures are always there, and so is what upstream's types do not leave out.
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
    fn the_time_of_a_template_is_not_shown() {
        check(
            "core.v1.PodTemplateSpec",
            json!({"metadata": {"creationTimestamp": null, "name": ""}, "spec": {"containers": [{"name": "a"}]}}),
            json!({"metadata": {}, "spec": {"containers": [{"name": "a", "resources": {}}]}}),
        );
    }
}

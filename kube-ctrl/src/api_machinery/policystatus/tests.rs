use super::schema::type_from_document;
use super::{MatchedKind, matched_resources, type_check};
use k8s_openapi::api::admissionregistration::v1::ValidatingAdmissionPolicySpec;
use serde_json::{Value, json};

fn spec(validations: Value) -> ValidatingAdmissionPolicySpec {
    let rule = json!({"apiGroups": ["apps"], "apiVersions": ["v1"], "operations": ["*"], "resources": ["deployments", "deployments/scale"]});
    let spec = json!({
        "matchConstraints": {"resourceRules": [rule]},
        "validations": validations,
        "variables": [{"name": "size", "expression": "object.spec.replicas"}],
    });
    serde_json::from_value(spec).unwrap()
}

/// Returns an OpenAPI v3 document like those that the API server publishes.
fn document() -> Value {
    let kind = json!([{"group": "apps", "version": "v1", "kind": "Deployment"}]);
    let spec = json!({"type": "object", "properties": {
        "replicas": {"type": "integer", "format": "int32"},
        "again": {"allOf": [{"$ref": "#/components/schemas/spec"}], "default": {}},
        "port": {"oneOf": [{"type": "integer"}, {"type": "string"}], "format": "int-or-string"},
    }});
    let deployment = json!({"type": "object", "x-kubernetes-group-version-kind": kind,
        "properties": {"spec": {"$ref": "#/components/schemas/spec"}}});
    json!({"components": {"schemas": {"deployment": deployment, "spec": spec}}})
}

#[test]
fn policy_expressions_are_type_checked_against_schema() {
    let kind = kube::core::GroupVersionKind::gvk("apps", "v1", "Deployment");
    let object_type = type_from_document(&document(), &kind).unwrap();
    let subjects = [MatchedKind { name: "apps/v1, Kind=Deployment".into(), object_type }];
    let check = |expression: &str, message: Option<&str>| {
        let spec = spec(json!([{"expression": expression, "messageExpression": message}]));
        let warnings = type_check(&spec, &subjects, None);
        warnings.into_iter().map(|warning| (warning.field_ref, warning.warning)).collect::<Vec<_>>()
    };
    assert_eq!(check("object.spec.again.again.replicas > 1 && object.spec.port == 'a'", None), []);
    assert_eq!(check("variables.size > 1 && object.metadata.name != '' && request.dryRun", None), []);
    let warnings = check("object.spec.replicas > '1'", Some("'wants ' + object.spec.replicas"));
    let [(first, why), (second, other)] = warnings.as_slice() else { panic!("{warnings:?}") };
    assert_eq!(
        (first.as_str(), second.as_str()),
        ("spec.validations[0].expression", "spec.validations[0].messageExpression")
    );
    assert!(why.starts_with("apps/v1, Kind=Deployment: ERROR: <input>:1:22: "), "{why}");
    assert!(why.contains("found no matching overload for '_>_' applied to '(int, string)'"), "{why}");
    assert!(other.contains("found no matching overload for '_+_' applied to '(string, int)'"), "{other}");
}

#[test]
fn policy_type_checking_skips_wildcards_and_subresources() {
    let mut spec = spec(json!([]));
    assert_eq!(matched_resources(&spec).len(), 1, "no subresource");
    let rules = spec.match_constraints.as_mut().unwrap().resource_rules.as_mut().unwrap();
    rules[0].api_groups = Some(vec!["*".into()]);
    assert!(matched_resources(&spec).is_empty());
}

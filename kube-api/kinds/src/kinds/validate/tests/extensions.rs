//! Validation tests for kinds that extend or configure the API server: admission, flow control, Service IPs
//! and `APIService`.

use kube_api_schema::Level::V1_35;
use serde_json::{Value, json};

use crate::kinds::Kinds;

/// Defaults and validates an object, and asserts that the errors start with the `expected` prefixes.
#[track_caller]
fn check(group: &str, plural: &str, name: &str, mut object: Value, expected: &[&str]) {
    let version = if plural.starts_with("mutatingadmission") { "v1beta1" } else { "v1" };
    let kind = Kinds::at(V1_35).find(group, version, plural).unwrap();
    object["metadata"] = json!({"name": name});
    kind.schema.check(&mut object, &[], kube_api_schema::schema::FieldValidation::Strict).unwrap();
    kind.default(&mut object);
    let found: Vec<_> = kind.rules.validate(&object).iter().map(ToString::to_string).collect();
    assert_eq!(found.len(), expected.len(), "{found:#?}");
    for (found, expected) in found.iter().zip(expected) {
        assert!(found.starts_with(expected), "{found}\n{expected}");
    }
}

const ADMISSION_REGISTRATION_GROUP: &str = "admissionregistration.k8s.io";

fn webhook(edit: impl Fn(&mut Value)) -> Value {
    let rule =
        json!({"operations": ["CREATE"], "apiGroups": [""], "apiVersions": ["v1"], "resources": ["pods"]});
    let mut webhook = json!({
        "name": "a.b.c", "sideEffects": "None", "admissionReviewVersions": ["v1"], "rules": [rule],
        "clientConfig": {"service": {"name": "s", "namespace": "n", "path": "/a/b"}},
    });
    edit(&mut webhook);
    json!({"webhooks": [webhook]})
}

#[test]
fn webhook_rules_and_client_config_are_validated() {
    let check = |edit: fn(&mut Value), expected: &[&str]| {
        for plural in ["mutatingwebhookconfigurations", "validatingwebhookconfigurations"] {
            check(ADMISSION_REGISTRATION_GROUP, plural, "w", webhook(edit), expected);
        }
    };
    check(|_| (), &[]);
    check(
        |w| w["name"] = "a.b".into(),
        &["webhooks[0].name: Invalid value: \"a.b\": should be a domain with at least three"],
    );
    check(
        |w| w["sideEffects"] = "Some".into(),
        &[
            "webhooks[0].sideEffects: Unsupported value: \"Some\": supported values: \"None\", \"NoneOnDryRun\"",
        ],
    );
    check(
        |w| w["clientConfig"] = json!({"url": "http://u@h?x"}),
        &[
            "webhooks[0].clientConfig.url: Invalid value: \"http\": 'https' is the only allowed URL scheme; desired format",
            "webhooks[0].clientConfig.url: Invalid value: \"u\": user information is not permitted in the URL",
            "webhooks[0].clientConfig.url: Invalid value: \"x\": query parameters are not permitted in the URL",
        ],
    );
    check(
        |w| w["clientConfig"]["url"] = "https://h".into(),
        &["webhooks[0].clientConfig: Required value: exactly one of url or service is required"],
    );
    check(
        |w| w["admissionReviewVersions"] = json!(["v2", "v2"]),
        &[
            "webhooks[0].admissionReviewVersions[1]: Invalid value: \"v2\": duplicate version",
            "webhooks[0].admissionReviewVersions: Invalid value: [\"v2\",\"v2\"]: must include at least one of v1, v1beta1",
        ],
    );
    check(
        |w| w["rules"][0]["resources"] = json!(["pods/*", "pods/status", "*/*"]),
        &[
            "webhooks[0].rules[0].resources[1]: Invalid value: \"pods/status\": if 'pods/*' is present, must not specify pods/status",
            "webhooks[0].rules[0].resources: Invalid value: [\"pods/*\",\"pods/status\",\"*/*\"]: if '*/*' is present",
        ],
    );
    check(
        |w| w["matchConditions"] = json!([{"name": "", "expression": " "}]),
        &[
            "webhooks[0].matchConditions[0].expression: Required value",
            "webhooks[0].matchConditions[0].name: Required value",
        ],
    );
}

#[test]
fn admission_policies_and_bindings_are_validated() {
    let rule = json!({"operations": ["DELETE"], "apiGroups": ["apps"], "apiVersions": ["v1"], "resources": ["deployments"]});
    let constraints = json!({"resourceRules": [rule]});
    let policy = |spec: Value| json!({"spec": spec});
    let good = json!({"matchConstraints": constraints, "validations": [{"expression": "true"}]});
    check(ADMISSION_REGISTRATION_GROUP, "validatingadmissionpolicies", "p", policy(good.clone()), &[]);
    let mut bad = good.clone();
    bad["variables"] = json!([{"name": "in", "expression": "1"}]);
    bad["validations"] = json!([{"expression": "", "message": "a\nb", "reason": "Why"}]);
    check(
        ADMISSION_REGISTRATION_GROUP,
        "validatingadmissionpolicies",
        "p",
        policy(bad),
        &[
            "spec.variables[0].name: Invalid value: \"in\": must be a valid CEL identifier",
            "spec.validations[0].expression: Required value: expression is not specified",
            "spec.validations[0].message: Invalid value: \"a\\nb\": must not contain line breaks",
            "spec.validations[0].reason: Unsupported value: \"Why\"",
        ],
    );
    check(
        ADMISSION_REGISTRATION_GROUP,
        "validatingadmissionpolicies",
        "p",
        policy(json!({})),
        &[
            "spec.matchConstraints: Required value",
            "spec.validations: Required value: validations or auditAnnotations must contain at least one item",
            "spec.auditAnnotations: Required value: validations or auditAnnotations must contain at least one item",
        ],
    );
    let mutation = json!({"patchType": "JSONPatch", "applyConfiguration": {"expression": "x"}});
    let mutating =
        json!({"matchConstraints": constraints, "mutations": [mutation], "reinvocationPolicy": "Never"});
    check(
        ADMISSION_REGISTRATION_GROUP,
        "mutatingadmissionpolicies",
        "p",
        policy(mutating),
        &[
            "spec.matchConstraints.resourceRules.operations: Unsupported value: \"DELETE\"",
            "spec.mutations[0].applyConfiguration: Invalid value: \"{applyConfiguration}\": must not be specified when patchType is JSONPatch",
            "spec.mutations[0].jsonPatch: Required value: must be specified when patchType is JSONPatch",
        ],
    );
    let binding = json!({"policyName": "p", "paramRef": {"name": "a", "selector": {}}, "validationActions": ["Deny", "Warn"]});
    check(
        ADMISSION_REGISTRATION_GROUP,
        "validatingadmissionpolicybindings",
        "b",
        policy(binding),
        &[
            "spec.paramRef.name: Forbidden: name and selector are mutually exclusive",
            "spec.paramRef.selector: Forbidden: name and selector are mutually exclusive",
            "spec.paramRef.parameterNotFoundAction: Required value",
            "spec.validationActions: Invalid value: [\"Deny\",\"Warn\"]: must not contain both Deny and Warn",
        ],
    );
}

#[test]
fn flow_schema_subjects_and_rules_are_validated() {
    const GROUP: &str = "flowcontrol.apiserver.k8s.io";
    let all = json!({"verbs": ["*"], "apiGroups": ["*"], "resources": ["*"], "namespaces": ["*"]});
    let schema = |subject: Value, rule: Value| {
        let rules = json!([{"subjects": [subject], "resourceRules": [rule]}]);
        json!({"spec": {"priorityLevelConfiguration": {"name": "l"}, "rules": rules}})
    };
    let group = json!({"kind": "Group", "group": {"name": "g"}});
    check(GROUP, "flowschemas", "s", schema(group.clone(), all.clone()), &[]);
    check(
        GROUP,
        "flowschemas",
        "s",
        schema(json!({"kind": "User", "group": {"name": "g"}}), all.clone()),
        &[
            "spec.rules[0].subjects[0].group: Forbidden: group is forbidden when subject kind is not 'Group'",
            "spec.rules[0].subjects[0].user: Required value: user is required when subject kind is 'User'",
        ],
    );
    let mut some = all;
    some["verbs"] = json!(["get", "look"]);
    some["namespaces"] = json!([]);
    check(
        GROUP,
        "flowschemas",
        "s",
        schema(group, some),
        &[
            "spec.rules[0].resourceRules[0].verbs: Unsupported value: [\"get\",\"look\"]: supported values: \"create\"",
            "spec.rules[0].resourceRules[0].namespaces: Required value: resource rules that are not cluster scoped",
        ],
    );
}

#[test]
fn priority_level_hand_size_and_type_are_validated() {
    const GROUP: &str = "flowcontrol.apiserver.k8s.io";
    let level = |queuing: Value| json!({"spec": {"type": "Limited", "limited": {"limitResponse": {"type": "Queue", "queuing": queuing}}}});
    check(GROUP, "prioritylevelconfigurations", "l", level(json!({})), &[]);
    check(
        GROUP,
        "prioritylevelconfigurations",
        "l",
        level(json!({"queues": 4})),
        &[
            "spec.limited.limitResponse.queuing.handSize: Invalid value: 8: should not be greater than queues (4)",
        ],
    );
    check(
        GROUP,
        "prioritylevelconfigurations",
        "l",
        level(json!({"queues": 1_000_000})),
        &[
            "spec.limited.limitResponse.queuing.handSize: Invalid value: 8: required entropy bits of deckSize 1000000 and handSize 8 should not be greater than 60",
        ],
    );
    check(
        GROUP,
        "prioritylevelconfigurations",
        "exempt",
        json!({"spec": {"type": "Limited"}}),
        &[
            "spec.type: Invalid value: \"Limited\": must be 'Exempt' if and only if `name` is 'exempt'",
            "spec.limited: Required value: must not be empty when type is Limited",
        ],
    );
}

#[test]
fn ip_address_and_service_cidr_must_be_canonical() {
    const GROUP: &str = "networking.k8s.io";
    let address = json!({"spec": {"parentRef": {"resource": "services", "namespace": "n", "name": "s"}}});
    for (name, expected) in [
        ("10.0.0.1", &[][..]),
        ("fd00::1", &[]),
        ("10.0.0.01", &["metadata.name: Invalid value: \"10.0.0.01\": must not have leading 0s"]),
        ("FD00::1", &["metadata.name: Invalid value: \"FD00::1\": must be in canonical form (\"fd00::1\")"]),
        ("a", &["metadata.name: Invalid value: \"a\": must be a valid IP address"]),
    ] {
        check(GROUP, "ipaddresses", name, address.clone(), expected);
    }
    for (ranges, expected) in [
        (json!(["10.0.0.0/8", "fd00::/64"]), &[][..]),
        (json!([]), &["spec.cidrs: Required value: at least one CIDR required"]),
        (
            json!(["10.1.0.0/8"]),
            &[
                "spec.cidrs[0]: Invalid value: \"10.1.0.0/8\": must not have bits set beyond the prefix length",
            ],
        ),
        (
            json!(["10.0.0.0/8", "11.0.0.0/8"]),
            &["spec.cidrs: Invalid value: [\"10.0.0.0/8\",\"11.0.0.0/8\"]: may specify no more than one IP"],
        ),
    ] {
        check(GROUP, "servicecidrs", "c", json!({"spec": {"cidrs": ranges}}), expected);
    }
}

#[test]
fn api_service_name_must_match_version_and_group() {
    const GROUP: &str = "apiregistration.k8s.io";
    let service = |spec: Value| {
        let mut object = json!({"spec": {"group": "a.b", "version": "v1", "groupPriorityMinimum": 1, "versionPriority": 1}});
        object["spec"].as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
        object
    };
    check(GROUP, "apiservices", "v1.a.b", service(json!({"service": {"name": "s", "namespace": "n"}})), &[]);
    check(
        GROUP,
        "apiservices",
        "v2.a.b",
        service(json!({"versionPriority": 0, "insecureSkipTLSVerify": true})),
        &[
            "metadata.name: Invalid value: \"v2.a.b\": must be `spec.version+\".\"+spec.group`: \"v1.a.b\"",
            "spec.versionPriority: Invalid value: 0: must be positive and less than 1000",
            "spec.insecureSkipTLSVerify: Invalid value: true: local APIServices may not have insecureSkipTLSVerify",
        ],
    );
}

use serde_json::{Value, json};

use super::aggregate::pending_aggregations;
use super::covers::{format_rules, uncovered_rules};
use super::*;
use crate::catalog::view::WatchedObjects;
use crate::policy::auth::Request;

fn build_index(objects: &[(&str, Value)]) -> RbacIndex {
    let mut all = WatchedObjects::new(KINDS);
    for (plural, object) in objects {
        all.add((GROUP, plural), object.clone());
    }
    RbacIndex::new(&all)
}

fn role(namespace: &str, name: &str, rules: Value) -> Value {
    json!({"metadata": {"namespace": namespace, "name": name}, "rules": rules})
}

fn binding(namespace: &str, name: &str, role: [&str; 2], subjects: Value) -> Value {
    let role = json!({"apiGroup": GROUP, "kind": role[0], "name": role[1]});
    json!({"metadata": {"namespace": namespace, "name": name}, "roleRef": role, "subjects": subjects})
}

fn authorize(index: &RbacIndex, user: &User, request: &str) -> Decision {
    // A test request is written as `verb group resource namespace name`, with `-` for an empty value, or as
    // `verb path`.
    let words: Vec<&str> = request.split(' ').map(|word| if word == "-" { "" } else { word }).collect();
    let request = match words.as_slice() {
        [verb, path] => Request::of_path(user, verb, path),
        [verb, group, resource, namespace, name] => {
            let (resource, part) = resource.split_once('/').unwrap_or((resource, ""));
            Request::of_resource(user, verb, [group, resource, part], namespace, name)
        }
        other => panic!("{other:?}"),
    };
    index.authorize(&request)
}

#[test]
fn rbac_rule_matches_verbs_resources_names_and_urls() {
    let rules = json!([
        {"verbs": ["get"], "apiGroups": [""], "resources": ["pods", "pods/log", "*/scale"]},
        {"verbs": ["*"], "apiGroups": ["apps"], "resources": ["*"]},
        {"verbs": ["update"], "apiGroups": ["*"], "resources": ["secrets"], "resourceNames": ["s"]},
        {"verbs": ["get"], "nonResourceURLs": ["/a", "/b/*"]},
        {"verbs": null, "apiGroups": null, "resources": null},
    ]);
    let subjects = json!([{"kind": "User", "name": "u"}]);
    let index = build_index(&[
        ("clusterroles", role("", "r", rules)),
        ("clusterrolebindings", binding("", "b", ["ClusterRole", "r"], subjects)),
    ]);
    let user = User::new("u", [] as [&str; 0]);
    for (request, expected) in [
        ("get - pods n x", true),
        ("list - pods n -", false),
        ("get - pods/log n x", true),
        ("get - pods/exec n x", false),
        ("get - pods/scale n x", true),
        ("get - scale n x", false),
        ("get x pods n x", false),
        ("delete apps deployments n x", true),
        ("delete apps deployments/status n x", true),
        ("update - secrets n s", true),
        ("update - secrets n t", false),
        ("update - secrets n -", false),
        ("get /a", true),
        ("get /a/b", false),
        ("get /b/c/d", true),
        ("get /b", false),
        ("post /a", false),
    ] {
        assert_eq!(authorize(&index, &user, request).is_allowed(), expected, "{request}");
    }
}

#[test]
fn rbac_binding_applies_only_to_its_subjects_and_scope() {
    let rules = || json!([{"verbs": ["get"], "apiGroups": [""], "resources": ["pods"]}]);
    let subjects = json!([
        {"kind": "User", "name": "u"}, {"kind": "Group", "name": "g"}, {"kind": "ServiceAccount", "name": "s"},
        {"kind": "ServiceAccount", "name": "t", "namespace": "m"},
    ]);
    let index = build_index(&[
        ("clusterroles", role("", "all", rules())),
        ("roles", role("n", "some", rules())),
        ("rolebindings", binding("n", "b", ["Role", "some"], subjects.clone())),
        ("rolebindings", binding("o", "b", ["ClusterRole", "all"], subjects)),
        ("rolebindings", binding("p", "b", ["Role", "some"], json!([{"kind": "User", "name": "u"}]))),
        (
            "clusterrolebindings",
            binding("", "b", ["ClusterRole", "gone"], json!([{"kind": "User", "name": "u"}])),
        ),
        ("clusterrolebindings", json!({"metadata": {"name": "broken"}, "roleRef": 1})),
    ]);
    let user = |name: &str, group: &str| User::new(name, [group]);
    let allowed =
        |user: &User, namespace| authorize(&index, user, &format!("get - pods {namespace} x")).is_allowed();
    for (user, places) in [
        (user("u", "x"), "no"),
        (user("x", "g"), "no"),
        (user("g", "u"), ""),
        (user("system:serviceaccount:n:s", "x"), "n"),
        (user("system:serviceaccount:o:s", "x"), "o"),
        (user("system:serviceaccount:m:t", "x"), "no"),
    ] {
        for place in ["n", "o", "p", "-"] {
            assert_eq!(allowed(&user, place), places.contains(place), "{} in {place}", user.name);
        }
    }
    let decision = authorize(&index, &user("u", "x"), "get - pods n x");
    assert_eq!(decision.reason(), r#"RBAC: allowed by RoleBinding "b/n" of Role "some" to User "u""#);
    let decision = authorize(&index, &user("u", "x"), "get - pods p x");
    let expected = r#"RBAC: [clusterrole.rbac.authorization.k8s.io "gone" not found, role.rbac.authorization.k8s.io "some" not found]"#;
    assert_eq!(decision.reason(), expected);
}

#[test]
fn rbac_coverage_check_reports_missing_permissions() {
    let own = [
        PolicyRule::new(["get", "list"], [""], ["pods"]),
        PolicyRule::new(["create"], [""], ["*/scale", "secrets"]),
        PolicyRule { resource_names: vec!["a".to_owned()], ..PolicyRule::new(["get"], [""], ["secrets"]) },
        PolicyRule::of_urls(["get"], ["/a/*"]),
    ];
    let named = |name: &str| PolicyRule {
        resource_names: vec![name.to_owned()],
        ..PolicyRule::new(["get"], [""], ["secrets"])
    };
    let cases = [
        (PolicyRule::new(["list", "get"], [""], ["pods"]), ""),
        (PolicyRule::new(["create"], [""], ["pods/scale"]), ""),
        (PolicyRule::of_urls(["get"], ["/a/b"]), ""),
        (named("a"), ""),
        (named("b"), r#"{APIGroups:[""], Resources:["secrets"], ResourceNames:["b"], Verbs:["get"]}"#),
        (
            PolicyRule::new(["get"], [""], ["secrets"]),
            r#"{APIGroups:[""], Resources:["secrets"], Verbs:["get"]}"#,
        ),
        (
            PolicyRule::new(["get", "watch", "delete"], [""], ["pods"]),
            r#"{APIGroups:[""], Resources:["pods"], Verbs:["watch" "delete"]}"#,
        ),
        (PolicyRule::of_urls(["get"], ["/a"]), r#"{NonResourceURLs:["/a"], Verbs:["get"]}"#),
    ];
    for (wanted, expected) in cases {
        assert_eq!(
            format_rules(&uncovered_rules(&own, std::slice::from_ref(&wanted)).unwrap()),
            expected,
            "{wanted:?}"
        );
    }
    let many: Vec<String> = (0..40).map(|n| n.to_string()).collect();
    assert!(uncovered_rules(&own, &[PolicyRule::new(&many, &many, &many)]).is_err());
}

#[test]
fn aggregated_cluster_role_gets_union_of_selected_rules() {
    let rule = |verb: &str| json!({"verbs": [verb], "apiGroups": [""], "resources": ["pods"]});
    let part = |name: &str, label: &str, rules: Value| json!({"metadata": {"name": name, "labels": {label: "true"}}, "rules": rules});
    let sum = |name: &str, label: &str, of: &str| {
        let mut role = part(name, label, json!([rule("stale")]));
        role["aggregationRule"] = json!({"clusterRoleSelectors": [{"matchLabels": {of: "true"}}]});
        role
    };
    // Role `a` aggregates `b`, which is itself aggregated and sorts after it.
    let roles = [
        sum("a", "x", "to-a"),
        sum("b", "to-a", "to-b"),
        part("c", "to-b", json!([rule("get"), rule("get")])),
        part("d", "to-b", json!([rule("list")])),
    ];
    let found = pending_aggregations(roles.iter());
    let expected = json!([rule("get"), rule("list")]);
    assert_eq!(found.iter().map(|due| due.name.as_str()).collect::<Vec<_>>(), ["a", "b"]);
    assert!(found.iter().all(|due| json!(due.rules) == expected), "{found:?}");
    let mut settled = roles;
    for role in &mut settled[..2] {
        role["rules"] = expected.clone();
    }
    assert_eq!(pending_aggregations(settled.iter()), []);
}

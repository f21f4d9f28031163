use super::*;

#[track_caller]
fn check(mut spec: Value, old: Option<Value>, expected: Result<Value, &str>) {
    let done = init_ip_families(&mut spec, old.as_ref(), &["IPv4"]);
    let found = done.map(|()| json!([spec["ipFamilyPolicy"], spec["ipFamilies"]]));
    assert_eq!(found.map_err(|errors| errors[0].to_string()), expected.map_err(str::to_owned));
}

#[test]
fn service_ip_families_default_to_cluster_family() {
    let single = || Ok(json!([SINGLE, ["IPv4"]]));
    check(json!({"type": "ClusterIP"}), None, single());
    check(json!({"type": "ClusterIP", "clusterIPs": ["None"], "selector": {"a": "b"}}), None, single());
    check(json!({"clusterIPs": ["None"]}), None, Ok(json!([REQUIRE, ["IPv4", "IPv6"]])));
    check(json!({"type": "ExternalName"}), None, Ok(json!([null, null])));
    check(json!({"ipFamilyPolicy": PREFER}), None, Ok(json!([PREFER, ["IPv4"]])));
    check(json!({}), Some(json!({"ipFamilyPolicy": PREFER})), Ok(json!([PREFER, ["IPv4"]])));
    check(json!({}), Some(json!({"type": "ExternalName"})), single());
}

#[test]
fn stored_ip_families_are_kept_until_changed() {
    let stored = json!({"ipFamilyPolicy": REQUIRE, "ipFamilies": ["IPv4"], "clusterIPs": ["10.0.0.1"]});
    check(stored.clone(), Some(stored.clone()), Ok(json!([REQUIRE, ["IPv4"]])));
    check(json!({}), Some(stored.clone()), Ok(json!([REQUIRE, ["IPv4"]])));
    check(
        json!({"ipFamilies": ["IPv6"], "ipFamilyPolicy": SINGLE}),
        Some(stored),
        Err("spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster"),
    );
}

#[test]
fn unconfigured_ip_family_is_rejected() {
    check(
        json!({"ipFamilies": ["IPv6"]}),
        None,
        Err("spec.ipFamilies[0]: Invalid value: \"IPv6\": not configured on this cluster"),
    );
    check(
        json!({"ipFamilyPolicy": REQUIRE}),
        None,
        Err(
            "spec.ipFamilyPolicy: Invalid value: \"RequireDualStack\": this cluster is not configured for dual-stack services",
        ),
    );
    check(
        json!({"clusterIPs": ["fd00::1"]}),
        None,
        Err("spec.clusterIPs[0]: Invalid value: [\"fd00::1\"]: IPv6 is not configured on this cluster"),
    );
}

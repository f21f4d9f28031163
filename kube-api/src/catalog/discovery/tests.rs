use super::*;

#[test]
fn discovery_lists_resources_with_subresources() {
    let list = api_resource_list(Kinds::builtin(), "apps", "v1").unwrap();
    assert_eq!(list["groupVersion"], "apps/v1");
    let find = |name: &str| {
        list["resources"].as_array().unwrap().iter().find(|r| r["name"] == name).unwrap().clone()
    };
    assert_eq!(find("deployments")["shortNames"], json!(["deploy"]));
    assert_eq!(find("deployments/scale")["group"], "autoscaling");
    assert_eq!(find("deployments/status").get("group"), None);
    assert!(api_resource_list(Kinds::builtin(), "apps", "v2").is_none());
}

#[test]
fn aggregated_discovery_lists_all_groups() {
    let core = aggregated(Kinds::builtin(), &AggregatedApis::default(), DiscoveryRoot::CoreGroup);
    assert_eq!(core["items"].as_array().unwrap().len(), 1);
    assert_eq!(core["items"][0]["versions"][0]["resources"][0]["resource"], "bindings");
    let groups = aggregated(Kinds::builtin(), &AggregatedApis::default(), DiscoveryRoot::NamedGroups);
    assert_eq!(groups["items"][0]["metadata"]["name"], "apiregistration.k8s.io");
    let listed = group_list(&Kinds::builtin().groups());
    assert_eq!(groups["items"].as_array().unwrap().len(), listed["groups"].as_array().unwrap().len());
    assert_eq!(
        find_group(&Kinds::builtin().groups(), "autoscaling").unwrap()["preferredVersion"]["version"],
        "v2"
    );
}

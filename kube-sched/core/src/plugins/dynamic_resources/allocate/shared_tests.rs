//! Tests of devices with `allowMultipleAllocations`.

use k8s_openapi::api::resource::v1::ResourceClaimStatus;
use serde_json::{Value, json};

use super::tests::{
    ALL_FEATURES, allocate, claim, describe_allocation_with, devices, request, results, slice,
};
use super::*;

fn shared_device(name: &str) -> Value {
    let policy = json!({"default": "1Gi", "validRange": {"min": "1Gi", "step": "1Gi"}});
    json!({"name": name, "allowMultipleAllocations": true, "attributes": {"name": {"string": name}},
        "capacity": {"memory": {"value": "8Gi", "requestPolicy": policy}}})
}

/// Builds a claim with one request for each amount of memory.
fn memory_claim(name: &str, amounts: &[&str], constraints: Value) -> ResourceClaim {
    let requests = amounts.iter().enumerate().map(|(index, amount)| {
        request(&format!("r{index}"), json!({"capacity": {"requests": {"memory": amount}}}))
    });
    claim(name, json!({"requests": requests.collect::<Vec<_>>(), "constraints": constraints}))
}

fn describe(devices: &Devices, amounts: &[&str], constraints: Value) -> String {
    describe_allocation_with(devices, &[memory_claim("c", amounts, constraints)], ALL_FEATURES)
}

/// Allocates a claim, stores it, and returns its allocation.
fn hold(devices: &mut Devices, name: &str, amount: &str) -> AllocationResult {
    let mut claim = memory_claim(name, &[amount], json!([]));
    let allocation =
        allocate(devices, std::slice::from_ref(&claim), ALL_FEATURES).unwrap().unwrap().remove(0);
    claim.status = Some(ResourceClaimStatus { allocation: Some(allocation.clone()), ..Default::default() });
    devices.upsert_claim(claim);
    allocation
}

#[test]
fn shared_device_is_allocated_until_capacity_is_consumed() {
    let mut devices = devices(&[slice("s", json!({"devices": [shared_device("d")]}))]);
    let [first, second] =
        [("a", "3500Mi"), ("b", "3Gi")].map(|(name, amount)| hold(&mut devices, name, amount));
    let [first, second] = [&first, &second].map(|allocation| &results(allocation)[0]);
    assert_eq!(json!(first.consumed_capacity), json!({"memory": "4Gi"}));
    assert!(first.share_id.as_ref().unwrap().len() == 36 && first.share_id != second.share_id);
    assert_eq!(describe(&devices, &["2Gi"], json!([])), "none");
    assert_eq!(describe(&devices, &["1Gi"], json!([])), "r0=d");
    devices.remove_claim("ns/a");
    assert_eq!(describe(&devices, &["5Gi"], json!([])), "r0=d");
}

#[test]
fn shared_device_search_backtracks_and_honours_distinct_attribute() {
    let devices = devices(&[slice("s", json!({"devices": [shared_device("d"), shared_device("e")]}))]);
    assert_eq!(describe(&devices, &["3Gi", "3Gi"], json!([])), "r0=d r1=d");
    assert_eq!(describe(&devices, &["3Gi", "3Gi", "5Gi", "5Gi"], json!([])), "r0=d r1=e r2=d r3=e");
    let distinct = json!([{"distinctAttribute": "gpu.example.com/name"}]);
    assert_eq!(describe(&devices, &["3Gi", "3Gi"], distinct), "r0=d r1=e");
}

#[test]
fn shared_device_consumes_counters_once() {
    let counters = json!({"c": {"value": "1"}});
    let mut list = [shared_device("d"), shared_device("e")];
    for device in list.iter_mut() {
        device["consumesCounters"] = json!([{"counterSet": "s", "counters": counters}]);
    }
    let mut devices = devices(&[slice(
        "s",
        json!({"devices": list, "sharedCounters": [{"name": "s", "counters": counters}]}),
    )]);
    assert_eq!(describe(&devices, &["4Gi", "4Gi"], json!([])), "r0=d r1=d");
    assert_eq!(describe(&devices, &["4Gi", "1Gi", "4Gi"], json!([])), "none");
    hold(&mut devices, "a", "4Gi");
    assert_eq!(describe(&devices, &["4Gi"], json!([])), "r0=d");
    assert_eq!(describe(&devices, &["5Gi"], json!([])), "none");
}

#[test]
fn device_is_never_both_shared_and_exclusive() {
    let whole = json!({"name": "d", "capacity": {"memory": {"value": "8Gi"}}});
    for [before, after] in [[whole.clone(), shared_device("d")], [shared_device("d"), whole]] {
        let mut devices = devices(&[slice("s", json!({"devices": [before]}))]);
        hold(&mut devices, "a", "1Gi");
        devices.upsert_slice(&serde_json::from_value(slice("s", json!({"devices": [after]}))).unwrap());
        assert_eq!(describe(&devices, &["1Gi"], json!([])), "none");
    }
}

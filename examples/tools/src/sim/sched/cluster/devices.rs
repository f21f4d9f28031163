//! Generates random DeviceClasses, ResourceSlices and ResourceClaims.

use serde_json::{Value, json};

use super::random::SeededRng;
use super::{InitialObject, NAMESPACES, ZONE, ZONES};

const DRIVERS: &[&str] = &["gpu.example.com", "net.example.com"];
/// The maximum number of ResourceClaims per namespace.
const CLAIMS_PER_NAMESPACE: usize = 6;

pub(super) fn items(rng: &mut SeededRng, nodes: usize) -> Vec<InitialObject> {
    let mut items: Vec<_> = ["gpu", "net", "fast", "broken"].iter().map(|name| class(name)).collect();
    for index in 0..nodes {
        if rng.chance(65) {
            let node_selection = json!({"nodeName": format!("node-{index}")});
            items.push(slice(rng, DRIVERS[0], &format!("node-{index}"), &node_selection));
        }
    }
    for index in 0..rng.below(3) {
        let node_selection = if rng.chance(30) {
            json!({"allNodes": true})
        } else {
            json!({"nodeSelector": {"nodeSelectorTerms": [{"matchExpressions": [
                {"key": ZONE, "operator": "In", "values": [rng.choose(ZONES)]}]}]}})
        };
        items.push(slice(rng, DRIVERS[1], &format!("pool-{index}"), &node_selection));
    }
    for namespace in NAMESPACES {
        items.extend((0..CLAIMS_PER_NAMESPACE).filter_map(|index| new_claim(rng, namespace, index)));
    }
    items
}

fn class(name: &str) -> InitialObject {
    let expression = match name {
        "gpu" => "device.driver == 'gpu.example.com'",
        "net" => "device.driver == 'net.example.com'",
        "fast" => "device.driver == 'gpu.example.com' && device.attributes['gpu.example.com'].speed > 5",
        _ => "device.attributes['gpu.example.com'].nothing == 'x'",
    };
    let object =
        json!({"metadata": {"name": name}, "spec": {"selectors": [{"cel": {"expression": expression}}]}});
    InitialObject::new("/apis/resource.k8s.io/v1/deviceclasses", object)
}

fn slice(rng: &mut SeededRng, driver: &str, pool: &str, node_selection: &Value) -> InitialObject {
    let number = rng.below(5);
    let devices: Vec<_> = (0..number).map(|index| device(rng, index)).collect();
    // Occasionally leaves the pool incomplete by declaring a second slice that does not exist.
    let count = if rng.chance(5) { 2 } else { 1 };
    let mut spec = json!({"driver": driver, "pool": {"name": pool, "generation": 1, "resourceSliceCount": count}, "devices": devices});
    for (field, value) in node_selection.as_object().into_iter().flatten() {
        spec[field] = value.clone();
    }
    let name = format!("{}-{pool}", driver.split('.').next().unwrap_or_default());
    InitialObject::new(
        "/apis/resource.k8s.io/v1/resourceslices",
        json!({"metadata": {"name": name}, "spec": spec}),
    )
}

fn device(rng: &mut SeededRng, index: usize) -> Value {
    let mut attributes = json!({"model": {"string": rng.choose(&["a", "b"])}, "speed": {"int": rng.choose_number(&[1, 6, 9])}});
    if rng.chance(60) {
        attributes["numa"] = json!({"int": rng.choose_number(&[0, 1])});
    }
    if rng.chance(10) {
        attributes.as_object_mut().and_then(|attributes| attributes.remove("speed"));
    }
    let capacity = json!({"memory": {"value": rng.choose(&["1Gi", "4Gi", "16Gi"])}});
    json!({"name": format!("dev-{index}"), "attributes": attributes, "capacity": capacity})
}

/// Generates an unallocated ResourceClaim, or occasionally `None` to simulate a missing claim.
fn new_claim(rng: &mut SeededRng, namespace: &str, index: usize) -> Option<InitialObject> {
    if rng.chance(6) {
        return None;
    }
    let mut devices = json!({"requests": rng.array(2, |_| json!({}))});
    let requests: Vec<_> =
        (0..devices["requests"].as_array().map_or(1, Vec::len)).map(|index| request(rng, index)).collect();
    if rng.chance(20) {
        devices["constraints"] =
            json!([{"matchAttribute": rng.choose(&["gpu.example.com/model", "gpu.example.com/numa"])}]);
    }
    devices["requests"] = requests.into();
    let object = json!({"metadata": {"name": format!("claim-{index}"), "namespace": namespace}, "spec": {"devices": devices}});
    Some(InitialObject::new(
        format!("/apis/resource.k8s.io/v1/namespaces/{namespace}/resourceclaims"),
        object,
    ))
}

fn request(rng: &mut SeededRng, index: usize) -> Value {
    let name = format!("r{index}");
    if rng.chance(20) {
        let mut first = exact_request(rng);
        let mut second = exact_request(rng);
        first["name"] = "s0".into();
        second["name"] = "s1".into();
        return json!({"name": name, "firstAvailable": [first, second]});
    }
    let mut exactly = exact_request(rng);
    if rng.chance(5) {
        exactly["adminAccess"] = true.into();
    }
    json!({"name": name, "exactly": exactly})
}

fn exact_request(rng: &mut SeededRng) -> Value {
    let class = rng.choose(&["gpu", "gpu", "gpu", "gpu", "net", "fast"]);
    let class = match rng.below(40) {
        0 => "broken",
        1 => "gone",
        _ => class,
    };
    let mut request = json!({"deviceClassName": class});
    match rng.below(6) {
        0 => request["allocationMode"] = "All".into(),
        1 => request["count"] = 2.into(),
        _ => request["count"] = 1.into(),
    }
    if rng.chance(30) {
        let expression = rng.choose(&[
            "device.attributes['gpu.example.com'].model == 'a'",
            "device.capacity['gpu.example.com'].memory.compareTo(quantity('2Gi')) >= 0",
            "device.attributes['gpu.example.com'].numa == 0",
            "'speed' in device.attributes['gpu.example.com']",
        ]);
        request["selectors"] = json!([{"cel": {"expression": expression}}]);
    }
    request
}

/// Randomly adds ResourceClaim references to a pod spec.
pub(super) fn add_resource_claims(rng: &mut SeededRng, spec: &mut Value) {
    if rng.chance(25) {
        return;
    }
    let first = rng.below(CLAIMS_PER_NAMESPACE);
    let mut claims = vec![json!({"name": "d0", "resourceClaimName": format!("claim-{first}")})];
    if rng.chance(20) {
        // A pod's two ResourceClaims must differ: if a pod references one claim under two names, upstream's
        // scheduler allocates it twice and the second allocation fails forever.
        let second = (first + 1 + rng.below(CLAIMS_PER_NAMESPACE - 1)) % CLAIMS_PER_NAMESPACE;
        claims.push(json!({"name": "d1", "resourceClaimName": format!("claim-{second}")}));
    }
    if rng.chance(4) {
        claims.push(json!({"name": "d2", "resourceClaimTemplateName": "template"}));
    }
    spec["resourceClaims"] = claims.into();
}

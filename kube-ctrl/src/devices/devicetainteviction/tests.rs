use super::plan::eviction_time;
use jiff::Timestamp;
use serde_json::{Value, from_value, json};
use std::sync::Arc;

fn taint(effect: &str) -> Value {
    json!({"key": "broken", "effect": effect, "timeAdded": Timestamp::constant(100, 0)})
}

/// Returns the eviction time of a ResourceClaim for device `a` in pool `p` of driver `d`, given the device's
/// taints in each pool generation and a DeviceTaintRule's selector.
fn check(tolerations: Value, generations: &[Value], rule: Value) -> Option<Timestamp> {
    let result =
        json!({"driver": "d", "pool": "p", "device": "a", "request": "r", "tolerations": tolerations});
    let claim = from_value(json!({"spec": {}, "status": {"allocation": {"devices": {"results": [result]}}}}))
        .unwrap();
    let slice = |(generation, taints)| {
        let devices = json!([{"name": "a", "taints": taints}, {"name": "b", "taints": [taint("NoExecute")]}]);
        let spec =
            json!({"driver": "d", "pool": {"name": "p", "generation": generation}, "devices": devices});
        Arc::new(from_value(json!({"spec": spec})).unwrap())
    };
    let slices: Vec<_> = generations.iter().enumerate().map(slice).collect();
    let rule = json!({"spec": {"deviceSelector": rule, "taint": taint("NoExecute")}});
    eviction_time(&claim, &slices, &[Arc::new(from_value(rule).unwrap())])
}

#[test]
fn device_taint_in_newest_slice_evicts_unless_tolerated() {
    let none = json!([]);
    let tainted = json!([taint("NoExecute")]);
    let tolerating = |key: &str, seconds: Option<i32>| json!([{"key": key, "operator": "Exists", "tolerationSeconds": seconds}]);
    for (tolerations, generations, expected) in [
        (none.clone(), vec![tainted.clone()], Some(Timestamp::MIN)),
        (none.clone(), vec![tainted.clone(), none.clone()], None),
        (none.clone(), vec![json!([taint("NoSchedule")])], None),
        (tolerating("other", None), vec![tainted.clone()], Some(Timestamp::MIN)),
        (tolerating("broken", None), vec![tainted.clone()], None),
        (tolerating("broken", Some(30)), vec![tainted.clone()], Some(Timestamp::constant(130, 0))),
    ] {
        assert_eq!(
            check(tolerations.clone(), &generations, Value::Null),
            expected,
            "{tolerations} {generations:?}"
        );
    }
}

#[test]
fn device_taint_rule_applies_to_selected_devices() {
    for (selector, evicts) in [
        (Value::Null, false),
        (json!({}), true),
        (json!({"driver": "d", "pool": "p", "device": "a"}), true),
        (json!({"driver": "d", "device": "b"}), false),
    ] {
        assert_eq!(check(json!([]), &[], selector.clone()).is_some(), evicts, "{selector}");
    }
}

use super::plan::due;
use jiff::Timestamp;
use serde_json::{Value, from_value, json};
use std::sync::Arc;

fn taint(effect: &str) -> Value {
    json!({"key": "broken", "effect": effect, "timeAdded": Timestamp::constant(100, 0)})
}

/// When a claim of the device `d/p/a` is due, where the pool's generations have these taints.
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
    due(&claim, &slices, &[Arc::new(from_value(rule).unwrap())])
}

#[test]
fn taints_of_the_newest_slices_evict_unless_they_are_tolerated() {
    let (none, tainted) = (json!([]), json!([taint("NoExecute")]));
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
fn a_rule_taints_the_devices_that_it_selects() {
    for (selector, evicts) in [
        (Value::Null, false),
        (json!({}), true),
        (json!({"driver": "d", "pool": "p", "device": "a"}), true),
        (json!({"driver": "d", "device": "b"}), false),
    ] {
        assert_eq!(check(json!([]), &[], selector.clone()).is_some(), evicts, "{selector}");
    }
}

use super::plan::min_toleration_time;
use crate::objects::pods::Pod;
use jiff::SignedDuration;
use k8s_openapi::api::core::v1::Taint;
use serde_json::{Value, json};

#[test]
fn taint_eviction_uses_shortest_toleration_time() {
    let check = |tolerations: Value, taints: &[(&str, &str)], expected: Option<i64>| {
        let pod: Pod =
            serde_json::from_value(json!({"spec": {"containers": [], "tolerations": tolerations}})).unwrap();
        let taint = |(key, value): &(&str, &str)| Taint {
            key: (*key).into(),
            value: Some((*value).into()),
            effect: "NoExecute".into(),
            ..Taint::default()
        };
        let taints: Vec<Taint> = taints.iter().map(taint).collect();
        let expected = expected.map(SignedDuration::from_secs);
        assert_eq!(min_toleration_time(&pod, &taints), expected, "{tolerations} {taints:?}");
    };
    check(json!([{"operator": "Exists"}, {"key": "a", "tolerationSeconds": 5}]), &[("a", "")], None);
    check(json!([]), &[("a", "")], Some(0));
    check(json!([{"operator": "Exists"}]), &[("a", ""), ("b", "x")], None);
    check(json!([{"key": "a", "operator": "Exists", "tolerationSeconds": 30}]), &[("a", "x")], Some(30));
    check(
        json!([{"key": "a", "operator": "Exists", "tolerationSeconds": 30}]),
        &[("a", ""), ("b", "")],
        Some(0),
    );
    check(json!([{"key": "a", "value": "x"}]), &[("a", "x")], None);
    check(json!([{"key": "a", "value": "y"}]), &[("a", "x")], Some(0));
    check(json!([{"key": "a", "operator": "Exists", "effect": "NoSchedule"}]), &[("a", "")], Some(0));
    check(json!([{"key": "a", "operator": "Exists", "tolerationSeconds": -5}]), &[("a", "")], Some(0));
    check(
        json!([{"key": "a", "operator": "Exists", "tolerationSeconds": 30}, {"key": "b", "operator": "Exists", "tolerationSeconds": 20}]),
        &[("a", ""), ("b", "")],
        Some(20),
    );
}

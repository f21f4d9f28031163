use super::*;

fn quota(hard: Value, status: Value) -> Arc<ResourceQuota> {
    let quota =
        json!({"metadata": {"name": "q", "namespace": "ns"}, "spec": {"hard": hard}, "status": status});
    Arc::new(serde_json::from_value(quota).unwrap())
}

#[test]
fn quota_status_is_updated_when_values_differ_or_lost_their_suffix() {
    let check = |status: Value, used: &[(&str, &str)], expected: Option<Value>| {
        let hard = json!({"pods": "5", "requests.memory": "1Gi", "count/gone.x.y": "1"});
        let used = used.iter().map(|(name, amount)| ((*name).to_owned(), amount.parse().unwrap())).collect();
        let found = plan(&ResourceQuotaReconcileInput { quota: quota(hard, status.clone()), used });
        let written = found.actions.first().map(|action| match action {
            Action::UpdateStatus(object) => to_json(&object.get::<ResourceQuota>().unwrap().status),
            other => panic!("{other:?}"),
        });
        assert_eq!(written, expected, "{status}");
    };
    let hard = json!({"pods": "5", "requests.memory": "1Gi", "count/gone.x.y": "1"});
    let used = [("pods", "2"), ("requests.memory", "512Mi")];
    let fresh = json!({"hard": hard, "used": {"pods": "2", "requests.memory": "512Mi"}});
    check(json!({}), &used, Some(fresh.clone()));
    check(fresh.clone(), &used, None);
    check(fresh.clone(), &[("requests.memory", "536870912")], None);
    check(json!({"hard": hard, "used": {"pods": "2", "requests.memory": "536870912"}}), &used, Some(fresh));
    let spelled = json!({"hard": {"pods": "5", "requests.memory": "1024Mi", "count/gone.x.y": "1"},
        "used": {"pods": "2", "requests.memory": "512Mi"}});
    check(spelled, &used, None);
    let old = json!({"hard": {"pods": "5"}, "used": {"pods": "3", "cpu": "1", "count/gone.x.y": "1"}});
    let kept =
        json!({"hard": hard, "used": {"pods": "2", "requests.memory": "512Mi", "count/gone.x.y": "1"}});
    check(old, &used, Some(kept));
}

#[test]
fn quota_detects_pod_past_deletion_grace_period() {
    let pod: Pod = serde_json::from_value(json!({
        "metadata": {"deletionTimestamp": "2026-01-01T00:00:00Z", "deletionGracePeriodSeconds": 30},
    }))
    .unwrap();
    let at = |second: u32| format!("2026-01-01T00:00:{second:02}Z").parse::<Timestamp>().unwrap();
    assert_eq!(
        [
            is_past_grace_period(&pod, at(30)),
            is_past_grace_period(&pod, at(31)),
            is_past_grace_period(&Pod::default(), at(31))
        ],
        [false, true, false]
    );
}

use super::*;

fn service_cidr(name: &str, cidrs: &[&str], meta: Value) -> Arc<ServiceCIDR> {
    let mut metadata = json!({"name": name});
    meta.as_object().unwrap().iter().for_each(|(field, value)| metadata[field] = value.clone());
    Arc::new(serde_json::from_value(json!({"metadata": metadata, "spec": {"cidrs": cidrs}})).unwrap())
}

fn address(name: &str, manager: &str) -> Arc<IPAddress> {
    let address = json!({"metadata": {"name": name, "labels": {MANAGED_BY: manager}}});
    Arc::new(serde_json::from_value(address).unwrap())
}

#[test]
fn service_cidr_is_protected_while_no_other_covers_its_service_ips() {
    let check = |others: &[&str], addresses: &[Arc<IPAddress>], expected: bool| {
        let own = service_cidr("own", &["10.0.0.0/24"], json!({}));
        let mut all: Vec<_> = others.iter().map(|cidr| service_cidr(cidr, &[cidr], json!({}))).collect();
        all.push(own.clone());
        assert_eq!(is_needed(&own, &all, addresses), expected, "{others:?}");
    };
    let service = [address("10.0.0.9", ALLOCATOR)];
    check(&[], &service, true);
    check(&[], &[address("10.0.1.9", ALLOCATOR), address("10.0.0.9", "me")], false);
    check(&["10.0.0.0/16"], &service, false);
    check(&["10.0.0.0/28"], &service, false);
    check(&["10.0.0.128/25"], &service, true);
}

#[test]
fn service_cidr_finalizer_is_removed_after_grace_period() {
    let steps = |view: &ServiceCidrReconcileInput, now: &str| {
        let plan = plan(view, format!("2026-01-01T00:00:{now}Z").parse().unwrap());
        let describe = |action: &Action| match action {
            Action::Patch(patch) if patch.subresource.is_some() => {
                patch.body["status"]["conditions"][0]["status"].to_string()
            }
            Action::Patch(patch) => patch.body["metadata"]["finalizers"].to_string(),
            other => panic!("{other:?}"),
        };
        (plan.actions.iter().map(describe).collect::<Vec<_>>(), plan.requeue.map(|delay| delay.as_secs()))
    };
    let view = |meta: Value, needed: bool| ServiceCidrReconcileInput {
        range: service_cidr("r", &["10.0.0.0/24"], meta),
        needed,
    };
    let ours = format!("[\"{FINALIZER}\"]");
    assert_eq!(steps(&view(json!({}), false), "00"), (vec![ours, "\"True\"".to_owned()], None));
    let terminating = json!({"finalizers": ["x/y", FINALIZER], "deletionTimestamp": "2026-01-01T00:00:00Z"});
    assert_eq!(steps(&view(terminating.clone(), true), "00"), (vec!["\"False\"".to_owned()], None));
    assert_eq!(steps(&view(terminating.clone(), false), "04"), (vec![], Some(6)));
    assert_eq!(steps(&view(terminating, false), "11"), (vec!["[\"x/y\"]".to_owned()], None));
}

#[tokio::test]
async fn only_blocked_service_cidr_waits_for_other_changes() {
    let controller = ServiceCidrController::new(&Informers::unresponsive());
    for (name, needed) in [("blocked", true), ("unused", false)] {
        let deleted = json!({"finalizers": [FINALIZER], "deletionTimestamp": "2026-01-01T00:00:00Z"});
        let view = ServiceCidrReconcileInput { range: service_cidr(name, &["10.0.0.0/24"], deleted), needed };
        let mut range = ServiceCIDR::clone(&view.range);
        if let [Action::Patch(patch)] = &plan(&view, Timestamp::UNIX_EPOCH).actions[..] {
            range.status = serde_json::from_value(patch.body["status"].clone()).unwrap();
        }
        controller.ranges.apply(range);
    }
    assert_eq!(blocked(&controller.ranges), [Key::cluster("blocked")]);
}

use serde_json::{Value, json};

use super::{Flow, Policies};

/// Adds the pod 10.0.0.`host`, with a label of its own like the pods of a StatefulSet.
fn add_pod(policies: &mut Policies, namespace: &str, host: u8) {
    let pod = json!({"metadata": {"namespace": namespace, "name": format!("p{host}"), "labels": {"id": host.to_string()}},
        "spec": {"nodeName": "here", "containers": []}, "status": {"podIP": format!("10.0.0.{host}")}});
    policies.set_pod(&serde_json::from_value(pod).unwrap());
}

fn add_policy(policies: &mut Policies, namespace: &str, name: &str, rule: &Value) {
    let policy = json!({"metadata": {"namespace": namespace, "name": name}, "spec": {"ingress": [rule]}});
    policies.set_policy(&serde_json::from_value(policy).unwrap());
}

fn ports(numbers: std::ops::Range<u16>) -> Value {
    json!({"ports": Vec::from_iter(numbers.map(|port| json!({"port": port})))})
}

#[test]
fn oversized_policy_isolates_its_pods_and_leaves_other_policies_alone() {
    let mut policies = Policies::default();
    for host in 1..=20 {
        add_pod(&mut policies, "a", host);
    }
    add_pod(&mut policies, "b", 21);
    add_pod(&mut policies, "c", 22);
    add_policy(&mut policies, "a", "large", &ports(1000..1095));
    add_policy(&mut policies, "a", "small", &ports(80..90));
    add_policy(&mut policies, "b", "large", &ports(1000..1095));
    add_policy(&mut policies, "c", "huge", &ports(1000..1101));

    let (rules, oversized) = policies.rules_within("here", 100);
    assert_eq!(oversized, ["a/large".into(), "c/huge".into()].into());
    let allows =
        |host: u8, port| rules.allows(&Flow::tcp([192, 0, 2, 1].into(), [10, 0, 0, host].into(), port));
    assert_eq!(
        [allows(20, 80), allows(20, 1000), allows(21, 1000), allows(22, 1000)],
        [true, false, true, false]
    );

    let proxy_rules = |host: u8| rules.ingress_proxy.allowed[&[10, 0, 0, host].into()].len();
    assert_eq!([20, 21, 22].map(proxy_rules), [10, 95, 0]);
}

#[test]
fn peer_pods_and_exceptions_count_toward_the_policy_limit() {
    let selector = |index: u8| json!({"podSelector": {"matchExpressions": [{"key": format!("k{index}"), "operator": "DoesNotExist"}]}});
    let except = Vec::from_iter((0..30).map(|host| format!("192.0.2.{host}/32")));
    let block = json!({"ipBlock": {"cidr": "0.0.0.0/0", "except": except}});

    for (peers, size) in [(Vec::from_iter((0..10).map(selector)), 10 * (1 + 2)), (vec![block], 31)] {
        let mut policies = Policies::default();
        for host in 1..=32 {
            add_pod(&mut policies, "a", host);
        }
        add_policy(&mut policies, "a", "p", &json!({"from": peers}));
        assert_eq!([size, size - 1].map(|limit| policies.rules_within("here", limit).1.len()), [0, 1]);
    }
}

use rustix::io::Errno;
use serde_json::{Value, json};

use super::sync::{RuleLimit, sync_policies};
use super::{Flow, Policies, PolicyDataplane};
use crate::ruleset::PolicyRules;
use crate::{Error, Result, SyncStats};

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

/// Adds a policy of the namespace `a` that selects only the pod `host`.
fn add_pod_policy(policies: &mut Policies, name: &str, host: u8, rule: &Value) {
    let selector = json!({"matchLabels": {"id": host.to_string()}});
    let policy = json!({"metadata": {"namespace": "a", "name": name}, "spec": {"podSelector": selector, "ingress": [rule]}});
    policies.set_policy(&serde_json::from_value(policy).unwrap());
}

#[test]
fn largest_policy_of_a_namespace_is_refused_whichever_pod_comes_first() {
    let mut policies = Policies::default();
    for host in 1..=3 {
        add_pod(&mut policies, "a", host);
    }
    add_policy(&mut policies, "a", "shared", &ports(80..82));
    add_pod_policy(&mut policies, "large", 1, &ports(1000..1098));
    add_pod_policy(&mut policies, "second", 2, &ports(90..95));
    add_pod_policy(&mut policies, "third", 3, &ports(90..95));

    let (rules, oversized) = policies.rules_within("here", 100);
    assert_eq!(oversized, ["a/large".into()].into());
    for chains in [&rules.ingress, &rules.ingress_proxy.allowed] {
        assert_eq!([1, 2, 3].map(|host: u8| chains[&[10, 0, 0, host].into()].len()), [2, 7, 7]);
    }
}

#[test]
fn refused_policy_gives_back_its_rules_and_groups() {
    let mut policies = Policies::default();
    for host in 1..=160 {
        add_pod(&mut policies, "a", host);
    }
    // Each peer costs one rule, and ten more for its pods.
    let peer = |key| json!({"podSelector": {"matchExpressions": [{"key": key, "operator": "DoesNotExist"}]}});
    add_policy(&mut policies, "a", "groups", &json!({"from": [peer("x"), peer("y")]}));
    add_policy(&mut policies, "a", "ports", &ports(80..95));

    let (rules, oversized) = policies.rules_within("here", 20);
    assert_eq!(oversized, ["a/groups".into()].into());
    assert_eq!(rules.groups.len(), 0);
}

/// Refuses more than 1,000 rules as the kernel refuses a large transaction.
#[derive(Debug)]
struct SmallBufferDataplane;

#[async_trait::async_trait]
impl PolicyDataplane for SmallBufferDataplane {
    fn max_namespace_rules(&self) -> usize {
        800
    }

    async fn apply_policies(&self, rules: &PolicyRules) -> Result<SyncStats> {
        if rules.ingress.values().map(|chain| chain.len()).sum::<usize>() > 1000 {
            return Err(Error::io("send a netlink message")(Errno::MSGSIZE.into()));
        }
        Ok(SyncStats::default())
    }
}

#[tokio::test]
async fn policy_limit_drops_only_when_the_send_buffer_is_exceeded() {
    for (sizes, limit, refused) in [
        ([990, 10], RuleLimit::Configured(4096), None),
        ([995, 10], RuleLimit::SendBuffer(800), Some("a/p")),
        ([700, 400], RuleLimit::SendBuffer(400), Some("a/p")),
    ] {
        let mut policies = Policies::default();
        for ((namespace, host), size) in [("a", 1), ("b", 2)].into_iter().zip(sizes) {
            add_pod(&mut policies, namespace, host);
            add_policy(&mut policies, namespace, "p", &ports(1..1 + size));
        }

        let sync =
            sync_policies(&SmallBufferDataplane, 4096, |limit| policies.rules_within("here", limit)).await;
        sync.result.unwrap();
        assert_eq!(sync.limit, limit);
        assert_eq!(sync.oversized, refused.into_iter().map(Into::into).collect());

        let message = policies.policies["a/p"].describe_oversized("here", limit).message;
        assert_eq!(message.contains("net.core.wmem_max"), refused.is_some());
    }
}

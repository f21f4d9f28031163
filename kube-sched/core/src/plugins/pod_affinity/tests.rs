use std::sync::Arc;

use serde_json::{Value, json};

use super::InterPodAffinity;
use crate::framework::{ClusterEvent, Cycle, Filter, Hint, QueueingHints, Score};
use crate::{NodeInfo, PodInfo, Snapshot, testing};

fn pod(name: &str, labels: Value, affinity: Value) -> PodInfo {
    testing::pod(name, json!({"metadata": {"labels": labels}, "spec": {"affinity": affinity}}))
}

fn node(name: &str, labels: Value) -> Arc<NodeInfo> {
    Arc::new(testing::node(name, json!({"metadata": {"labels": labels}})))
}

/// A snapshot with nodes `a` and `b` in zone 1, `c` in zone 2, and `d` without a zone.
fn zones() -> Snapshot {
    let mut snapshot = Snapshot::new();
    for (name, labels) in [
        ("a", json!({"zone": "1"})),
        ("b", json!({"zone": "1"})),
        ("c", json!({"zone": "2"})),
        ("d", json!({})),
    ] {
        snapshot.upsert_node(node(name, labels));
    }
    snapshot
}

fn required(app: &str) -> Value {
    json!({"requiredDuringSchedulingIgnoredDuringExecution": [{"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": "zone"}]})
}

fn preferred(app: &str, weight: i32) -> Value {
    json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": weight, "podAffinityTerm": {"labelSelector": {"matchLabels": {"app": app}}, "topologyKey": "zone"}}]})
}

/// Asserts the filter's rejection message for each of the four nodes; `""` means feasible.
#[track_caller]
fn check(placed: &[(PodInfo, &str)], pod: &PodInfo, expected: [&str; 4]) {
    let mut snapshot = zones();
    snapshot.upsert_namespace("red", [("team".to_owned(), "red".to_owned())].into());
    for (pod, node) in placed.iter() {
        snapshot.assume(pod, &(*node).into());
    }
    let plugin = InterPodAffinity::default();
    let mut filter = Filter::compile(&plugin, &Cycle { snapshot: &snapshot, pod });
    let found = ["a", "b", "c", "d"].map(|name| {
        let view = snapshot.node(name).unwrap();
        let verdict = filter.as_mut().map_or(Ok(()), |filter| filter.check(view));
        verdict.map_or_else(|status| status.message(), |()| String::new())
    });
    assert_eq!(found, expected);
}

#[test]
fn pod_affinity_filter_enforces_required_terms() {
    const NO: &str = "node(s) didn't match pod affinity rules";
    const ANTI: &str = "node(s) didn't match pod anti-affinity rules";
    const EXISTING: &str = "node(s) didn't satisfy existing pods anti-affinity rules";
    let web = || pod("web", json!({"app": "web"}), json!({}));
    let with_affinity = pod("p", json!({"app": "p"}), json!({"podAffinity": required("web")}));
    check(&[], &with_affinity, [NO; 4]);
    check(&[(web(), "a")], &with_affinity, ["", "", NO, NO]);
    check(&[(web(), "d")], &with_affinity, [NO; 4]);
    let own = pod("p", json!({"app": "p"}), json!({"podAffinity": required("p")}));
    check(&[], &own, ["", "", "", NO]);
    check(&[(pod("q", json!({"app": "p"}), json!({})), "c")], &own, [NO, NO, "", NO]);
    let with_anti_affinity = pod("p", json!({"app": "p"}), json!({"podAntiAffinity": required("web")}));
    check(&[(web(), "b")], &with_anti_affinity, [ANTI, ANTI, "", ""]);
    let repels_web = pod("loner", json!({"app": "loner"}), json!({"podAntiAffinity": required("web")}));
    check(&[(repels_web, "c")], &web(), ["", "", EXISTING, ""]);
}

#[test]
fn pod_affinity_score_weighs_preferred_terms() {
    let check =
        |plugin: InterPodAffinity, placed: &[(PodInfo, &str)], pod: &PodInfo, expected: Option<[i64; 4]>| {
            let mut snapshot = zones();
            for (pod, node) in placed.iter() {
                snapshot.assume(pod, &(*node).into());
            }
            let nodes = ["a", "b", "c", "d"].map(|name| snapshot.node(name).unwrap().id());
            let found =
                Score::compile(&plugin, &Cycle { snapshot: &snapshot, pod }, &nodes).map(|mut score| {
                    let mut scores = [0; 4];
                    score.score(&nodes, &mut scores);
                    score.normalize(&mut scores);
                    scores
                });
            assert_eq!(found, expected);
        };
    let plugin = InterPodAffinity::default();
    let web = || pod("web", json!({"app": "web"}), json!({}));
    let prefers_web =
        |name: &str| pod(name, json!({"app": "fond"}), json!({"podAffinity": preferred("web", 10)}));
    let avoids_web = pod("p", json!({"app": "p"}), json!({"podAntiAffinity": preferred("web", 10)}));
    check(plugin, &[(web(), "a")], &prefers_web("p"), Some([100, 100, 0, 0]));
    check(plugin, &[(web(), "a")], &avoids_web, Some([0, 0, 100, 100]));
    check(plugin, &[(prefers_web("q"), "c")], &web(), Some([0, 0, 100, 0]));
    let ignoring = InterPodAffinity { ignore_preferred_terms_of_existing_pods: true, ..plugin };
    check(ignoring, &[(prefers_web("q"), "c")], &web(), None);
    let bound = pod("q", json!({}), json!({"podAffinity": required("web")}));
    check(plugin, &[(bound.clone(), "c")], &web(), Some([0, 0, 100, 0]));
    // `hardPodAffinityWeight` weighs one existing pod's required term against another's preferred term.
    let both = [(bound.clone(), "c"), (prefers_web("f"), "a")];
    for (weight, expected) in [(20, [50, 50, 100, 0]), (5, [100, 100, 50, 0])] {
        let args = json!({"hardPodAffinityWeight": weight});
        check(InterPodAffinity::from_args(&args).unwrap(), &both, &web(), Some(expected));
    }
    let ignored = json!({"ignorePreferredTermsOfExistingPods": true});
    assert_eq!(InterPodAffinity::from_args(&ignored).unwrap(), ignoring);
    check(InterPodAffinity { hard_pod_affinity_weight: 0, ..plugin }, &[(bound, "c")], &web(), None);
}

#[test]
fn pod_affinity_honors_namespaces_and_match_label_keys() {
    const NO: &str = "node(s) didn't match pod affinity rules";
    const ANTI: &str = "node(s) didn't match pod anti-affinity rules";
    let in_namespace = |name: &str, namespace: &str, labels: Value| {
        let metadata = json!({"namespace": namespace, "labels": labels});
        testing::pod(name, json!({"metadata": metadata}))
    };
    let web = |namespace: &str| in_namespace("web", namespace, json!({"app": "web", "rev": "1"}));
    let with = |kind: &str, extra: Value| {
        let mut affinity = required("web");
        let term = &mut affinity["requiredDuringSchedulingIgnoredDuringExecution"][0];
        testing::merge(term, extra);
        pod("p", json!({"app": "p", "rev": "2"}), json!({kind: affinity}))
    };
    let with_affinity = |extra: Value| with("podAffinity", extra);
    // A term matches the pod's own namespace unless it sets `namespaces` or `namespaceSelector`.
    check(&[(web("other"), "c")], &with_affinity(json!({})), [NO; 4]);
    check(&[(web("other"), "c")], &with_affinity(json!({"namespaces": ["other"]})), [NO, NO, "", NO]);
    check(&[(web("ns"), "c")], &with_affinity(json!({"namespaces": ["other"]})), [NO; 4]);
    check(&[(web("other"), "c")], &with_affinity(json!({"namespaceSelector": {}})), [NO, NO, "", NO]);
    let red = json!({"namespaceSelector": {"matchLabels": {"team": "red"}}});
    check(&[(web("red"), "c")], &with_affinity(red.clone()), [NO, NO, "", NO]);
    check(&[(web("other"), "c")], &with_affinity(red), [NO; 4]);
    // `matchLabelKeys` and `mismatchLabelKeys` require the incoming pod's label value, or a different one.
    check(&[(web("ns"), "c")], &with_affinity(json!({"matchLabelKeys": ["rev"]})), [NO; 4]);
    check(&[(web("ns"), "c")], &with_affinity(json!({"mismatchLabelKeys": ["rev"]})), [NO, NO, "", NO]);
    let with_anti_affinity = |extra: Value| with("podAntiAffinity", extra);
    check(&[(web("ns"), "c")], &with_anti_affinity(json!({"matchLabelKeys": ["rev"]})), [""; 4]);
    check(
        &[(web("ns"), "c")],
        &with_anti_affinity(json!({"mismatchLabelKeys": ["rev"]})),
        ["", "", ANTI, ""],
    );
}

#[test]
fn pod_affinity_hints_requeue_on_matching_pods_and_nodes() {
    let with_affinity = pod("p", json!({"app": "p"}), json!({"podAffinity": required("web")}));
    let with_anti_affinity = pod("p", json!({"app": "p"}), json!({"podAntiAffinity": required("web")}));
    let web = || Arc::new(pod("web", json!({"app": "web"}), json!({})));
    let other = || Arc::new(pod("other", json!({"app": "other"}), json!({})));
    let updated = |old, new| ClusterEvent::NodeUpdated { old: node("n", old), new: node("n", new) };
    for (pod, event, expected) in [
        (&with_affinity, ClusterEvent::PodPlaced(web()), Hint::Queue),
        (&with_affinity, ClusterEvent::PodPlaced(other()), Hint::Skip),
        (&with_affinity, ClusterEvent::PodRemoved(web()), Hint::Skip),
        (&with_anti_affinity, ClusterEvent::PodRemoved(web()), Hint::Queue),
        (&with_anti_affinity, ClusterEvent::PodRemoved(other()), Hint::Skip),
        (&with_anti_affinity, ClusterEvent::PodPlaced(web()), Hint::Skip),
        (&with_anti_affinity, ClusterEvent::PlacedPodUpdated { old: web(), new: other() }, Hint::Queue),
        (&with_affinity, ClusterEvent::PlacedPodUpdated { old: other(), new: web() }, Hint::Queue),
        (&with_affinity, ClusterEvent::NodeAdded(node("n", json!({}))), Hint::Skip),
        (&with_affinity, ClusterEvent::NodeAdded(node("n", json!({"zone": "1"}))), Hint::Queue),
        (&with_affinity, updated(json!({"zone": "1"}), json!({"zone": "2"})), Hint::Queue),
        (&with_affinity, updated(json!({"zone": "1"}), json!({"zone": "1"})), Hint::Skip),
        (&with_affinity, ClusterEvent::Unknown, Hint::Queue),
    ] {
        assert_eq!(InterPodAffinity::default().hint(pod, &event), expected, "{event:?}");
    }
}

#[test]
fn pod_with_too_many_affinity_terms_is_unschedulable() {
    let message = |count| {
        let term = json!({"labelSelector": {"matchLabels": {"app": "db"}}, "topologyKey": "zone"});
        let terms = json!({"requiredDuringSchedulingIgnoredDuringExecution": vec![term; count]});
        let pod = pod("p", json!({}), json!({"podAntiAffinity": terms}));
        let profile = crate::framework::Profile::default();
        crate::schedule::schedule(&zones(), &pod, &profile, &mut fastrand::Rng::with_seed(1)).message()
    };
    assert!(message(100).starts_with("fits on node"), "{}", message(100));

    let expected =
        "0/4 nodes are available: the pod has more than 100 pod affinity terms and topology spread";
    assert!(message(101).starts_with(expected), "{}", message(101));
}

//! The selection, order and form of the restored objects.

use kube::api::ObjectMeta;
use serde_json::{Value, json};

use super::super::facts::ClusterFacts;
use super::super::order::Step;
use super::super::ownership::unfinished_mark;
use super::super::plan::{Action, ObjectPlan, plan};
use super::super::selection::Omission::{Finished, Regenerated, Terminating};
use super::super::source::Source;
use super::{contents, object, owned, source};
use crate::namespace::UnreadableObject;

const CLAIM: &str = "PersistentVolumeClaim";
const TIME: &str = "2026-01-01T00:00:00Z";

fn bare(kind: &str, name: &str) -> Value {
    object(kind, name, json!({}))
}

fn terminating(kind: &str, name: &str) -> Value {
    object(kind, name, json!({"metadata": {"deletionTimestamp": TIME}}))
}

fn stateful_set(name: &str) -> Value {
    object("StatefulSet", name, json!({"spec": {"volumeClaimTemplates": [{"metadata": {"name": "data"}}]}}))
}

/// Returns the plan of the first object.
fn plan_first(objects: &[Value], target: &str, facts: &ClusterFacts) -> ObjectPlan {
    plan(&source(objects), target, facts).objects.remove(&1).unwrap()
}

/// Returns the steps as text, without those of the Namespace.
fn steps(objects: &[Value]) -> String {
    let source = source(objects);
    let steps = plan(&source, "shop", &ClusterFacts::default()).steps;
    let words = steps[3..].iter().map(|step| match *step {
        Step::Create(index) => format!("+{}", source.objects[index].name()),
        Step::Activate(index) => format!(">{}", source.objects[index].name()),
        Step::Finish(index) => format!("={}", source.objects[index].name()),
    });
    Vec::from_iter(words).join(" ")
}

#[test]
fn restore_omits_what_is_regenerated_terminating_or_finished() {
    let selecting = object("Service", "a", json!({"spec": {"selector": {"app": "a"}}}));
    let slice = |manager: &str| {
        object(
            "EndpointSlice",
            "a",
            json!({"metadata": {"labels": {"endpointslice.kubernetes.io/managed-by": manager}}}),
        )
    };
    let orphaning =
        object("Database", "o", json!({"metadata": {"deletionTimestamp": TIME, "finalizers": ["orphan"]}}));
    let pod_of_set = owned(bare("Pod", "p"), "ReplicaSet", "r");

    for (objects, expected) in [
        (vec![bare("Event", "a")], Some(Regenerated)),
        (vec![bare("Lease", "a")], Some(Regenerated)),
        (vec![bare("ConfigMap", "kube-root-ca.crt")], Some(Regenerated)),
        (vec![bare("Endpoints", "a"), selecting], Some(Regenerated)),
        (vec![bare("Endpoints", "a"), bare("Service", "a")], None),
        (vec![slice("endpointslice-controller.k8s.io")], Some(Regenerated)),
        (vec![slice("me")], None),
        (vec![pod_of_set.clone()], Some(Regenerated)),
        (vec![owned(bare(CLAIM, "p-scratch"), "Pod", "p"), pod_of_set], Some(Regenerated)),
        (vec![object("Pod", "a", json!({"status": {"phase": "Running"}}))], None),
        (vec![object("Pod", "a", json!({"status": {"phase": "Failed"}}))], Some(Finished)),
        (vec![terminating("Secret", "a")], Some(Terminating)),
        (vec![owned(bare("Secret", "a"), "Database", "o"), terminating("Database", "o")], Some(Terminating)),
        (vec![owned(bare("Secret", "a"), "Database", "o"), orphaning], None),
        (vec![owned(bare("Secret", "a"), "Database", "gone")], None),
        (vec![terminating(CLAIM, "data-db-0"), stateful_set("other")], Some(Terminating)),
        (vec![terminating(CLAIM, "data-db-0"), stateful_set("db")], None),
    ] {
        let plan = plan(&source(&objects), "shop", &ClusterFacts::default());
        assert_eq!(plan.omitted.get(&1).copied(), expected, "{objects:?}");
    }
}

#[test]
fn restore_creates_dependents_before_their_controllers() {
    for (objects, expected) in [
        (
            vec![bare("Deployment", "d"), owned(bare("ReplicaSet", "r"), "Deployment", "d")],
            "+r >r +d =r >d =d",
        ),
        (vec![bare("CronJob", "c"), owned(bare("Job", "j"), "CronJob", "c")], "+j >j +c =j >c =c"),
        (vec![bare("Database", "d"), owned(bare("Secret", "s"), "Database", "d")], "+s >s +d >d =s =d"),
        (vec![bare("Database", "a"), owned(bare("Certificate", "b"), "Database", "a")], "+b >b +a >a =b =a"),
        (
            vec![owned(bare("Secret", "s"), "ServiceAccount", "a"), bare("ServiceAccount", "a")],
            "+a >a =a +s >s =s",
        ),
        (
            vec![
                bare("ResourceQuota", "q"),
                bare("Job", "j"),
                bare("LimitRange", "l"),
                bare("Pod", "p"),
                bare(CLAIM, "c"),
            ],
            "+c >c =c +p >p =p +l >l =l +q >q =q +j >j =j",
        ),
        (
            vec![
                owned(bare("Database", "a"), "Database", "b"),
                owned(bare("Database", "b"), "Database", "a"),
            ],
            "+b >b +a >a =b =a",
        ),
    ] {
        assert_eq!(steps(&objects), expected);
    }
}

#[test]
fn restore_holds_back_what_would_replace_missing_state() {
    let certificate = owned(bare("Certificate", "c"), "Database", "d");
    for (objects, expected) in [
        (vec![stateful_set("db"), bare(CLAIM, "data-db-0"), bare(CLAIM, "data-db-x-0")], vec![2]),
        (vec![bare("Database", "d"), bare(CLAIM, "unowned"), bare("Secret", "unrelated")], vec![2]),
        (vec![bare("Database", "d"), certificate, owned(bare("Secret", "s"), "Certificate", "c")], vec![3]),
        (vec![bare("Pod", "p"), owned(bare(CLAIM, "p-scratch"), "Pod", "p")], vec![2]),
        (vec![bare("Deployment", "d"), owned(bare("ReplicaSet", "r"), "Deployment", "d")], vec![]),
    ] {
        let required = plan_first(&objects, "shop", &ClusterFacts::default()).prerequisites;
        assert_eq!(Vec::from_iter(required), expected, "{objects:?}");
    }
}

#[test]
fn restore_continues_only_its_own_objects() {
    let objects = [bare("Deployment", "d"), owned(bare("ReplicaSet", "r"), "Deployment", "d")];
    let unfinished =
        ObjectMeta { managed_fields: Some(vec![unfinished_mark("v1")]), ..ObjectMeta::default() };

    for (live, action, restores_dependent) in [
        (None, Action::Create, true),
        (Some(unfinished), Action::Resume, true),
        (Some(ObjectMeta::default()), Action::Keep, false),
    ] {
        let facts = ClusterFacts {
            live: live.map(|live| (1, live)).into_iter().collect(),
            ..ClusterFacts::default()
        };
        let plan = plan(&source(&objects), "shop", &facts);
        assert_eq!((&plan.objects[&1].action, plan.objects.contains_key(&2)), (&action, restores_dependent));
    }
}

#[test]
fn restore_removes_what_the_cluster_has_added() {
    let token = json!([{"name": "kube-api-access-x"}, {"name": "own"}]);
    let pod = json!({"nodeName": "n", "priority": 1, "ephemeralContainers": [], "volumes": token, "containers": [{"volumeMounts": token}]});
    let pinned = json!({"managedFields": [{"fieldsV1": {"f:spec": {"f:nodeName": {}}}}]});
    let spread = |expressions: Value| json!({"topologySpreadConstraints": [{"matchLabelKeys": ["v"], "labelSelector": {"matchExpressions": expressions}}]});
    let template = |labels: Value| json!({"metadata": {"labels": labels}});
    let generated = template(json!({"controller-uid": "u", "app": "a"}));

    for (kind, saved, expected) in [
        (
            "Pod",
            json!({"spec": pod}),
            json!({"volumes": [{"name": "own"}], "containers": [{"volumeMounts": [{"name": "own"}]}]}),
        ),
        ("Pod", json!({"metadata": pinned, "spec": {"nodeName": "n"}}), json!({"nodeName": "n"})),
        (
            "Pod",
            json!({"spec": spread(json!([{"key": "app"}, {"key": "v"}]))}),
            spread(json!([{"key": "app"}])),
        ),
        (
            "Job",
            json!({"spec": {"selector": {}, "template": generated}}),
            json!({"suspend": true, "template": template(json!({"app": "a"}))}),
        ),
        (
            "Job",
            json!({"spec": {"manualSelector": true, "selector": {}, "template": generated}}),
            json!({"suspend": true, "manualSelector": true, "selector": {}, "template": generated}),
        ),
    ] {
        let plan = plan_first(&[object(kind, "a", saved)], "shop", &ClusterFacts::default());
        assert_eq!(plan.manifest.data, json!({"spec": expected}));
    }
}

#[test]
fn restore_under_another_name_moves_subjects() {
    let subjects = |namespace: &str| {
        json!([
            {"kind": "ServiceAccount", "name": "a", "namespace": namespace},
            {"kind": "User", "name": format!("system:serviceaccount:{namespace}:a")},
            {"kind": "Group", "name": format!("system:serviceaccounts:{namespace}")},
            {"kind": "Group", "name": "system:serviceaccounts:shop2"},
            {"kind": "ServiceAccount", "name": "shop", "namespace": "other"},
        ])
    };
    let binding = object("RoleBinding", "a", json!({"subjects": subjects("shop")}));

    let plan = plan_first(&[binding], "copy", &ClusterFacts::default());
    assert_eq!((&plan.manifest.data["subjects"], plan.notes), (&subjects("copy"), vec![]));
}

#[test]
fn restore_names_what_differs_or_cannot_follow() {
    let refers = "still refers to the namespace shop";
    for (saved, expected) in [
        (
            object("Ingress", "a", json!({"spec": {"rules": [{"host": "a.example"}]}})),
            "has the same hosts as in shop: a.example",
        ),
        (object("ConfigMap", "a", json!({"data": {"url": "http://db.shop.svc"}})), refers),
        (object("Secret", "a", json!({"data": {"url": "ZGIuc2hvcDo1NDMy"}})), refers),
        (object("ConfigMap", "a", json!({"data": {"title": "shop"}})), ""),
        (owned(bare("Secret", "a"), "Database", "d"), "has lost its owner Database d, which does not exist"),
    ] {
        assert_eq!(plan_first(&[saved], "copy", &ClusterFacts::default()).notes.concat(), expected);
    }
}

#[test]
fn restore_derives_an_unreadable_claim_from_its_volume() {
    let volume =
        json!({"spec": {"claimRef": {"namespace": "shop", "name": "data"}}, "status": {"phase": "Bound"}});
    let mut contents = contents(&[object("PersistentVolume", "v", volume)]);
    contents.unreadable.push(UnreadableObject { name: "data".into(), cause: "damaged".into() });

    let plan = plan(&Source::new(&contents), "shop", &ClusterFacts::default());
    assert_eq!(plan.objects[&1].manifest.data["spec"]["volumeName"], "v");
}

#[test]
fn restore_relaxes_only_a_limit_range_that_rejects_a_claim() {
    let limits = json!([{"type": CLAIM, "max": {"storage": "1Gi"}}]);
    let limit_range = object("LimitRange", "l", json!({"spec": {"limits": limits}}));

    for (size, expected) in [("1024Mi", "+c >c =c +l >l =l +j >j =j"), ("2G", "+c >c =c +l +j >j =j >l =l")] {
        let claim = object(CLAIM, "c", json!({"spec": {"resources": {"requests": {"storage": size}}}}));
        assert_eq!(steps(&[limit_range.clone(), claim, bare("Job", "j")]), expected);
    }
}

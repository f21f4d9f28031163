use k8s_openapi::api::core::v1::Node;
use kube::Api;
use kube_sched::framework::Reason;

use super::*;
use crate::Cluster;

const CLUSTER: &str = "
{apiVersion: v1, kind: Node, metadata: {name: a}, status: {capacity: {cpu: 4, pods: 110}}}
---
{apiVersion: v1, kind: Node, metadata: {name: b}, status: {capacity: {cpu: 1, pods: 110}}}
---
{apiVersion: apps/v1, kind: Deployment, metadata: {name: web},
  spec: {template: {spec: {containers: [{name: c, resources: {requests: {cpu: 2}}}]}}}}";

fn nodes(name: &str) -> NodeSelection {
    NodeSelection { names: vec![name.to_owned()], ..NodeSelection::default() }
}

#[tokio::test]
async fn plan_answers_several_questions_inside_a_runtime() {
    let planner = Planner::from_dumps([Source::text("dump", CLUSTER)]);

    let (_, drain) = planner.drain(nodes("a")).await.unwrap().answer;
    assert_eq!(drain.pending().count(), 1);
    let consolidation = planner.consolidate().await.unwrap().answer;
    assert_eq!(&*consolidation.removed[0].0, "b");
}

#[tokio::test]
async fn plan_errors_name_their_cause() {
    let planner = Planner::from_dumps([Source::text("dump", CLUSTER)]);
    let zone = NodeSelection { zones: vec!["west".to_owned()], ..NodeSelection::default() };
    assert!(matches!(planner.drain(zone).await, Err(Error::UnknownZone(zone)) if zone == "west"));
    assert!(matches!(planner.drain(nodes("c")).await, Err(Error::Simulation(_))));
    assert!(
        matches!(planner.fit(Source::text("web", "{"), 1).await, Err(Error::Source { name, .. }) if name == "web")
    );

    assert!(matches!(Planner::from_dumps([]).consolidate().await, Err(Error::NoNodes)));
}

#[tokio::test]
async fn plan_reads_manifests_below_directory() {
    let dir = tempfile::tempdir().unwrap();
    let planner = Planner::from_dumps([Source::path(dir.path())]);
    std::fs::create_dir(dir.path().join("default")).unwrap();
    std::fs::write(dir.path().join("logs.txt"), "{").unwrap();
    assert!(matches!(planner.consolidate().await, Err(Error::Source { .. })));

    std::fs::write(dir.path().join("default/all.yaml"), CLUSTER).unwrap();
    let answer = planner.consolidate().await.unwrap().answer;
    assert_eq!((answer.removed.len(), answer.kept.len()), (1, 1));
}

#[tokio::test]
async fn plan_leaves_a_live_cluster_unchanged() {
    let cluster = Cluster::builder().simulated_nodes(2).start().await.unwrap();

    let report = Planner::live(cluster.admin()).consolidate().await.unwrap();
    assert_eq!(report.version.source, VersionSource::Server);
    assert!(!report.answer.removed.is_empty());

    let nodes = Api::<Node>::all(cluster.admin()).list(&Default::default()).await.unwrap();
    assert_eq!(nodes.items.len(), 2);
    cluster.stop().await.unwrap();
}

#[tokio::test]
async fn plan_enforces_quota_however_its_amount_is_written() {
    let pod = "{apiVersion: v1, kind: Pod, metadata: {name: p},
        spec: {containers: [{name: c, image: i, resources: {requests: {cpu: 500m}}}]}}";

    for (amount, count, is_malformed) in
        [("3", 2, false), ("'3'", 2, false), ("2.5", 1, false), ("three", 6, true)]
    {
        let quota = format!(
            "{{apiVersion: v1, kind: ResourceQuota, metadata: {{name: q}}, spec: {{hard: {{requests.cpu: {amount}}}}}}}"
        );
        let planner = Planner::from_dumps([Source::text("dump", CLUSTER), Source::text("quota", quota)]);

        let report = planner.fit(Source::text("pod", pod), 100).await.unwrap();
        assert_eq!(report.answer[0].1.count, count, "{amount}");
        let has_warning = report.caveats.warnings.iter().any(|warning| warning.contains("malformed limits"));
        assert_eq!(has_warning, is_malformed, "{amount}");
    }
}

/// Returns how many more pods of a StatefulSet fit beside `policy`, and the plugin and reason that stop the next.
async fn fit_beside(policy: &str) -> (usize, &'static str, Reason) {
    let set = "{apiVersion: apps/v1, kind: StatefulSet, metadata: {name: db}, spec: {serviceName: db,
        selector: {matchLabels: {app: db}},
        template: {metadata: {labels: {app: db}},
          spec: {containers: [{name: c, image: i, resources: {requests: {cpu: 500m}}}]}},
        volumeClaimTemplates: [{metadata: {name: data},
          spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}]}}";
    let planner =
        Planner::from_dumps([Source::text("dump", CLUSTER), Source::text("policy", policy.to_owned())]);

    let report = planner.fit(Source::text("set", set), 100).await.unwrap();
    let fit = &report.answer[0].1;
    let unplaced = fit.unplaced.as_ref().unwrap();
    let [rejection] = &*unplaced.rejections else { panic!("expected one rejection: {unplaced:?}") };
    assert_eq!(rejection.reason.to_string(), unplaced.message);
    (fit.count, rejection.plugin, rejection.reason.clone())
}

#[tokio::test]
async fn plan_fit_gives_typed_reason_for_quota() {
    for limit in ["requests.cpu: 2100m", "persistentvolumeclaims: '0'"] {
        let quota = format!(
            "{{apiVersion: v1, kind: ResourceQuota, metadata: {{name: q}}, spec: {{hard: {{{limit}}}}}}}"
        );
        let (count, plugin, reason) = fit_beside(&quota).await;
        assert_eq!((count, plugin), (0, "ResourceQuota"), "{limit}");
        assert!(
            matches!(&reason, Reason::ResourceQuota(text) if text.contains("exceeded quota: q")),
            "{reason:?}"
        );
    }
}

#[tokio::test]
async fn plan_fit_gives_typed_reason_for_other_admission() {
    let limits = "{apiVersion: v1, kind: LimitRange, metadata: {name: l},
        spec: {limits: [{type: Container, min: {cpu: '1'}}]}}";
    let (count, plugin, reason) = fit_beside(limits).await;
    assert_eq!((count, plugin), (0, "Admission"));
    assert!(matches!(&reason, Reason::Admission(text) if text.contains("minimum cpu usage")), "{reason:?}");
}

#[tokio::test]
async fn plan_caveats_name_no_command_line_flag() {
    let report = Planner::from_dumps([Source::text("dump", CLUSTER)]).consolidate().await.unwrap();
    let caveats = [report.caveats.assumptions, report.caveats.warnings].concat().join("\n");
    assert!(caveats.contains("no emulated version is set"), "{caveats}");
    assert!(!caveats.contains("--emulated-version"), "{caveats}");
}

use k8s_openapi::api::apps::v1::Deployment;
use kube_console::why::{Diagnoser, DiagnosisError, Severity};

use super::*;

const MANIFESTS: &str = "
apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  selector: {matchLabels: {app: web}}
  template: {metadata: {labels: {app: web}}, spec: {containers: [{name: c, image: web}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: Service, metadata: {name: cart}, spec: {selector: {app: cart}, ports: [{port: 80}]}}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: dev}
rules: [{apiGroups: ['*'], resources: [deployments, replicasets, pods, services], verbs: [get, list]}]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: dev}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: dev}
subjects: [{kind: ServiceAccount, name: dev, namespace: default}]";

#[tokio::test(start_paused = true)]
async fn why_serves_user_with_few_permissions() {
    let (cluster, _) = cluster(MANIFESTS).await;
    cluster.wait_ready::<Deployment>("web").await.unwrap();
    let diagnoser = Diagnoser::new(cluster.service_account_client("default", "dev"), "default").with_probe();

    let namespace = diagnoser.diagnose(&[]).await.unwrap();
    let printed = namespace.to_string();
    assert_eq!(namespace.count(Severity::Warning), 2, "{printed}");
    assert_eq!(json!(namespace)["items"][0]["object"]["name"], "cart");
    assert!(
        printed.contains("You may not list statefulsets") && !printed.contains("replicaset/"),
        "{printed}"
    );

    let probed = diagnoser.diagnose(&["deploy/web"]).await.unwrap();
    assert_eq!(probed.severity(), Severity::Warning, "{probed}");
    assert!(json!(probed).to_string().contains("you may not get pods/proxy"), "{probed}");
}

#[tokio::test(start_paused = true)]
async fn why_and_console_name_what_is_simulated() {
    let more = "---
{apiVersion: batch/v1, kind: CronJob, metadata: {name: backup}, spec: {schedule: '* * * * *',
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never, containers: [{name: c, image: backup}]}}}}}}
---
{apiVersion: networking.k8s.io/v1, kind: Ingress, metadata: {name: web},
  spec: {defaultBackend: {service: {name: web, port: {number: 80}}}}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web},
  spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}
---
{apiVersion: autoscaling/v2, kind: HorizontalPodAutoscaler, metadata: {name: web},
  spec: {maxReplicas: 2, scaleTargetRef: {apiVersion: apps/v1, kind: Deployment, name: web}}}
---
{apiVersion: v1, kind: PersistentVolumeClaim, metadata: {name: data},
  spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}}}";
    let (cluster, console) = cluster(&format!("{MANIFESTS}\n{more}")).await;
    cluster.wait_ready::<Deployment>("web").await.unwrap();
    tokio::time::sleep(std::time::Duration::from_secs(90)).await;
    let diagnoser = Diagnoser::new(cluster.client(), "default");

    for (targets, clause) in [
        (&["nodes"][..], "it is simulated"),
        (&["pods"], "its containers are simulated"),
        (&["deploy/web", "service/web", "ingress/web", "pdb/web", "hpa/web"], "pod \"web-"),
        (&["jobs", "cronjob/backup"], "pod \"backup-"),
        (&["pvc/data"], "all nodes are simulated"),
    ] {
        for target in targets {
            let report = diagnoser.diagnose(&[target]).await.unwrap();
            let printed = report.to_string();
            assert!(printed.contains(clause) && printed.contains(" simulated, so "), "{printed}");
            assert_eq!(report.count(Severity::Info), report.count(Severity::Ok), "{printed}");
        }
    }

    let target = json!({"group": "apps", "version": "v1", "resource": "deployments", "namespace": "default", "name": "web"});
    let summary = call(&console, "summary", json!({"target": target})).await;
    assert!(summary["finding"].to_string().contains(" simulated, so "), "{summary}");
}

#[tokio::test(start_paused = true)]
async fn why_fails_for_unknown_targets() {
    let (cluster, _) = cluster(MANIFESTS).await;
    let diagnoser = Diagnoser::new(cluster.client(), "absent");

    for targets in [&[][..], &["deploy"], &["Deployment.apps/web"]] {
        assert!(matches!(diagnoser.diagnose(targets).await, Err(DiagnosisError::Rejected { code: 404, .. })));
    }
    assert_eq!(diagnoser.diagnose(&["nodes"]).await.unwrap().count(Severity::Ok), 2);
    for target in ["web", "deploy/", "pod/web/log"] {
        assert!(matches!(diagnoser.diagnose(&[target]).await, Err(DiagnosisError::Invalid(_))), "{target}");
    }
}

#[tokio::test(start_paused = true)]
async fn why_fails_for_namespace_with_forbidden_pods() {
    let (cluster, _) = cluster(&MANIFESTS.replace("pods, ", "")).await;
    cluster.wait_ready::<Deployment>("web").await.unwrap();
    let diagnoser = Diagnoser::new(cluster.service_account_client("default", "dev"), "default");

    assert!(matches!(diagnoser.diagnose(&[]).await, Err(DiagnosisError::Rejected { code: 403, .. })));
    assert_eq!(diagnoser.diagnose(&["deploy"]).await.unwrap().severity(), Severity::Info);
}

#[tokio::test(start_paused = true)]
async fn why_covers_all_namespaces() {
    let other = "---\n{apiVersion: v1, kind: Namespace, metadata: {name: other}}\n---
{apiVersion: v1, kind: Service, metadata: {name: web, namespace: other}, spec: {selector: {app: web}, ports: [{port: 80}]}}";
    let (cluster, _) = cluster(&format!("{MANIFESTS}\n{other}")).await;
    cluster.wait_ready::<Deployment>("web").await.unwrap();
    let diagnoser = Diagnoser::new(cluster.client(), "absent").with_all_namespaces();

    let printed = diagnoser.diagnose(&[]).await.unwrap().to_string();
    for line in
        ["error    service/web -n other:", "error    service/cart -n default:", "deployment/web -n default:"]
    {
        assert!(printed.contains(line), "{printed}");
    }
    assert!(matches!(diagnoser.diagnose(&["deploy/web"]).await, Err(DiagnosisError::Invalid(_))));

    let with_services = diagnoser.with_source("192.0.2.1").diagnose(&["deploy"]).await.unwrap().to_string();
    assert!(
        with_services.contains("service/web -n default") && !with_services.contains("-n other"),
        "{with_services}"
    );
}

#[tokio::test(start_paused = true)]
async fn workload_logs_follow_every_pod() {
    let (cluster, console) = cluster(&MANIFESTS.replacen("spec:\n", "spec:\n  replicas: 33\n", 1)).await;
    cluster.wait_ready::<Deployment>("web").await.unwrap();

    let input = json!({"namespace": "default", "labels": "app=web"});
    let (_, mut stream) = send(&console, request("workloadLogs", &input)).await;
    assert_eq!(next_message(&mut stream).await, json!({"begin": true}));

    let mut message = Value::Null;
    while message["followed"].is_null() {
        message = next_message(&mut stream).await;
    }
    assert_eq!(message, json!({"followed": 32, "omitted": 1}));
}

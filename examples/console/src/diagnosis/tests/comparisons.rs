//! Tests of what was asked for against what runs.

use super::*;

const STARTED: &str = "{name: app, ready: true, state: {running: {startedAt: '2026-01-02T00:00:00Z'}}}";

/// Returns a patch that gives the running container these fields, and its pod a volume `v`.
fn running(fields: &str) -> String {
    let spec = format!(
        "containers: [{{name: app, {fields}}}], volumes: [{{name: v, configMap: {{name: settings}}}}]"
    );
    format!("Pod/web: {{spec: {{{spec}}}, status: {{containerStatuses: [{STARTED}]}}}}")
}

#[track_caller]
fn check_mentions(target: &str, patch: &str, severity: &str, cause: &str) {
    let finding = check(target, patch, severity);
    assert!(
        format!("{} {}", finding.text, finding.remedy.unwrap_or_default()).contains(cause),
        "{finding:?}"
    );
}

#[test]
fn config_map_change_is_compared_with_container_start() {
    let from_key = "env: [{name: A, valueFrom: {configMapKeyRef: {name: settings, key: mode}}}]";
    let mode = "f:data: {f:mode: {}}";
    for (fields, day, managed, expected) in [
        (from_key, "02T01", mode, BUT),
        (from_key, "01T00", mode, READY),
        (from_key, "02T01", "f:data: {f:other: {}}", READY),
        (from_key, "02T01", "f:data: {f:mode: {}}, f:metadata: {f:labels: {f:chart: {}}}", GUESS),
        ("envFrom: [{configMapRef: {name: settings}}]", "02T01", mode, BUT),
        ("volumeMounts: [{name: v, subPath: mode}]", "02T01", mode, BUT),
        ("volumeMounts: [{name: v}]", "02T01", mode, GUESS),
        (
            "volumeMounts: [{name: v, subPath: typo}]",
            "01T00",
            mode,
            &format!("{BUT} a subPath mounts an empty"),
        ),
        ("envFrom: [{secretRef: {name: gone}}]", "01T00", mode, &format!("{BUT} the pod cannot start again")),
    ] {
        let entry = format!("{{time: '2026-01-{day}:00:00Z', fieldsV1: {{{managed}}}}}");
        let patch =
            format!("{}, ConfigMap/settings: {{metadata: {{managedFields: [{entry}]}}}}", running(fields));
        check("Deployment/web", &patch, expected);
    }
}

#[test]
fn image_is_compared_with_node_and_pull_policy() {
    for (image, policy, secrets, cause) in [
        ("web", "Always", "", "imagePullPolicy Always asks the registry"),
        ("web:2", "IfNotPresent", "", r#"node "n1" has "docker.io/library/web:latest""#),
        ("db:1", "Never", "", r#"node "n2" has the image"#),
        ("localhost:5000/x", "Always", "{name: pull}", r#"credentials for registry "localhost:5000""#),
    ] {
        let container = format!("{{name: app, image: '{image}', imagePullPolicy: {policy}}}");
        let pod = unready(
            &format!("containers: [{container}], imagePullSecrets: [{secrets}]"),
            "containerStatuses: [{name: app, state: {waiting: {reason: ErrImagePull}}}]",
        );
        let nodes = "Node/n1: {status: {images: [{names: ['docker.io/library/web:latest']}]}},
            Node/n2: {status: {images: [{names: ['db:1']}]}}";
        let config = STANDARD.encode(r#"{"auths": {"other.example": {}}}"#);
        let secret = json!({"type": "kubernetes.io/dockerconfigjson", "data": {".dockerconfigjson": config}});
        check_mentions("Pod/web", &format!("{pod}, {nodes}, Secret/pull: {secret}"), "Error", cause);
    }
}

#[test]
fn running_image_is_compared_with_its_tag() {
    let pod = "Pod/web: {status: {containerStatuses: [{name: app, imageID: 'web@sha256:1', state: {running: {}}}]}}";
    for (digest, expected) in [("1", READY), ("2", GUESS)] {
        let node = format!("Node/n1: {{status: {{images: [{{names: ['web@sha256:{digest}', web]}}]}}}}");
        check("Deployment/web", &format!("{pod}, {node}"), expected);
    }
}

#[test]
fn template_is_compared_with_pods() {
    let old = r#"pod "web" runs an old template (containers[app].image is web, not web:2), since"#;
    for (kind, image, strategy, expected) in [
        ("ReplicaSet", "web", "", READY),
        ("ReplicaSet", "web:2", "", &format!("{BUT} {old} a ReplicaSet")),
        ("StatefulSet", "web:2", "type: OnDelete", &format!("{BUT} {old} the update strategy")),
        (
            "StatefulSet",
            "web:2",
            "rollingUpdate: {partition: 1}",
            &format!("{GUESS} {old} the rolling update"),
        ),
        ("StatefulSet", "web:2", "", &format!(r#"{GUESS} pod "web" differs"#)),
    ] {
        let template = format!("{{spec: {{containers: [{{name: app, image: '{image}'}}]}}}}");
        let spec = format!("{SELECTOR}, template: {template}, updateStrategy: {{{strategy}}}");
        let status =
            "observedGeneration: 2, replicas: 1, readyReplicas: 1, updatedReplicas: 1, updateRevision: b";

        let target = format!("{kind}/web-1");
        let fields = format!(
            "apiVersion: apps/v1, metadata: {{generation: 2}}, spec: {{{spec}}}, status: {{{status}}}"
        );
        check(&target, &format!("{target}: {{{fields}}}"), expected);
    }
}

fn cron_job(policy: &str, image: &str, job_status: Value) -> String {
    let template = |image: &str| json!({"spec": {"containers": [{"name": "app", "image": image}]}});
    let cron_job = json!({"apiVersion": "batch/v1", "status": {"active": [{"name": "run"}]},
        "spec": {"concurrencyPolicy": policy, "jobTemplate": {"spec": {"template": template(image)}}}});
    let job = json!({"apiVersion": "batch/v1",
        "spec": {"selector": {"matchLabels": {"app": "web"}}, "template": template("web")},
        "metadata": {"ownerReferences": [{"kind": "CronJob", "name": "x"}]}, "status": job_status});
    format!("CronJob/x: {cron_job}, Job/run: {job}")
}

#[test]
fn cron_job_is_compared_with_its_active_job() {
    let pull = with_status("state: {waiting: {reason: ErrImagePull}}");
    for (policy, image, ready, others, severity, cause) in [
        ("Forbid", "web:2", 0, &*pull, "Error", "not web:2), and concurrencyPolicy Forbid"),
        ("Allow", "web:2", 0, &pull, "Error", "delete the Job"),
        ("Forbid", "web", 1, "", "Ok", "running"),
        (
            "Forbid",
            "web",
            1,
            "events: [[CronJob/x, JobAlreadyActive, a]]",
            "Warning",
            "outlasts the schedule",
        ),
        ("Replace", "web", 1, "events: [[CronJob/x, SuccessfulDelete, a]]", "Warning", "Replace"),
        ("Allow", "web", 1, "events: [[CronJob/x, MissSchedule, a]]", "Warning", "startingDeadlineSeconds"),
    ] {
        let patch = format!("{}, {others}", cron_job(policy, image, json!({"ready": ready})));
        check_mentions("CronJob/x", &patch, severity, cause);
    }
}

#[test]
fn listed_failure_is_judged_by_its_owner() {
    let ended = |type_: &str| json!({"conditions": [{"type": type_, "status": "True"}]});
    let pod = "Pod/web: {metadata: {ownerReferences: [{kind: Job, name: run}]}, status: {phase: Failed}}";
    let later = json!({"apiVersion": "batch/v1", "status": ended("Complete"),
        "metadata": {"creationTimestamp": "2026-01-01T00:00:00Z",
            "ownerReferences": [{"kind": "CronJob", "name": "x"}]}});

    for (target, outcome, others, expected) in [
        ("Pod/web", "Complete", String::new(), Severity::Info),
        ("Pod/web", "Failed", String::new(), Severity::Error),
        ("Job/run", "Failed", String::new(), Severity::Error),
        ("Job/run", "Failed", format!("Job/later: {later}"), Severity::Info),
        ("Pod/web", "Failed", format!("Job/later: {later}"), Severity::Info),
    ] {
        let patch = format!("{}, {pod}, {others}", cron_job("Allow", "web", ended(outcome)));
        assert_eq!(evaluate(target, &patch, diagnose_listed).unwrap().severity, expected, "{patch}");
    }
}

#[test]
fn service_name_is_compared_with_services() {
    let set = json!({"apiVersion": "apps/v1", "status": {"replicas": 1, "readyReplicas": 1, "updatedReplicas": 1},
        "spec": {"serviceName": "db", "template": {"metadata": {"labels": {"app": "db"}}}}});
    let client = "Pod/client: {spec: {containers: [{args: ['--peer=x-0.db:80']}]}}";
    for (others, expected) in [
        ("Service/db: {spec: {clusterIP: None, selector: {app: db}}}", READY),
        ("Service/db: {spec: {clusterIP: None, selector: {app: typo}}}", BUT),
        ("Service/db: {spec: {selector: {app: db}}}", GUESS),
        ("Service/peers: {spec: {clusterIP: None, selector: {app: db}}}", BUT),
        (client, BUT),
        ("", &format!("{READY}, but its serviceName")),
    ] {
        check("StatefulSet/x", &format!("StatefulSet/x: {set}, {others}"), expected);
    }
}

#[test]
fn addresses_and_variables_are_compared_with_what_exists() {
    let closed = policy("podSelector: {}, policyTypes: [Ingress]");
    for (fields, others, severity, cause) in [
        ("args: ['--api=http://web.shop', 'https://example.com', 'app:1']", "", "Ok", ""),
        ("args: ['--api=web.shop:8080']", "", "Info", "names port 8080 of Service"),
        (
            "args: ['web.shop:8080']",
            "log: 'web.shop:8080: connection refused'",
            "Warning",
            "which has only 80",
        ),
        ("args: [web.svc.cluster.local]", "", "Info", r#"is in namespace "shop""#),
        (
            "envFrom: [{configMapRef: {name: settings}}]",
            "ConfigMap/settings: {data: {DB_HOST: db}}",
            "Info",
            "DB_HOST",
        ),
        ("env: [{name: A, value: $(B)}, {name: B}]", "", "Info", "gets $(B) literally"),
        ("env: [{name: B}, {name: A, value: $(B) $$(C) $(date)}]", "", "Ok", ""),
        ("env: [{name: A, value: a}, {name: A, value: b}]", "", "Info", "twice"),
        ("envFrom: [{configMapRef: {name: typo, optional: true}}]", "", "Info", "optional ConfigMap"),
        ("command: [app, $B], env: [{name: B}]", "", "Info", "no shell"),
    ] {
        check_mentions("Deployment/web", &format!("{}, {others}", running(fields)), severity, cause);
    }

    let client = format!(
        "Pod/client: {{spec: {{nodeName: n1, containers: [{{name: app, args: ['http://web']}}]}},
        status: {{containerStatuses: [{STARTED}], conditions: [{{type: Ready, status: 'True'}}]}}}}"
    );
    check_mentions("Pod/client", &format!("{client}, {closed}"), "Info", "NetworkPolicy shop/p");
    check_mentions(
        "Pod/client",
        &client.replace("nodeName", "hostNetwork: true, nodeName"),
        "Info",
        "cluster DNS",
    );
}

#[test]
fn failure_at_end_of_log_is_a_guess() {
    for (log, expected) in [
        ("open /data/a: Permission denied", GUESS),
        ("level=error msg=oops", GUESS),
        (r#"{"level":"error"}"#, GUESS),
        (r#"failed=0 errors: 0 {"error":null} GET /error 3 passed, 0 failed"#, READY),
        ("connection refused\nretrying\nconnected\nserving", READY),
    ] {
        check("Deployment/web", &format!("log: {}", json!(log)), expected);
    }
}

#[test]
fn daemon_set_is_compared_with_nodes() {
    let status =
        "desiredNumberScheduled: 1, currentNumberScheduled: 1, numberReady: 1, updatedNumberScheduled: 1";
    for (spec, expected) in
        [("", GUESS), ("tolerations: [{operator: Exists}]", READY), ("nodeSelector: {a: b}", READY)]
    {
        let spec = format!("{SELECTOR}, template: {{spec: {{{spec}}}}}");
        let set = format!("DaemonSet/x: {{apiVersion: apps/v1, spec: {{{spec}}}, status: {{{status}}}}}");
        check(
            "DaemonSet/x",
            &format!("{set}, Node/n2: {{spec: {{taints: [{{key: gpu, effect: NoSchedule}}]}}}}"),
            expected,
        );
    }
}

#[test]
fn budget_that_blocks_drain_is_named() {
    for (allowed, is_cordoned, expected) in [(1, true, "Ok"), (0, false, "Info"), (0, true, "Warning")] {
        let budget = json!({"apiVersion": "policy/v1", "spec": {"selector": {"matchLabels": {"app": "web"}}},
            "status": {"disruptionsAllowed": allowed, "expectedPods": 1}});
        let patch =
            format!("PodDisruptionBudget/x: {budget}, Node/n1: {{spec: {{unschedulable: {is_cordoned}}}}}");
        check("PodDisruptionBudget/x", &patch, expected);
    }
}

#[test]
fn claim_is_compared_with_its_volume_and_mounts() {
    let claim = "PersistentVolumeClaim/data: {spec: {resources: {requests: {storage: 2Gi}}}, status: {capacity: {storage: 1Gi}}}";
    check("PersistentVolumeClaim/data", claim, "Warning: the claim asks for 2Gi");

    let pod = "Pod/web: {spec: {volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]}}";
    check("Deployment/web", pod, &format!("{GUESS} no container mounts"));
}

#[test]
fn file_error_is_compared_with_mounts() {
    let mount = "volumeMounts: [{name: v, mountPath: /app}]";
    for (fields, log, cause) in [
        (mount, "open /app/main: No such file or directory", "hides the image's files"),
        (mount, "/app/run.sh: Permission denied", "defaultMode"),
        (mount, "/app/cache: Read-only file system", "at /app is read-only"),
        ("securityContext: {readOnlyRootFilesystem: true}", "/tmp/a: Read-only file system", "readOnlyRoot"),
        ("securityContext: {runAsUser: 5}", "/apple: Permission denied", "runAsUser 5"),
    ] {
        check_mentions("Deployment/web", &format!("{}, log: '{log}'", running(fields)), GUESS, cause);
    }
}

#[test]
fn pending_pod_is_compared_with_nodes() {
    for (spec, cause) in [
        ("nodeSelector: {disk: ssd}", "no node has the label disk=ssd"),
        (
            "containers: [{name: app, resources: {requests: {cpu: '500'}}}]",
            "500 of cpu, and the largest node has 2",
        ),
    ] {
        let pod = format!(
            "Pod/web: {{spec: {{nodeName: null, {spec}}}, status: {{conditions: [{{type: PodScheduled}}]}}}}"
        );
        check_mentions(
            "Pod/web",
            &format!("{pod}, Node/n1: {{status: {{allocatable: {{cpu: '2'}}}}}}"),
            "Error",
            cause,
        );
    }
}

#[test]
fn failing_probe_is_compared_with_declared_ports() {
    let pod = unready(
        "containers: [{name: app, ports: [{containerPort: 8080}], readinessProbe: {httpGet: {port: 80}}}]",
        "containerStatuses: [{name: app, state: {running: {}}}]",
    );
    check_mentions("Pod/web", &pod, "Warning", "uses port 80, while it declares port 8080");
}

#[test]
fn configuration_explains_a_container_that_crashes() {
    let exit = "lastState: {terminated: {exitCode: 1}}, state: {waiting: {reason: CrashLoopBackOff}}";
    let secret = format!("Secret/db: {{data: {{password: '{}'}}}}", STANDARD.encode("a\n"));
    for (fields, cause) in [
        ("volumeMounts: [{name: v, subPath: typo}]", "a subPath mounts an empty directory"),
        ("envFrom: [{secretRef: {name: db}}]", "ends in a newline"),
    ] {
        let spec = format!(
            "containers: [{{name: app, {fields}}}], volumes: [{{name: v, configMap: {{name: settings}}}}]"
        );
        let pod = unready(&spec, &format!("containerStatuses: [{{name: app, restartCount: 5, {exit}}}]"));
        check_mentions("Pod/web", &format!("{pod}, {secret}"), "Error", cause);
    }
}

#[test]
fn pending_claim_is_compared_with_volumes_of_its_class() {
    let claim = "PersistentVolumeClaim/data: {status: {phase: Pending}, spec: {storageClassName: manual, volumeName: null,
        accessModes: [ReadWriteMany], resources: {requests: {storage: 2Gi}}}}";
    for (phase, size, mode, cause) in [
        ("Released", "2Gi", "ReadWriteMany", "is Released"),
        ("Available", "1Gi", "ReadWriteMany", "has 1Gi, not 2Gi"),
        ("Available", "2Gi", "ReadWriteOnce", "lacks access mode ReadWriteMany"),
        ("Bound", "1Gi", "ReadWriteMany", r#"StorageClass "manual" does not exist"#),
    ] {
        let spec = format!("storageClassName: manual, capacity: {{storage: {size}}}, accessModes: [{mode}]");
        let volume = format!(
            "PersistentVolume/pv: {{metadata: {{namespace: ''}}, spec: {{{spec}}}, status: {{phase: {phase}}}}}"
        );
        check_mentions("PersistentVolumeClaim/data", &format!("{claim}, {volume}"), "Error", cause);
    }
}

#[test]
fn forbidden_request_is_compared_with_role_bindings() {
    let pod =
        "Pod/web: {spec: {serviceAccountName: web}}, log: 'forbidden: User system:serviceaccount:shop:web'";
    for (namespace, expected) in [("default", BUT), ("shop", GUESS)] {
        let binding = format!(
            "RoleBinding/web: {{subjects: [{{kind: ServiceAccount, name: web, namespace: {namespace}}}]}}"
        );
        check("Deployment/web", &format!("{pod}, {binding}"), expected);
    }
}

#[test]
fn egress_policy_is_compared_with_api_server_endpoint() {
    let cluster = "log: 'dial tcp 10.96.0.1:443: i/o timeout',
        Service/kubernetes: {metadata: {namespace: default}, spec: {clusterIP: 10.96.0.1}},
        EndpointSlice/kubernetes: {metadata: {namespace: default}, endpoints: [{addresses: [192.0.2.7]}], ports: [{port: 6443}]}";
    for (port, expected) in [(443, BUT), (6443, GUESS)] {
        let egress = format!("[{{ports: [{{port: {port}}}, {{port: 53, protocol: UDP}}]}}]");
        let spec = format!("podSelector: {{}}, policyTypes: [Egress], egress: {egress}");
        let policy = format!("NetworkPolicy/out: {{apiVersion: networking.k8s.io/v1, spec: {{{spec}}}}}");
        check("Deployment/web", &format!("{cluster}, {policy}"), expected);
    }
}

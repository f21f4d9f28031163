use super::*;

#[test]
fn deployment_diagnosis_finds_cause_in_pods_and_replica_sets() {
    let refused = |message: &str| {
        format!(
            "Pod/web: null, ReplicaSet/web-1: {{status: {{conditions: [{{type: ReplicaFailure, status: 'True', message: '{message}'}}]}}}}"
        )
    };
    let crash = with_status(&crashed("exitCode: 1"));
    for (fields, others, expected) in [
        ("", String::new(), "Ok: 1 of 1 pod ready"),
        ("spec: {replicas: 0}, status: null", String::new(), "Info: it is scaled to zero"),
        ("metadata: {generation: 2}", String::new(), "Warning: its controller has not seen"),
        (
            "status: {readyReplicas: 0}",
            crash.clone(),
            r#"Error: 0 of 1 pod ready, because container "app" failed"#,
        ),
        (
            "status: {replicas: 2}",
            crash,
            r#"Error: the rollout has not finished, because container "app" failed"#,
        ),
        (
            "status: null",
            refused("pods x is forbidden: exceeded quota: q"),
            "Error: 0 of 1 pod ready, because new pods are refused: exceeded quota: q",
        ),
        (
            "status: null",
            refused("admission webhook denied"),
            "Error: 0 of 1 pod ready, because new pods are refused: admission webhook",
        ),
        (
            "spec: {paused: true}, status: {updatedReplicas: 0}",
            String::new(),
            "Warning: the rollout has not finished, because the Deployment is paused",
        ),
    ] {
        check("Deployment/web", &format!("Deployment/web: {{{fields}}}, {others}"), expected);
    }
}

#[test]
fn workload_diagnosis_covers_other_controllers() {
    let apps = "apiVersion: apps/v1";
    let batch = "apiVersion: batch/v1";
    let failed = "status: {conditions: [{type: Failed, status: 'True', reason: BackoffLimitExceeded, message: too often}]}";
    let oom = unready(
        "",
        "phase: Failed, containerStatuses: [{name: app, state: {terminated: {exitCode: 137, reason: OOMKilled}}}]",
    );
    let selects = format!("spec: {{{SELECTOR}}}, {failed}");
    let run = format!(
        "Job/run: {{{batch}, metadata: {{ownerReferences: [{{kind: CronJob, name: x}}]}}, {failed}}}"
    );
    let on_delete = "spec: {updateStrategy: {type: OnDelete}}, status: {replicas: 1, readyReplicas: 1}";
    for (target, version, fields, others, expected) in [
        (
            "StatefulSet/x",
            apps,
            "",
            "events: [[StatefulSet/x, FailedCreate, denied]]",
            "Error: 0 of 1 pod ready, because new pods are refused: denied",
        ),
        (
            "StatefulSet/x",
            apps,
            "",
            "events: [[StatefulSet/x, FailedCreate, a], [StatefulSet/x, SuccessfulCreate, b]]",
            "Warning: 0 of 1",
        ),
        ("StatefulSet/x", apps, on_delete, "", "Ok: 1 of 1"),
        ("DaemonSet/x", apps, "", "", "Info: no node matches"),
        (
            "DaemonSet/x",
            apps,
            "status: {desiredNumberScheduled: 3, numberReady: 2}",
            "",
            "Warning: 2 of 3 pods ready",
        ),
        ("Job/x", batch, failed, "", "Error: the Job has failed: too often"),
        (
            "Job/x",
            batch,
            &*selects,
            &*oom,
            r#"Error: the Job has failed (BackoffLimitExceeded), because container "app" ran out of memory"#,
        ),
        (
            "Job/x",
            batch,
            "",
            "events: [[Job/x, FailedCreate, denied]]",
            "Error: the Job is not running, because new pods are refused",
        ),
        ("CronJob/x", batch, "", &*run, "Error: in its last run, the Job has failed"),
        ("CronJob/x", batch, "spec: {suspend: true}", "", "Info: the CronJob is suspended"),
    ] {
        check(target, &format!("{target}: {{{version}, {fields}}}, {others}"), expected);
    }
}

#[test]
fn node_diagnosis_reads_conditions() {
    let ready = "{type: Ready, status: 'True'}";
    for (conditions, cordoned, expected) in [
        (ready.to_owned(), false, "Ok: the node is ready"),
        (ready.to_owned(), true, r#"Warning: node "n1" is cordoned"#),
        (
            format!("{ready}, {{type: DiskPressure, status: 'True'}}"),
            true,
            r#"Error: node "n1" is low on disk space"#,
        ),
        (
            "{type: Ready, status: 'False', message: runtime down}".into(),
            false,
            r#"Error: node "n1" is not ready: runtime down"#,
        ),
        (String::new(), false, r#"Error: node "n1" has never reported"#),
    ] {
        check(
            "Node/n1",
            &format!(
                "Node/n1: {{spec: {{unschedulable: {cordoned}}}, status: {{conditions: [{conditions}]}}}}"
            ),
            expected,
        );
    }
}

#[test]
fn claim_diagnosis_explains_why_it_is_not_bound() {
    let local = "spec: {storageClassName: local}";
    let delayed = "StorageClass/local: {volumeBindingMode: WaitForFirstConsumer}";
    let used =
        format!("{delayed}, Pod/web: {{spec: {{volumes: [{{persistentVolumeClaim: {{claimName: c}}}}]}}}}");
    let taken = "PersistentVolume/pv: {spec: {claimRef: {namespace: shop, name: old}}}";
    for (fields, others, expected) in [
        ("spec: {volumeName: pv}, status: {phase: Bound}", "", "Ok: the claim is bound"),
        ("spec: {volumeName: pv}, status: {phase: Lost}", "", "Error: the claim has lost"),
        ("", "", "Error: the claim has no StorageClass"),
        ("spec: {storageClassName: gone}", "", r#"Error: StorageClass "gone" does not exist"#),
        ("spec: {storageClassName: gone}", "forbidden: [StorageClass]", "Warning: the provisioner of class"),
        (
            local,
            "",
            r#"Warning: the provisioner of class "local" has not created a volume yet: example.com/disk"#,
        ),
        (
            local,
            "events: [[PersistentVolumeClaim/c, ProvisioningFailed, full]]",
            "Error: the volume cannot be provisioned: full",
        ),
        (
            local,
            "StorageClass/local: {provisioner: kubernetes.io/no-provisioner}",
            "Error: no PersistentVolume of class",
        ),
        (local, delayed, "Info: the claim is bound once a pod uses it"),
        (local, &*used, r#"Warning: the claim is bound once pod "web" is scheduled"#),
        (
            "spec: {volumeName: pv}",
            "",
            r#"Error: PersistentVolume "pv", which the claim names, does not exist"#,
        ),
        (
            "spec: {volumeName: pv}",
            taken,
            r#"Error: PersistentVolume "pv" is reserved for another claim, shop/old"#,
        ),
        (
            "metadata: {deletionTimestamp: '2026-01-02T00:00:00Z'}",
            &*used,
            r#"Warning: deletion has not finished, because pod "web" still uses"#,
        ),
    ] {
        check(
            "PersistentVolumeClaim/c",
            &format!("PersistentVolumeClaim/c: {{{fields}}}, {others}"),
            expected,
        );
    }
}

#[test]
fn any_kind_is_diagnosed_by_finalizers_and_conditions() {
    for (fields, expected) in [
        (
            "metadata: {deletionTimestamp: '2026-01-02T00:00:00Z', finalizers: [a]}",
            r#"Warning: deletion has not finished, because finalizer "a" has not"#,
        ),
        ("metadata: {deletionTimestamp: '2026-01-02T00:00:00Z'}", "Warning: the Offer is terminating"),
        (
            "status: {conditions: [{type: Ready, status: 'False', message: sold out}]}",
            "Error: it is not ready: sold out",
        ),
    ] {
        check("Offer/x", &format!("Offer/x: {{{fields}}}"), expected);
    }
    assert_eq!(evaluate("ConfigMap/settings", "", diagnose), None);
}

#[test]
fn undecodable_related_object_is_named_and_not_taken_for_missing() {
    for (object, expected) in
        [("Service/web", UNVERIFIED), ("Secret/tls", UNVERIFIED), ("Ingress/other", HOLDS)]
    {
        let patch = format!("{object}: {{{UNDECODABLE}}}");
        check("Ingress/web", &patch, expected);

        let notes = evaluate("Ingress/web", &patch, |ingress, observed| {
            diagnose(ingress, observed);
            observed.omissions()
        });
        let start = format!("{} cannot be decoded", object.replace('/', " shop/"));
        assert!(notes.len() == 1 && notes[0].starts_with(&start), "{notes:?}");

        // The decoder's message quotes the value, so it is left out for a Secret.
        assert_eq!(notes[0].contains("never"), object != "Secret/tls", "{notes:?}");
    }
}

#[test]
fn summary_links_owners_dependents_and_users() {
    let relations = |target| {
        let summary = evaluate(target, "", |it, observed| {
            json!(crate::summary::summarize(it, &Value::Null, &TraceOptions::default(), observed))
        });
        let links =
            |it: &Value| Vec::from_iter(items(&it["links"]).iter().map(|link| text(&link["kind"]))).join(" ");
        Vec::from_iter(
            items(&summary["relations"]).iter().map(|it| format!("{}: {}", text(&it["title"]), links(it))),
        )
    };
    assert_eq!(relations("Pod/web"), ["Owners: ReplicaSet Deployment", "Uses: Node", "Used by: Service"]);
    assert_eq!(relations("Deployment/web"), ["Dependents: ReplicaSet Pod", "Used by: Service"]);
    assert_eq!(relations("Service/web"), ["Used by: Ingress"]);
}

#[test]
fn stale_ready_condition_is_not_verified() {
    let stale = "Warning: its controller has not seen";
    for (of_status, of_condition, expected) in
        [(None, None, "Ok"), (None, Some(2), "Ok"), (None, Some(1), stale), (Some(1), None, stale)]
    {
        let ready = json!({"type": "Ready", "status": "True", "observedGeneration": of_condition});
        let status = json!({"observedGeneration": of_status, "conditions": [ready]});
        check("Offer/x", &format!("Offer/x: {{metadata: {{generation: 2}}, status: {status}}}"), expected);
    }
}

#[test]
fn volume_that_fills_the_disk_is_named_for_its_node_and_claim() {
    let claim =
        "PersistentVolumeClaim/data: {metadata: {annotations: {volume.kubernetes.io/selected-node: n1}}}";
    let full = r#"Error: node "n1" has DiskPressure and gets no new pods: PVC shop/data uses 9Gi"#;
    let low = r#"Warning: node "n1" is low on disk space: PVC shop/data uses 9Gi"#;
    for (target, status, culprit, expected) in [
        ("Node/n1", "True", "data", full),
        ("Node/n1", "False", "data", low),
        ("PersistentVolumeClaim/data", "True", "data", full),
        ("PersistentVolumeClaim/data", "True", "data-2", "Ok: the claim is bound"),
    ] {
        let pressure = format!(
            "type: DiskPressure, status: '{status}', reason: VolumesFillDisk, message: PVC shop/{culprit} uses 9Gi"
        );
        let node =
            format!("Node/n1: {{status: {{conditions: [{{type: Ready, status: 'True'}}, {{{pressure}}}]}}}}");
        check(target, &format!("{node}, {claim}"), expected);
    }
}

//! Volumes whose data or node is gone, and classes of Rancher's provisioner.

use super::*;

const CLAIM: &str = "PersistentVolumeClaim/data";
const VOLUME: &str = "PersistentVolume/pv";
const MOUNT: &str = "volumes: [{name: v, persistentVolumeClaim: {claimName: data}}]";
const MISSING: &str = r#"the data of PersistentVolume "pv" is missing on its node"#;
const NO_PATH: &str =
    r#"[Pod/web, FailedMount, 'MountVolume.SetUp failed for volume "v" : path "/v/pv" does not exist']"#;
const BOUND: &str = "Ok: the claim is bound";

/// Returns a patch with a bound volume whose node affinity has this term.
fn volume(provisioner: &str, term: &str) -> String {
    format!(
        "{VOLUME}: {{metadata: {{annotations: {{pv.kubernetes.io/provisioned-by: {provisioner}}}}},
            spec: {{claimRef: {{namespace: shop, name: data}}, nodeAffinity: {{required: {{nodeSelectorTerms: [{term}]}}}}}},
            status: {{phase: Bound}}}}"
    )
}

fn term(list: &str, key: &str, value: &str) -> String {
    format!("{{{list}: [{{key: {key}, operator: In, values: [{value}]}}]}}")
}

/// Returns a patch in which the pod's container, which started on `day`, has exited, and these Events follow.
fn stopped(day: &str, events: &str) -> String {
    let exit = format!("terminated: {{exitCode: 255, startedAt: '{day}T00:00:00Z'}}");
    let pod = unready(MOUNT, &format!("containerStatuses: [{{name: app, state: {{{exit}}}}}]"));
    let volume = volume("kube-node/local-path", &term("matchFields", "metadata.name", "n1"));
    format!("{pod}, {volume}, Deployment/web: {{status: {{readyReplicas: 0}}}}, events: [{events}]")
}

#[test]
fn missing_volume_data_is_named_for_volume_claim_pod_and_workload() {
    let stock = r#"[Pod/web, FailedMount, 'MountVolume.NewMounter initialization failed for volume "pv" : path "/v/pv" does not exist'],
        [Pod/web, FailedMount, 'Unable to attach or mount volumes: timed out waiting for the condition']"#;
    let image = r#"[Pod/web, FailedMapVolume, 'MapVolume.SetUpDevice failed for volume "pv" : volume "pv" not found']"#;
    let of_pod = format!(r#"the pod cannot use claim "data", because {MISSING}"#);

    for events in [NO_PATH, stock, image] {
        let patch = stopped("2025-12-31", events);
        check(VOLUME, &patch, &format!("Error: {MISSING}"));
        check("Pod/web", &patch, &format!("Error: {of_pod}"));
        check("Deployment/web", &patch, &format!("Error: 0 of 1 pod ready, because {of_pod}"));

        let finding = check(CLAIM, &patch, &format!("Error: {MISSING}"));
        assert!(finding.remedy.unwrap().contains("cluster volume restore"));
    }
}

#[test]
fn missing_volume_data_is_found_without_cluster_wide_permissions() {
    let patch = format!("{}, forbidden: [PersistentVolume, Node]", stopped("2025-12-31", NO_PATH));
    let finding = check(CLAIM, &patch, &format!(r#"Error: {MISSING}: path "/v/pv" does not exist"#));
    assert!(!finding.remedy.unwrap().contains("cluster volume"));
}

#[test]
fn stale_or_unrelated_mount_failure_does_not_accuse_volume() {
    let other =
        r#"[Pod/web, FailedMount, 'MountVolume.SetUp failed for volume "w" : path "/w" does not exist']"#;
    for patch in [
        stopped("2026-01-02", NO_PATH),
        stopped("2025-12-31", &format!("{NO_PATH}, [Pod/web, Pulling, web]")),
        stopped("2025-12-31", &format!("{NO_PATH}, {other}")),
    ] {
        check(CLAIM, &patch, BOUND);
        check(VOLUME, &patch, "Ok: the volume is bound to claim shop/data");
        check("Pod/web", &patch, r#"Error: container "app""#);
    }

    let running = "containerStatuses: [{name: app, state: {running: {startedAt: '2026-01-02T00:00:00Z'}}}]";
    let neighbour =
        format!("Pod/client: {{spec: {{containers: [{{name: app}}], {MOUNT}}}, status: {{{running}}}}}");
    check(CLAIM, &format!("{}, {neighbour}", stopped("2025-12-31", NO_PATH)), BOUND);
}

#[test]
fn volume_needs_a_ready_node() {
    let by_host = |host| term("matchExpressions", "kubernetes.io/hostname", host);
    let gone = r#"Error: PersistentVolume "pv" is on node "old", which does not exist"#;
    let down = r#"Error: PersistentVolume "pv" is unavailable, because node "n1" has stopped reporting"#;

    for (term, ready, forbidden, expected) in [
        (by_host("host-1"), "True", "", BOUND),
        (by_host("host-1"), "Unknown", "", down),
        (by_host("old"), "True", "", gone),
        (by_host("old"), "True", "Node", BOUND),
        (by_host("old, host-1"), "True", "", BOUND),
        (term("matchFields", "metadata.name", "old"), "True", "", gone),
        (term("matchExpressions", "topology.kubernetes.io/zone", "empty"), "True", "", BOUND),
    ] {
        let node = format!(
            "Node/n1: {{metadata: {{labels: {{kubernetes.io/hostname: host-1}}}},
                status: {{conditions: [{{type: Ready, status: '{ready}'}}]}}}}"
        );
        check(CLAIM, &format!("{}, {node}, forbidden: [{forbidden}]", volume("other", &term)), expected);
    }

    let pod = unready(&format!("nodeName: null, {MOUNT}"), "phase: Pending");
    let patch = format!("{}, {pod}", volume("other", &by_host("old")));
    check(VOLUME, &patch, gone);
    check(
        "Pod/web",
        &patch,
        r#"Error: the pod cannot use claim "data", because PersistentVolume "pv" is on"#,
    );
}

#[test]
fn unserved_rancher_claim_names_the_built_in_provisioner() {
    let claim = format!(
        "{CLAIM}: {{metadata: {{annotations: {{volume.kubernetes.io/storage-provisioner: rancher.io/local-path}}}},
            spec: {{volumeName: null}}, status: {{phase: Pending}}}}"
    );
    let pod = unready(&format!("nodeName: null, {MOUNT}"), "phase: Pending");
    let built_in = "StorageClass/local-path: {provisioner: kube-node/local-path}";

    for (others, is_named) in [
        (built_in.to_owned(), true),
        ("forbidden: [StorageClass]".to_owned(), true),
        (format!("{built_in}, events: [[{CLAIM}, Provisioning, busy]]"), false),
        (String::new(), false),
    ] {
        for target in [CLAIM, "Pod/web"] {
            let finding = check(target, &format!("{claim}, {pod}, {others}"), "Warning");
            assert_eq!(
                finding.remedy.unwrap().contains("kube-node/local-path"),
                is_named,
                "{target} {others}"
            );
        }
    }
}

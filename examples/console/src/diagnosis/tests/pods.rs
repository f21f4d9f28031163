use super::*;

const CREATING: &str = "containerStatuses: [{name: app, state: {waiting: {reason: ContainerCreating}}}]";

#[test]
fn pod_diagnosis_explains_each_exit() {
    let killed = "events: [[Pod/web, Unhealthy, 'Liveness probe failed: timeout'], [Pod/web, Killing, 'Container app failed liveness probe']]";
    for (exit, extra, expected) in [
        ("exitCode: 1", "", r#"Error: container "app" failed with exit code 1 (3 restarts)"#),
        (
            "exitCode: 127, message: oops",
            "",
            r#"Error: container "app" failed with exit code 127 (command not found) (3 restarts): oops"#,
        ),
        (
            "exitCode: 137, reason: OOMKilled",
            "",
            r#"Error: container "app" ran out of memory at its limit of 64Mi"#,
        ),
        (
            "exitCode: 128, reason: StartError, message: no such file",
            "",
            r#"Error: container "app" cannot start: no such file"#,
        ),
        ("exitCode: 0", "", r#"Error: container "app" exits with code 0, but is expected to keep running"#),
        (
            "exitCode: 137",
            killed,
            r#"Error: container "app" was killed for failing its liveness probe (3 restarts): timeout"#,
        ),
        (
            "exitCode: 1, startedAt: '2026-01-02T00:00:00Z'",
            killed,
            r#"Error: container "app" failed with exit code 1"#,
        ),
    ] {
        check("Pod/web", &format!("{}, {extra}", with_status(&crashed(exit))), expected);
    }
}

#[test]
fn pod_diagnosis_points_to_log_of_failing_container() {
    let inits = "initContainers: [{name: done}, {name: proxy, restartPolicy: Always}, {name: migrate}]";
    let crash = crashed("exitCode: 2");
    let up = "ready: true, state: {running: {}}";
    let restarted = "restartCount: 1, state: {running: {}}, lastState: {terminated: {exitCode: 2}}";
    let waiting = "state: {waiting: {reason: PodInitializing}}";
    for (proxy, migrate, expected, container, previous) in [
        (up, &*crash, r#"Error: init container "migrate" failed with exit code 2"#, "migrate", false),
        (up, restarted, r#"Error: init container "migrate" failed with exit code 2"#, "migrate", true),
        (&*crash, waiting, r#"Error: sidecar "proxy" failed with exit code 2"#, "proxy", false),
        (
            up,
            "state: {running: {}}",
            r#"Warning: init container "migrate" has not finished"#,
            "migrate",
            false,
        ),
    ] {
        let done = "{name: done, state: {terminated: {exitCode: 0}}}";
        let status = format!(
            "{CREATING}, initContainerStatuses: [{done}, {{name: proxy, {proxy}}}, {{name: migrate, {migrate}}}]"
        );
        let log = check("Pod/web", &unready(inits, &status), expected).log.unwrap();
        assert_eq!((&*log.container, log.previous), (container, previous), "{expected}");
    }
}

#[test]
fn pod_diagnosis_names_missing_volume_source() {
    let failed_mount = "events: [[Pod/web, FailedMount, denied]]";
    for (source, extra, expected) in [
        ("configMap: {name: gone}", "", r#"Error: ConfigMap "gone", which volume "v" needs, does not exist"#),
        ("secret: {secretName: gone}", "", r#"Error: Secret "gone", which volume "v" needs"#),
        ("projected: {sources: [{secret: {name: gone}}]}", "", r#"Error: Secret "gone""#),
        (
            "configMap: {name: settings, items: [{key: mode}, {key: size}]}",
            "",
            r#"Error: ConfigMap "settings" has no key "size""#,
        ),
        ("configMap: {name: gone, optional: true}", "", "Warning: the pod's containers are being created"),
        (
            "secret: {secretName: gone}",
            "forbidden: [Secret]",
            "Warning: the pod's containers are being created",
        ),
        ("nfs: {}", failed_mount, "Error: the pod cannot start: denied"),
        (
            "nfs: {}",
            "events: [[Pod/web, FailedMount, denied], [Pod/web, Pulling, web]]",
            "Warning: the pod waits for an image",
        ),
    ] {
        let pod = unready(&format!("volumes: [{{name: v, {source}}}]"), CREATING);
        check("Pod/web", &format!("{pod}, {extra}"), expected);
    }
}

#[test]
fn pod_diagnosis_names_missing_environment_source() {
    let status = "containerStatuses: [{name: app, state: {waiting: {reason: CreateContainerConfigError, message: runs as root}}}]";
    for (environment, expected) in [
        ("envFrom: [{secretRef: {name: gone}}]", r#"Error: Secret "gone", which container "app" needs"#),
        (
            "env: [{name: A, valueFrom: {secretKeyRef: {name: tls, key: k}}}]",
            r#"Error: Secret "tls" has no key "k", which variable A of"#,
        ),
        (
            "env: [{name: A, valueFrom: {configMapKeyRef: {name: settings, key: mode}}}]",
            r#"Error: container "app" cannot start: runs as root"#,
        ),
    ] {
        check("Pod/web", &unready(&format!("containers: [{{name: app, {environment}}}]"), status), expected);
    }
}

#[test]
fn pod_diagnosis_explains_image_pulls_and_probes() {
    let back_off =
        "containerStatuses: [{name: app, state: {waiting: {reason: ImagePullBackOff, message: waiting}}}]";
    let running = "started: false, state: {running: {startedAt: '2026-01-01T00:00:00Z'}}";
    let slow = unready(
        "containers: [{name: app, startupProbe: {}}]",
        &format!("containerStatuses: [{{name: app, {running}}}]"),
    );
    let restarted = with_status("state: {running: {startedAt: '2026-01-02T00:00:00Z'}}");
    let probe = |kind: &str| format!("events: [[Pod/web, Unhealthy, '{kind} probe failed: 503']]");
    let pull = r#"events: [[Pod/web, Failed, 'Failed to pull image "web": not found']]"#.to_owned();
    for (pod, events, expected) in [
        (unready("", back_off), pull, r#"Error: image "web" of container "app" cannot be pulled: not found"#),
        (
            unready("imagePullSecrets: [{name: gone}]", back_off),
            String::new(),
            r#"Error: Secret "gone", which the image pull needs"#,
        ),
        (
            with_status(running),
            probe("Readiness"),
            r#"Error: container "app" fails its readiness probe: 503"#,
        ),
        (slow, probe("Startup"), r#"Error: container "app" fails its startup probe: 503"#),
        (restarted, probe("Readiness"), r#"Warning: container "app" has not passed its readiness probe yet"#),
    ] {
        check("Pod/web", &format!("{pod}, {events}"), expected);
    }
}

#[test]
fn pod_diagnosis_explains_scheduling() {
    let refused = "conditions: [{type: PodScheduled, status: 'False', message: '0/1 nodes are available. no new claims to deallocate, preemption: no'}]";
    let claim = |name: &str| format!("volumes: [{{name: v, persistentVolumeClaim: {{claimName: {name}}}}}]");
    let no_class = "PersistentVolumeClaim/new: {spec: {storageClassName: gone}}";
    for (spec, conditions, expected) in [
        (claim("data"), refused, "Error: the pod cannot be scheduled: 0/1 nodes are available."),
        (claim("gone"), refused, r#"Error: PersistentVolumeClaim "gone", which volume "v" needs"#),
        (
            claim("new"),
            refused,
            r#"Error: the pod cannot use claim "new", because StorageClass "gone" does not exist"#,
        ),
        (
            "schedulingGates: [{name: quota}]".into(),
            refused,
            r#"Warning: the pod is held by scheduling gate "quota""#,
        ),
        ("schedulerName: other".into(), "conditions: []", r#"Warning: scheduler "other" has not placed"#),
    ] {
        let patch =
            format!("Pod/web: {{spec: {{nodeName: null, {spec}}}, status: {{{conditions}}}}}, {no_class}");
        assert!(!check("Pod/web", &patch, expected).text.contains("deallocate"));
    }
}

#[test]
fn pod_diagnosis_covers_the_rest_of_the_lifecycle() {
    let node_down = "Node/n1: {status: {conditions: [{type: Ready, status: Unknown}]}}";
    let restarted = "{name: app, restartCount: 1, state: {running: {}}, lastState: {terminated: {exitCode: 137, reason: OOMKilled}}}";
    for (patch, expected) in [
        (String::new(), "Ok: the pod is ready"),
        (unready("", "phase: Succeeded"), "Ok: the pod has completed"),
        (
            unready("", "phase: Failed, reason: Evicted, message: low on memory"),
            "Error: the pod was evicted: low on memory",
        ),
        (
            unready("readinessGates: [{conditionType: lb}]", ""),
            r#"Warning: the pod waits for readiness gate "lb""#,
        ),
        (format!("{}, {node_down}", unready("", "")), r#"Error: node "n1" has stopped reporting"#),
        (format!("{}, Node/n1: null", unready("", "")), r#"Error: the pod's node "n1" does not exist"#),
        (format!("{}, forbidden: [Node]", unready("", "")), "Warning: the pod is not ready"),
        (
            format!("Pod/web: {{status: {{containerStatuses: [{restarted}]}}}}"),
            r#"Info: the pod is ready, but container "app" had 1 restart"#,
        ),
        (
            format!("Pod/web: {{metadata: {{deletionTimestamp: '2026-01-02T00:00:00Z'}}}}, {node_down}"),
            "Error: deletion has not finished, because node",
        ),
    ] {
        check("Pod/web", &patch, expected);
    }
}

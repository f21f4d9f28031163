use k8s_openapi::api::core::v1::ContainerState as ApiState;
use serde_json::{Value, json};

use super::*;
use crate::{
    pod::{
        observed::ObservedPod,
        spec::{PodContainer, containers},
        worker_state::PodWorkerState,
    },
    seam::{ContainerState, ContainerStatus},
};

/// Returns each container's exit code or waiting reason in the final status of a deleted pod whose init
/// containers exited with `codes`.
fn final_states(init: Value, codes: &[i32]) -> Vec<String> {
    let metadata =
        json!({"name": "p", "namespace": "d", "uid": "u", "deletionTimestamp": "2026-01-01T00:00:00Z"});
    let spec = json!({"restartPolicy": "Never", "initContainers": init, "containers": [{"name": "app"}]});
    let pod = serde_json::from_value(json!({"metadata": metadata, "spec": spec})).expect("a pod");
    let containers = containers(&pod);
    let ended = |(container, code): (&PodContainer, &i32)| ContainerStatus {
        name: container.name().to_owned(),
        state: ContainerState::Exited,
        exit_code: *code,
        ..ContainerStatus::default()
    };
    let observed = ObservedPod::new(Vec::new(), containers.iter().zip(codes).map(ended).collect());
    let worker_state = &PodWorkerState::default();
    let now = Timestamp::UNIX_EPOCH;
    let input =
        PodSyncInput { pod: &pod, containers: &containers, observed: &observed, state: worker_state, now };
    let facts = PodStatusContext { node_ips: Vec::new(), runtime_name: "r".to_owned() };
    let status = compute(&input, DesiredPodState::Stop { deadline: now }, true, &facts);
    let reason = |status: ApiContainerStatus| match status.state.unwrap_or_default() {
        ApiState { terminated: Some(ended), .. } => ended.exit_code.to_string(),
        state => state.waiting.and_then(|waiting| waiting.reason).unwrap_or_default(),
    };
    status
        .init_container_statuses
        .into_iter()
        .chain(status.container_statuses)
        .flatten()
        .map(reason)
        .collect()
}

#[test]
fn containers_blocked_by_init_container_stay_waiting_after_deletion() {
    let two = || json!([{"name": "a"}, {"name": "b"}]);
    assert_eq!(final_states(json!([]), &[]), ["137"]);
    assert_eq!(final_states(two(), &[]), ["137", "PodInitializing", "PodInitializing"]);
    assert_eq!(final_states(two(), &[1]), ["1", "PodInitializing", "PodInitializing"]);
    assert_eq!(final_states(two(), &[0]), ["0", "PodInitializing", "PodInitializing"]);
    assert_eq!(final_states(two(), &[0, 0]), ["0", "0", "137"]);
}

#[test]
fn termination_messages_shrink_when_ephemeral_containers_are_added() {
    let state = json!({"terminated": {"exitCode": 1, "message": "é".repeat(2048)}});
    let status = json!({"containerStatuses": [{"name": "app", "state": state, "lastState": state}]});
    let observed = &ObservedPod::new(Vec::new(), Vec::new());
    let state = &PodWorkerState::default();
    let node = PodStatusContext { node_ips: Vec::new(), runtime_name: "r".to_owned() };

    for (added, expected) in [(0, 4096), (3, 3072), (4, 2456)] {
        let ephemeral: Vec<_> = (0..added).map(|index| json!({"name": format!("debug{index}")})).collect();
        let spec = json!({"containers": [{"name": "app"}], "ephemeralContainers": ephemeral});
        let pod = &serde_json::from_value(json!({"spec": spec, "status": status})).unwrap();
        let containers = &containers(pod);
        let input = PodSyncInput { pod, containers, observed, state, now: Timestamp::UNIX_EPOCH };

        let app = compute(&input, DesiredPodState::Run, false, &node).container_statuses.unwrap().remove(0);
        let lengths = [app.state, app.last_state].map(|state| Some(state?.terminated?.message?.len()));
        assert_eq!(lengths, [Some(expected); 2]);
    }
}

#[test]
fn terminal_pod_keeps_statuses_of_containers_lost_by_runtime() {
    let app = json!({"name": "app", "image": "i", "imageID": "", "ready": false, "restartCount": 2, "state": {"terminated": {"exitCode": 143}}});
    let status = json!({"phase": "Failed", "reason": "Evicted", "containerStatuses": [app]});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "app"}]}, "status": status});
    let pod = serde_json::from_value(pod).expect("a pod");
    let containers = &containers(&pod);
    let observed = &ObservedPod::new(Vec::new(), Vec::new());
    let worker_state = &PodWorkerState::default();
    let now = Timestamp::UNIX_EPOCH;
    let input = PodSyncInput { pod: &pod, containers, observed, state: worker_state, now };
    let facts = PodStatusContext { node_ips: Vec::new(), runtime_name: "r".to_owned() };
    let status = compute(&input, DesiredPodState::Stop { deadline: now }, true, &facts);
    assert_eq!(json!(status.container_statuses), json!([app]));
}

#[test]
fn successful_init_container_is_terminated_despite_restart_rule() {
    let rule = json!({"action": "Restart", "exitCodes": {"operator": "In", "values": [0]}});
    let init = json!({"name": "init", "restartPolicy": "Never", "restartPolicyRules": [rule]});
    let spec = json!({"initContainers": [init], "containers": [{"name": "app"}]});
    let before = json!({"name": "init", "containerID": "r://1", "state": {"waiting": {}}});
    let pod = json!({"metadata": {"name": "p"}, "spec": spec, "status": {"initContainerStatuses": [before]}});
    let pod = serde_json::from_value(pod).expect("a pod");
    let exited = ContainerStatus {
        name: "init".to_owned(),
        state: ContainerState::Exited,
        ..ContainerStatus::default()
    };

    let containers = &containers(&pod);
    let observed = &ObservedPod::new(Vec::new(), vec![exited]);
    let state = &PodWorkerState::default();
    let input = PodSyncInput { pod: &pod, containers, observed, state, now: Timestamp::UNIX_EPOCH };
    let facts = PodStatusContext { node_ips: Vec::new(), runtime_name: "r".to_owned() };

    let status = json!(compute(&input, DesiredPodState::Run, false, &facts));
    assert_eq!(status["initContainerStatuses"][0]["state"]["terminated"]["exitCode"], 0);
}

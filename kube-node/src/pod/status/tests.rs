use serde_json::{Value, json};

use super::*;
use crate::pod::observed::{Memory, Observed};
use crate::pod::spec::containers;

/// The reasons in the last status of a deleted pod, whose init containers have ended with these codes.
fn reasons(init: Value, codes: &[i32]) -> Vec<String> {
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
    let observed = Observed::new(Vec::new(), containers.iter().zip(codes).map(ended).collect());
    let (memory, now) = (&Memory::default(), Timestamp::UNIX_EPOCH);
    let input = Input { pod: &pod, containers: &containers, observed: &observed, memory, now };
    let facts = NodeFacts { node_ips: Vec::new(), runtime: "r".to_owned() };
    let status = compute(&input, Wish::Stop { deadline: now }, true, &facts);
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
fn containers_that_never_had_their_turn_stay_waiting() {
    let two = || json!([{"name": "a"}, {"name": "b"}]);
    assert_eq!(reasons(json!([]), &[]), ["137"]);
    assert_eq!(reasons(two(), &[]), ["137", "PodInitializing", "PodInitializing"]);
    assert_eq!(reasons(two(), &[1]), ["1", "PodInitializing", "PodInitializing"]);
    assert_eq!(reasons(two(), &[0, 0]), ["0", "0", "137"]);
}

#[test]
fn a_pod_that_is_over_keeps_the_ends_of_containers_that_the_runtime_has_lost() {
    let app = json!({"name": "app", "image": "i", "imageID": "", "ready": false, "restartCount": 2, "state": {"terminated": {"exitCode": 143}}});
    let status = json!({"phase": "Failed", "reason": "Evicted", "containerStatuses": [app]});
    let pod = json!({"metadata": {"name": "p"}, "spec": {"containers": [{"name": "app"}]}, "status": status});
    let pod = serde_json::from_value(pod).expect("a pod");
    let (containers, observed) = (&containers(&pod), &Observed::new(Vec::new(), Vec::new()));
    let (memory, now) = (&Memory::default(), Timestamp::UNIX_EPOCH);
    let input = Input { pod: &pod, containers, observed, memory, now };
    let facts = NodeFacts { node_ips: Vec::new(), runtime: "r".to_owned() };
    let status = compute(&input, Wish::Stop { deadline: now }, true, &facts);
    assert_eq!(json!(status.container_statuses), json!([app]));
}

use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::api::resource::Quantity};
use proptest::prelude::*;
use serde_json::json;

use super::{
    backoff::{Backoff, format_delay},
    byte_budget::ByteBudget,
    expand::expand,
    observed::ObservedPod,
    phase::{PodPhase, phase_to_report, target_phase},
    plan::{DesiredPodState, PodAction, PodSyncInput, plan},
    quantity,
    resources::{QosClass, container_resources, millicpu_to_shares, pod_request, pod_resources, qos_class},
    spec::{PodContainer, containers},
    worker_state::{PodOperationKey, PodWorkerState},
};
use crate::seam::{ContainerId, ContainerState, ContainerStatus, SandboxId, SandboxState, SandboxStatus};

fn at(seconds: i64) -> Timestamp {
    Timestamp::from_second(1_700_000_000 + seconds).expect("in range")
}

fn pod(spec: serde_json::Value) -> Pod {
    serde_json::from_value(json!({"metadata": {"name": "p", "namespace": "d", "uid": "u"}, "spec": spec}))
        .expect("a pod")
}

#[test]
fn quantities_parse_exactly_and_round_up() {
    let check = |text: &str, value: i64, millis: i64| {
        let quantity = Quantity(text.to_owned());
        assert_eq!((quantity::value(&quantity), quantity::millis(&quantity)), (value, millis), "{text}");
    };
    check("100m", 1, 100);
    check("1.5", 2, 1500);
    check("0.0001", 1, 1);
    check("0.1n", 1, 1);
    check("2Ki", 2048, 2_048_000);
    check("1.5Gi", 1_610_612_736, 1_610_612_736_000);
    check("1e3", 1000, 1_000_000);
    check("5M", 5_000_000, 5_000_000_000);
    check("nonsense", 0, 0);
    check("", 0, 0);
}

#[test]
fn env_var_references_are_expanded() {
    let check = |text: &str, expected: &str| {
        let found = expand(text, &mut ByteBudget::new("words", 100), |name| (name == "A").then_some("x"));
        assert_eq!(found.unwrap(), expected, "{text}");
    };
    check("$(A)-$(B)", "x-$(B)");
    check("$$(A) $A $", "$(A) $A $");
    check("$(A", "$(A");
    check("$(A)$($$$()", "x$($$$()");
    check("$(A)$($$$(", "x$($$(");
}

#[test]
fn expansion_stops_at_its_budget() {
    let value = "x".repeat(512);
    let expanded = |text| expand(text, &mut ByteBudget::new("words", 1024), |_| Some(value.as_str()));
    assert_eq!(expanded("$(A)$(A)").unwrap().len(), 1024);
    assert_eq!(expanded("$(A)$(A).").unwrap_err().to_string(), "words exceed 1Ki");
}

#[test]
fn restart_backoff_doubles_to_five_minutes_then_resets() {
    let mut entry = Backoff::next(None, at(0));
    assert_eq!(Backoff::retry_at(None, at(0), at(0)), None, "the first restart comes at once");
    let delays = [10, 20, 40, 80, 160, 300, 300];
    for delay in delays {
        assert_eq!(entry.delay, SignedDuration::from_secs(delay));
        entry = Backoff::next(Some(&entry), at(0));
    }
    assert_eq!(Backoff::retry_at(Some(&entry), at(5), at(6)), Some(at(305)));
    assert_eq!(Backoff::retry_at(Some(&entry), at(601), at(602)), None, "forgotten after ten minutes");
    assert_eq!(format_delay(SignedDuration::from_secs(80)), "1m20s");
}

#[test]
fn qos_class_follows_requests_and_limits() {
    let check = |resources: serde_json::Value, expected: QosClass| {
        let pod = pod(json!({"containers": [{"name": "c", "resources": resources}]}));
        assert_eq!(qos_class(&pod), expected, "{pod:?}");
    };
    check(json!({}), QosClass::BestEffort);
    check(json!({"requests": {"cpu": "1"}}), QosClass::Burstable);
    check(json!({"limits": {"cpu": "1", "memory": "1Gi"}}), QosClass::Guaranteed);
    check(json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}), QosClass::Burstable);
    assert_eq!(
        (millicpu_to_shares(0), millicpu_to_shares(1000), millicpu_to_shares(10_000_000)),
        (2, 1024, 262_144)
    );
}

/// Pod-level resources take precedence over container resources, and the pod cgroup's limit covers all
/// containers that run concurrently.
#[test]
fn pod_resources_use_pod_level_values_or_container_sum() {
    let limits = |memory: &str| json!({"limits": {"cpu": "1", "memory": memory}});
    let check = |spec: serde_json::Value, class: QosClass, requested: i64, limit: Option<i64>| {
        let pod = pod(spec);
        let memory = (
            pod_request(&pod, "memory", quantity::value) >> 20,
            pod_resources(&pod).memory_limit.map(|l| l >> 20),
        );
        assert_eq!((qos_class(&pod), memory), (class, (requested, limit)), "{pod:?}");
    };
    let app = json!([{"name": "c", "resources": limits("10Mi")}]);
    let sidecar = json!({"name": "s", "restartPolicy": "Always", "resources": limits("5Mi")});
    check(json!({"containers": app}), QosClass::Guaranteed, 10, Some(10));
    check(json!({"containers": app, "initContainers": [sidecar]}), QosClass::Guaranteed, 15, Some(15));
    let setup = json!({"name": "i", "resources": limits("100Mi")});
    check(
        json!({"containers": app, "initContainers": [sidecar, setup]}),
        QosClass::Guaranteed,
        105,
        Some(105),
    );
    check(json!({"containers": app, "initContainers": [{"name": "i"}]}), QosClass::Burstable, 10, None);
    let pod_level =
        json!({"requests": {"cpu": "1", "memory": "50Mi"}, "limits": {"cpu": "1", "memory": "50Mi"}});
    check(json!({"containers": [{"name": "c"}], "resources": pod_level}), QosClass::Guaranteed, 50, Some(50));
    check(
        json!({"containers": app, "resources": {"limits": {"memory": "50Mi"}}}),
        QosClass::Burstable,
        50,
        Some(50),
    );
}

#[test]
fn oom_score_adj_is_higher_for_smaller_memory_requests() {
    let requesting =
        |name: &str, memory: &str| json!({"name": name, "resources": {"requests": {"memory": memory}}});
    let mut sidecar = requesting("s", "1Mi");
    sidecar["restartPolicy"] = json!("Always");
    let mut spec = json!({"containers": [requesting("a", "100Mi"), requesting("b", "300Mi")], "initContainers": [sidecar]});
    let scores = |spec: &serde_json::Value| {
        let pod = pod(spec.clone());
        let score =
            |container: &PodContainer| container_resources(&pod, &container.spec, 1000 << 20).oom_score_adj;
        containers(&pod).iter().filter_map(score).collect::<Vec<_>>()
    };
    assert_eq!(scores(&spec), [900, 900, 700], "a sidecar goes no sooner than whom it serves");
    spec["resources"] = json!({"requests": {"memory": "701Mi"}});
    assert_eq!(scores(&spec), [800, 800, 600], "what is left of the pod's own is shared");
}

fn mounted_state() -> PodWorkerState {
    let mut state = PodWorkerState::default();
    state.volumes.record_mounted();
    state
}

fn sandbox(state: SandboxState) -> SandboxStatus {
    SandboxStatus { id: SandboxId("s".to_owned()), state, ..SandboxStatus::default() }
}

fn container(name: &str, attempt: u32, state: ContainerState, exit_code: i32) -> ContainerStatus {
    ContainerStatus {
        id: ContainerId(format!("{name}-{attempt}")),
        sandbox: SandboxId("s".to_owned()),
        name: name.to_owned(),
        attempt,
        state,
        exit_code,
        created_at: at(0),
        finished_at: (state == ContainerState::Exited).then(|| at(0)),
        ..ContainerStatus::default()
    }
}

fn planned_actions(
    pod: &Pod,
    observed: &ObservedPod,
    memory: &PodWorkerState,
    desired: DesiredPodState,
) -> Vec<PodAction> {
    let containers = containers(pod);
    plan(&PodSyncInput { pod, containers: &containers, observed, state: memory, now: at(100) }, desired)
        .actions
}

#[test]
fn single_container_restart_follows_restart_policy() {
    let mounted = mounted_state();
    let start = |attempt| vec![PodAction::Start { name: "c".to_owned(), attempt }];
    let check = |policy: &str,
                 sandboxes: Vec<SandboxStatus>,
                 list: Vec<ContainerStatus>,
                 expected: Vec<PodAction>| {
        let pod = pod(json!({"restartPolicy": policy, "containers": [{"name": "c", "image": "i"}]}));
        let found =
            planned_actions(&pod, &ObservedPod::new(sandboxes, list.clone()), &mounted, DesiredPodState::Run);
        assert_eq!(found, expected, "{policy} {list:?}");
    };
    let ready = || vec![sandbox(SandboxState::Ready)];
    check("Always", vec![], vec![], vec![PodAction::RunSandbox { attempt: 0 }]);
    check(
        "Always",
        vec![sandbox(SandboxState::NotReady)],
        vec![],
        vec![PodAction::RunSandbox { attempt: 1 }],
    );
    check("Always", ready(), vec![], start(0));
    check("Always", ready(), vec![container("c", 0, ContainerState::Running, 0)], vec![]);
    check("Always", ready(), vec![container("c", 4, ContainerState::Exited, 0)], start(5));
    check("OnFailure", ready(), vec![container("c", 0, ContainerState::Exited, 1)], start(1));
    check(
        "Always",
        ready(),
        vec![container("c", 0, ContainerState::Created, 0)],
        vec![PodAction::RemoveContainer(ContainerId("c-0".to_owned()))],
    );
    let stop_sandbox = vec![PodAction::StopSandbox(SandboxId("s".to_owned()))];
    check("OnFailure", ready(), vec![container("c", 0, ContainerState::Exited, 0)], stop_sandbox.clone());
    check("Never", ready(), vec![container("c", 0, ContainerState::Exited, 1)], stop_sandbox);
}

fn running(name: &str) -> ContainerStatus {
    container(name, 0, ContainerState::Running, 0)
}

fn exited(name: &str, exit_code: i32) -> ContainerStatus {
    container(name, 0, ContainerState::Exited, exit_code)
}

/// Sidecars stop last and in reverse order, but their preStop hooks start immediately. An ephemeral container
/// delays no other container.
#[test]
fn sidecars_stop_last_in_reverse_order() {
    let hook = json!({"preStop": {"sleep": {"seconds": 1}}});
    let sidecar = |name: &str| json!({"name": name, "restartPolicy": "Always", "lifecycle": hook});
    let pod = pod(json!({
        "initContainers": [sidecar("s1"), sidecar("s2")],
        "containers": [{"name": "c"}],
        "ephemeralContainers": [{"name": "e"}],
    }));
    let steps = |alive: &[&str], memory: &PodWorkerState| -> Vec<String> {
        let all = alive.iter().map(|name| running(name)).collect();
        let observed = ObservedPod::new(vec![sandbox(SandboxState::Ready)], all);
        let actions = planned_actions(&pod, &observed, memory, DesiredPodState::Stop { deadline: at(110) });
        let step = |action: PodAction| match action {
            PodAction::PreStop { name, grace, .. } => format!("hook of {name} for {}", grace.as_secs()),
            PodAction::Stop { name, hooks, .. } => {
                format!("stop {name}{}", if hooks { " with its hook" } else { "" })
            }
            other => format!("{other:?}"),
        };
        actions.into_iter().map(step).collect()
    };
    let fresh = PodWorkerState::default();
    let first = ["stop e with its hook", "stop c with its hook", "hook of s2 for 10", "hook of s1 for 10"];
    assert_eq!(steps(&["s1", "s2", "c", "e"], &fresh), first);
    let mut hooked = PodWorkerState::default();
    for id in ["s1-0", "s2-0"] {
        hooked.containers.begin_pre_stop(&ContainerId(id.to_owned()), at(130));
    }
    assert_eq!(steps(&["s1", "s2"], &hooked), ["stop s2"]);
    assert_eq!(steps(&["s1"], &hooked), ["stop s1"]);
    let mut busy = hooked;
    busy.operations.begin(PodOperationKey::PreStop(ContainerId("s1-0".to_owned())));
    assert_eq!(steps(&["s1"], &busy), ["stop s1"], "there is less time than its hook was told");
    busy.containers.pre_stop_deadlines = [(ContainerId("s1-0".to_owned()), at(110))].into();
    assert!(steps(&["s1"], &busy).is_empty(), "its hook still runs");
    assert_eq!(steps(&["s1"], &fresh), ["stop s1 with its hook"]);
}

/// A container gets a minimum grace period between its stop signal and SIGKILL, even if the pod's grace
/// period is used up.
#[test]
fn container_stop_gets_full_minimum_grace_period_once() {
    let pod = pod(json!({"containers": [{"name": "c"}]}));
    let observed = ObservedPod::new(vec![sandbox(SandboxState::Ready)], vec![running("c")]);
    let late = DesiredPodState::Stop { deadline: at(90) };
    let found = planned_actions(&pod, &observed, &PodWorkerState::default(), late);
    assert!(matches!(found[..], [PodAction::Stop { grace, .. }] if grace.as_secs() == 2), "{found:?}");
    let id = ContainerId("c-0".to_owned());
    let stopping_until = |until| {
        let mut state = PodWorkerState::default();
        state.operations.begin(PodOperationKey::Stop(id.clone()));
        state.containers.stopping.insert(id.clone(), at(until));
        state
    };
    assert_eq!(planned_actions(&pod, &observed, &stopping_until(102), late), []);
    let found = planned_actions(&pod, &observed, &stopping_until(130), late);
    assert!(matches!(found[..], [PodAction::Stop { hooks: false, .. }]), "there is less time now: {found:?}");
}

#[test]
fn terminal_phase_is_reported_only_after_all_containers_exit() {
    let check = |policy: &str, list: Vec<ContainerStatus>, computed: PodPhase, reported: PodPhase| {
        let pod = pod(json!({
            "restartPolicy": policy,
            "initContainers": [{"name": "i"}, {"name": "s", "restartPolicy": "Always"}],
            "containers": [{"name": "c"}],
        }));
        let observed = ObservedPod::new(vec![sandbox(SandboxState::Ready)], list.clone());
        let memory = PodWorkerState::default();
        let containers = containers(&pod);
        let input = PodSyncInput {
            pod: &pod,
            containers: &containers,
            observed: &observed,
            state: &memory,
            now: at(100),
        };
        let found = target_phase(&input);
        assert_eq!((found, phase_to_report(&input, found)), (computed, reported), "{policy} {list:?}");
    };
    use PodPhase::{Failed, Pending, Running, Succeeded};
    let with_start_time = |mut c: ContainerStatus| {
        c.started_at = Some(at(0));
        c
    };
    check("Never", vec![running("i")], Pending, Pending);
    check("Never", vec![exited("i", 1)], Failed, Failed);
    check("Always", vec![exited("i", 1)], Pending, Pending);
    check("Never", vec![exited("i", 0), running("s")], Pending, Pending);
    check("Never", vec![exited("i", 0), running("s"), running("c")], Running, Running);
    check("Never", vec![exited("i", 0), running("s"), with_start_time(exited("c", 0))], Succeeded, Running);
    check("Never", vec![exited("i", 0), exited("s", 137), exited("c", 0)], Succeeded, Succeeded);
    check("OnFailure", vec![exited("i", 0), running("s"), exited("c", 1)], Running, Running);
    check("Never", vec![exited("i", 0), running("s"), with_start_time(exited("c", 1))], Failed, Running);
    check("Always", vec![exited("i", 0), running("s"), exited("c", 0)], Running, Running);
}

fn any_state() -> impl Strategy<Value = ContainerState> {
    prop_oneof![
        Just(ContainerState::Created),
        Just(ContainerState::Running),
        Just(ContainerState::Exited),
        Just(ContainerState::Unknown)
    ]
}

fn any_policy() -> impl Strategy<Value = &'static str> {
    prop_oneof![Just("Always"), Just("OnFailure"), Just("Never")]
}

proptest! {
    /// For any observed state, a plan never starts a container that may be running, starts none twice, and
    /// starts none in a terminating pod.
    #[test]
    fn pod_sync_never_starts_second_instance_of_container(
        list in prop::collection::vec((0..3usize, 0..4u32, any_state(), 0..2i32), 0..8),
        policy in any_policy(),
        busy in prop::collection::vec(0..3usize, 0..3),
        ready in any::<bool>(),
        ends in 0..3u8,
    ) {
        let names = ["init", "side", "app"];
        let pod = pod(json!({
            "restartPolicy": policy,
            "initContainers": [{"name": "init"}, {"name": "side", "restartPolicy": "Always"}],
            "containers": [{"name": "app"}],
        }));
        let mut all: Vec<_> = list.iter().map(|(n, attempt, state, code)| container(names[*n], *attempt, *state, *code)).collect();
        all.sort_by(|a, b| a.id.cmp(&b.id));
        all.dedup_by(|a, b| a.id == b.id);
        let state = if ready { SandboxState::Ready } else { SandboxState::NotReady };
        let observed = ObservedPod::new(vec![sandbox(state)], all.clone());
        let busy = busy.iter().map(|n| PodOperationKey::Start(names[*n].to_owned())).collect();
        let memory = PodWorkerState { operations: busy, ..mounted_state() };
        let desired = match ends {
            0 => DesiredPodState::Run,
            1 => DesiredPodState::Stop { deadline: at(110) },
            _ => DesiredPodState::Gone { deadline: at(110) },
        };
        let mut started = std::collections::BTreeSet::new();
        for action in planned_actions(&pod, &observed, &memory, desired) {
            if let PodAction::Start { name, attempt } = action {
                prop_assert_eq!(desired, DesiredPodState::Run);
                prop_assert!(!observed.is_running(&name), "{} runs already", name);
                prop_assert!(!memory.operations.is_starting(&name), "{} is being started", name);
                prop_assert!(all.iter().all(|c| c.name != name || c.attempt < attempt), "attempt {} was used", attempt);
                prop_assert!(started.insert(name));
            }
        }
    }
}

#[test]
fn container_resources_reflect_node_critical_priority_and_pod_level_limits() {
    let resources = |spec: serde_json::Value| {
        let mut spec = spec;
        spec["containers"] = serde_json::json!([{"name": "c"}]);
        let pod: Pod = serde_json::from_value(serde_json::json!({"metadata": {}, "spec": spec})).unwrap();
        container_resources(&pod, &containers(&pod)[0].spec, 1 << 30)
    };
    for (class, expected) in [("system-node-critical", -997), ("system-cluster-critical", 1000)] {
        let spec = serde_json::json!({"priorityClassName": class, "priority": 2_000_001_000});
        assert_eq!(resources(spec).oom_score_adj, Some(expected), "{class}");
    }
    let inherited = resources(serde_json::json!({"resources": {"limits": {"cpu": "500m", "memory": "1Mi"}}}));
    assert_eq!((inherited.cpu_quota, inherited.memory_limit), (Some(50_000), Some(1 << 20)));
}

#[test]
fn memory_high_lies_between_request_and_limit() {
    let high = |resources: serde_json::Value| {
        let pod = pod(json!({"containers": [{"name": "c", "resources": resources}]}));
        super::resources::memory_high(&pod, &containers(&pod)[0].spec, 1000 << 20, 0.5)
            .map(|bytes| bytes >> 20)
    };
    assert_eq!(high(json!({"requests": {"memory": "100Mi"}, "limits": {"memory": "200Mi"}})), Some(150));
    assert_eq!(high(json!({"requests": {"memory": "100Mi"}, "limits": {"memory": "100Mi"}})), None);
    assert_eq!(high(json!({})), Some(500));
}

#[test]
fn container_in_unknown_state_is_replaced() {
    let pod = pod(json!({"containers": [{"name": "app"}]}));
    let unknown = container("app", 0, ContainerState::Unknown, 0);
    let observed = ObservedPod::new(vec![sandbox(SandboxState::Ready)], vec![unknown]);
    let memory = mounted_state();

    let actions = planned_actions(&pod, &observed, &memory, DesiredPodState::Run);
    assert!(matches!(actions[..], [PodAction::Stop { replaced: true, .. }]), "{actions:?}");
}

#[test]
fn fqdn_hostname_is_limited_to_64_characters() {
    let is_valid = |length| super::config::check_hostname(&"a".repeat(length)).is_ok();
    assert_eq!([64, 65].map(is_valid), [true, false]);
}

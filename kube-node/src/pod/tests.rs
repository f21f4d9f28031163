use jiff::{SignedDuration, Timestamp};
use k8s_openapi::{api::core::v1::Pod, apimachinery::pkg::api::resource::Quantity};
use proptest::prelude::*;
use serde_json::json;

use super::{
    backoff::{Backoff, in_words},
    expand::expand,
    observed::{Busy, Memory, Observed, Volumes},
    phase::{Phase, phase, shown},
    plan::{Action, Input, Wish, plan},
    quantity,
    resources::{Qos, container_resources, pod_resources, qos_class, request, shares},
    spec::{PodContainer, containers},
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
fn quantities_are_read_exactly_and_rounded_up() {
    let check = |text: &str, value: i64, millis: i64| {
        let quantity = Quantity(text.to_owned());
        assert_eq!((quantity::value(&quantity), quantity::millis(&quantity)), (value, millis), "{text}");
    };
    check("100m", 1, 100);
    check("1.5", 2, 1500);
    check("0.0001", 1, 1);
    check("2Ki", 2048, 2_048_000);
    check("1.5Gi", 1_610_612_736, 1_610_612_736_000);
    check("1e3", 1000, 1_000_000);
    check("5M", 5_000_000, 5_000_000_000);
    check("nonsense", 0, 0);
    check("", 0, 0);
}

#[test]
fn references_are_expanded() {
    let check = |text: &str, expected: &str| {
        let found = expand(text, |name| (name == "A").then(|| "x".to_owned()));
        assert_eq!(found, expected, "{text}");
    };
    check("$(A)-$(B)", "x-$(B)");
    check("$$(A) $A $", "$(A) $A $");
    check("$(A", "$(A");
}

#[test]
fn back_off_doubles_to_five_minutes_and_is_forgotten() {
    let mut entry = Backoff::next(None, at(0));
    assert_eq!(Backoff::until(None, at(0), at(0)), None, "the first restart comes at once");
    let delays = [10, 20, 40, 80, 160, 300, 300];
    for delay in delays {
        assert_eq!(entry.delay, SignedDuration::from_secs(delay));
        entry = Backoff::next(Some(&entry), at(0));
    }
    assert_eq!(Backoff::until(Some(&entry), at(5), at(6)), Some(at(305)));
    assert_eq!(Backoff::until(Some(&entry), at(601), at(602)), None, "forgotten after ten minutes");
    assert_eq!(in_words(SignedDuration::from_secs(80)), "1m20s");
}

#[test]
fn quality_of_service_follows_requests_and_limits() {
    let check = |resources: serde_json::Value, expected: Qos| {
        let pod = pod(json!({"containers": [{"name": "c", "resources": resources}]}));
        assert_eq!(qos_class(&pod), expected, "{pod:?}");
    };
    check(json!({}), Qos::BestEffort);
    check(json!({"requests": {"cpu": "1"}}), Qos::Burstable);
    check(json!({"limits": {"cpu": "1", "memory": "1Gi"}}), Qos::Guaranteed);
    check(json!({"limits": {"cpu": "1", "memory": "1Gi"}, "requests": {"cpu": "500m"}}), Qos::Burstable);
    assert_eq!((shares(0), shares(1000), shares(10_000_000)), (2, 1024, 262_144));
}

/// A pod as a whole counts more than its containers, and its group has room for all that run at a time.
#[test]
fn a_pod_has_what_it_says_or_what_its_containers_need_together() {
    let of = |memory: &str| json!({"limits": {"cpu": "1", "memory": memory}});
    let check = |spec: serde_json::Value, class: Qos, requested: i64, limit: Option<i64>| {
        let pod = pod(spec);
        let memory = (
            request(&pod, "memory", quantity::value) >> 20,
            pod_resources(&pod).memory_limit.map(|l| l >> 20),
        );
        assert_eq!((qos_class(&pod), memory), (class, (requested, limit)), "{pod:?}");
    };
    let app = json!([{"name": "c", "resources": of("10Mi")}]);
    let side = json!({"name": "s", "restartPolicy": "Always", "resources": of("5Mi")});
    check(json!({"containers": app}), Qos::Guaranteed, 10, Some(10));
    check(json!({"containers": app, "initContainers": [side]}), Qos::Guaranteed, 15, Some(15));
    let setup = json!({"name": "i", "resources": of("100Mi")});
    check(json!({"containers": app, "initContainers": [side, setup]}), Qos::Guaranteed, 105, Some(105));
    check(json!({"containers": app, "initContainers": [{"name": "i"}]}), Qos::Burstable, 10, None);
    let whole = json!({"requests": {"cpu": "1", "memory": "50Mi"}, "limits": {"cpu": "1", "memory": "50Mi"}});
    check(json!({"containers": [{"name": "c"}], "resources": whole}), Qos::Guaranteed, 50, Some(50));
    check(
        json!({"containers": app, "resources": {"limits": {"memory": "50Mi"}}}),
        Qos::Burstable,
        50,
        Some(50),
    );
}

#[test]
fn the_kernel_takes_first_who_asked_for_little() {
    let asking =
        |name: &str, memory: &str| json!({"name": name, "resources": {"requests": {"memory": memory}}});
    let mut side = asking("s", "1Mi");
    side["restartPolicy"] = json!("Always");
    let mut spec =
        json!({"containers": [asking("a", "100Mi"), asking("b", "300Mi")], "initContainers": [side]});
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

fn planned(pod: &Pod, observed: &Observed, memory: &Memory, wish: Wish) -> Vec<Action> {
    let containers = containers(pod);
    plan(&Input { pod, containers: &containers, observed, memory, now: at(100) }, wish).actions
}

#[test]
fn plans_for_one_container() {
    let mounted = Memory { volumes: Volumes::Mounted, ..Memory::default() };
    let start = |attempt| vec![Action::Start { name: "c".to_owned(), attempt }];
    let check =
        |policy: &str, sandboxes: Vec<SandboxStatus>, list: Vec<ContainerStatus>, expected: Vec<Action>| {
            let pod = pod(json!({"restartPolicy": policy, "containers": [{"name": "c", "image": "i"}]}));
            let found = planned(&pod, &Observed::new(sandboxes, list.clone()), &mounted, Wish::Run);
            assert_eq!(found, expected, "{policy} {list:?}");
        };
    let ready = || vec![sandbox(SandboxState::Ready)];
    check("Always", vec![], vec![], vec![Action::RunSandbox { attempt: 0 }]);
    check("Always", vec![sandbox(SandboxState::NotReady)], vec![], vec![Action::RunSandbox { attempt: 1 }]);
    check("Always", ready(), vec![], start(0));
    check("Always", ready(), vec![container("c", 0, ContainerState::Running, 0)], vec![]);
    check("Always", ready(), vec![container("c", 4, ContainerState::Exited, 0)], start(5));
    check("OnFailure", ready(), vec![container("c", 0, ContainerState::Exited, 1)], start(1));
    check(
        "Always",
        ready(),
        vec![container("c", 0, ContainerState::Created, 0)],
        vec![Action::RemoveContainer(ContainerId("c-0".to_owned()))],
    );
    let over = vec![Action::StopSandbox(SandboxId("s".to_owned()))];
    check("OnFailure", ready(), vec![container("c", 0, ContainerState::Exited, 0)], over.clone());
    check("Never", ready(), vec![container("c", 0, ContainerState::Exited, 1)], over);
}

fn running(name: &str) -> ContainerStatus {
    container(name, 0, ContainerState::Running, 0)
}

fn ended(name: &str, exit_code: i32) -> ContainerStatus {
    container(name, 0, ContainerState::Exited, exit_code)
}

/// Sidecars go last and in reverse, their hooks at once; a debugger keeps nobody.
#[test]
fn containers_stop_in_order() {
    let hook = json!({"preStop": {"sleep": {"seconds": 1}}});
    let side = |name: &str| json!({"name": name, "restartPolicy": "Always", "lifecycle": hook});
    let pod = pod(json!({
        "initContainers": [side("s1"), side("s2")],
        "containers": [{"name": "c"}],
        "ephemeralContainers": [{"name": "e"}],
    }));
    let steps = |alive: &[&str], memory: &Memory| -> Vec<String> {
        let all = alive.iter().map(|name| running(name)).collect();
        let observed = Observed::new(vec![sandbox(SandboxState::Ready)], all);
        let actions = planned(&pod, &observed, memory, Wish::Stop { deadline: at(110) });
        let step = |action: Action| match action {
            Action::PreStop { name, grace, .. } => format!("hook of {name} for {}", grace.as_secs()),
            Action::Stop { name, hooks, .. } => {
                format!("stop {name}{}", if hooks { " with its hook" } else { "" })
            }
            other => format!("{other:?}"),
        };
        actions.into_iter().map(step).collect()
    };
    let fresh = Memory::default();
    let first = ["stop e with its hook", "stop c with its hook", "hook of s2 for 10", "hook of s1 for 10"];
    assert_eq!(steps(&["s1", "s2", "c", "e"], &fresh), first);
    let hooked = Memory {
        hooked: ["s1-0", "s2-0"].map(|id| (ContainerId(id.to_owned()), at(130))).into(),
        ..Memory::default()
    };
    assert_eq!(steps(&["s1", "s2"], &hooked), ["stop s2"]);
    assert_eq!(steps(&["s1"], &hooked), ["stop s1"]);
    let busy = Memory { busy: [Busy::PreStop(ContainerId("s1-0".to_owned()))].into(), ..hooked };
    assert_eq!(steps(&["s1"], &busy), ["stop s1"], "there is less time than its hook was told");
    let busy = Memory { hooked: [(ContainerId("s1-0".to_owned()), at(110))].into(), ..busy };
    assert!(steps(&["s1"], &busy).is_empty(), "its hook still runs");
    assert_eq!(steps(&["s1"], &fresh), ["stop s1 with its hook"]);
}

/// Whatever others have left of the pod's time, a container has a moment between its stop signal and its end.
#[test]
fn a_last_moment_is_given_once_and_whole() {
    let pod = pod(json!({"containers": [{"name": "c"}]}));
    let observed = Observed::new(vec![sandbox(SandboxState::Ready)], vec![running("c")]);
    let late = Wish::Stop { deadline: at(90) };
    let found = planned(&pod, &observed, &Memory::default(), late);
    assert!(matches!(found[..], [Action::Stop { grace, .. }] if grace.as_secs() == 2), "{found:?}");
    let id = ContainerId("c-0".to_owned());
    let told = |until| Memory {
        busy: [Busy::Stop(id.clone())].into(),
        stopping: [(id.clone(), at(until))].into(),
        ..Memory::default()
    };
    assert_eq!(planned(&pod, &observed, &told(102), late), []);
    let found = planned(&pod, &observed, &told(130), late);
    assert!(matches!(found[..], [Action::Stop { hooks: false, .. }]), "there is less time now: {found:?}");
}

#[test]
fn a_phase_is_final_when_nothing_runs() {
    let check = |policy: &str, list: Vec<ContainerStatus>, aim: Phase, told: Phase| {
        let pod = pod(json!({
            "restartPolicy": policy,
            "initContainers": [{"name": "i"}, {"name": "s", "restartPolicy": "Always"}],
            "containers": [{"name": "c"}],
        }));
        let (observed, memory) =
            (Observed::new(vec![sandbox(SandboxState::Ready)], list.clone()), Memory::default());
        let containers = containers(&pod);
        let input =
            Input { pod: &pod, containers: &containers, observed: &observed, memory: &memory, now: at(100) };
        let found = phase(&input);
        assert_eq!((found, shown(&input, found)), (aim, told), "{policy} {list:?}");
    };
    use Phase::{Failed, Pending, Running, Succeeded};
    let begun = |mut c: ContainerStatus| {
        c.started_at = Some(at(0));
        c
    };
    check("Never", vec![running("i")], Pending, Pending);
    check("Never", vec![ended("i", 1)], Failed, Failed);
    check("Always", vec![ended("i", 1)], Pending, Pending);
    check("Never", vec![ended("i", 0), running("s")], Pending, Pending);
    check("Never", vec![ended("i", 0), running("s"), running("c")], Running, Running);
    check("Never", vec![ended("i", 0), running("s"), begun(ended("c", 0))], Succeeded, Running);
    check("Never", vec![ended("i", 0), ended("s", 137), ended("c", 0)], Succeeded, Succeeded);
    check("OnFailure", vec![ended("i", 0), running("s"), ended("c", 1)], Running, Running);
    check("Never", vec![ended("i", 0), running("s"), begun(ended("c", 1))], Failed, Running);
    check("Always", vec![ended("i", 0), running("s"), ended("c", 0)], Running, Running);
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
    /// Whatever is there, a plan starts no container that may be running, none twice, and none of a pod that ends.
    #[test]
    fn no_plan_runs_two_instances(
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
        let observed = Observed::new(vec![sandbox(state)], all.clone());
        let busy = busy.iter().map(|n| Busy::Start(names[*n].to_owned())).collect();
        let memory = Memory { volumes: Volumes::Mounted, busy, ..Memory::default() };
        let wish = match ends {
            0 => Wish::Run,
            1 => Wish::Stop { deadline: at(110) },
            _ => Wish::Gone { deadline: at(110) },
        };
        let mut started = std::collections::BTreeSet::new();
        for action in planned(&pod, &observed, &memory, wish) {
            if let Action::Start { name, attempt } = action {
                prop_assert_eq!(wish, Wish::Run);
                prop_assert!(!observed.is_running(&name), "{} runs already", name);
                prop_assert!(!memory.starting(&name), "{} is being started", name);
                prop_assert!(all.iter().all(|c| c.name != name || c.attempt < attempt), "attempt {} was used", attempt);
                prop_assert!(started.insert(name));
            }
        }
    }
}

#[test]
fn a_node_critical_pod_is_killed_last_and_containers_inherit_the_pods_limits() {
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
fn memory_is_throttled_between_request_and_limit() {
    let high = |resources: serde_json::Value| {
        let pod = pod(json!({"containers": [{"name": "c", "resources": resources}]}));
        super::resources::memory_high(&pod, &containers(&pod)[0].spec, 1000 << 20, 0.5)
            .map(|bytes| bytes >> 20)
    };
    assert_eq!(high(json!({"requests": {"memory": "100Mi"}, "limits": {"memory": "200Mi"}})), Some(150));
    assert_eq!(high(json!({"requests": {"memory": "100Mi"}, "limits": {"memory": "100Mi"}})), None);
    assert_eq!(high(json!({})), Some(500));
}

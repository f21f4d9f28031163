//! Tests the checks of history and of failed requests, the run context, and the operators that must not be accused.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use kube_cluster::testing::explore::RunContext;
use parking_lot::Mutex;
use serde_json::Value;

use super::*;

/// Returns the first line and the replay line of each finding.
#[track_caller]
pub(super) fn summary(explorer: &Explorer) -> Vec<String> {
    let report = findings(explorer);
    let lines = report.findings().iter().map(|finding| {
        format!(
            "{}: {}",
            finding.replay().split(' ').next().unwrap(),
            finding.to_string().lines().next().unwrap()
        )
    });
    lines.collect()
}

#[test]
fn recreation_is_found() {
    let operator = async |client: Client| {
        while create(&client, "token").await.is_err() {
            let secrets = Api::<Secret>::default_namespaced(client.clone());
            let _missing = secrets.delete("token", &Default::default()).await;
        }
    };
    let explorer = minimal(explore(operator, no_steps)).perturbations([PerturbationKind::Crash]);
    assert_eq!(summary(&explorer), ["crash@1: different history: deletions of secrets/token"]);
}

#[test]
fn swallowed_errors_are_found() {
    let operator = async |client: Client| {
        let maps = Api::<ConfigMap>::default_namespaced(client);
        let Ok(mut source) = maps.get("source").await else { return };
        source.labels_mut().insert("version".to_owned(), "2".to_owned());
        let _swallowed = maps.replace("source", &Default::default(), &source).await;
    };
    let explorer = minimal(explore(operator, no_steps)).manifests(source_manifest("1"));
    let report = findings(&explorer.perturbations([
        PerturbationKind::Crash,
        PerturbationKind::LostResponse,
        PerturbationKind::FailedRead,
        PerturbationKind::RefusedWrite,
        PerturbationKind::Conflict,
    ]));

    let text = report.to_string();
    for part in ["1 fail, 1 refuse, 1 conflict", "fail@get:configmaps:1", "the smallest of 3"] {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    assert!(report.junit("a<b").contains(r#"<testsuite name="a&lt;b" tests="4" failures="1""#));
}

#[derive(Default)]
struct FakeCloud {
    buckets: Mutex<usize>,
}

impl RunContext for FakeCloud {
    fn state(&self) -> Value {
        json!({"buckets": *self.buckets.lock()})
    }
}

#[test]
fn run_context_is_fresh_survives_crashes_and_is_compared() {
    let operator = async |client: Client, _, cloud: Arc<FakeCloud>| {
        *cloud.buckets.lock() += 1;
        let _exists = create(&client, "token").await;
    };
    let explorer = Explorer::with_context(async || Ok(FakeCloud::default()), operator, async |_, _| Ok(()));
    let explorer = minimal(explorer).perturbations([PerturbationKind::Crash]);
    assert_eq!(summary(&explorer), ["crash@1: different end state: context/run state.buckets"]);
}

#[test]
fn quick_exploration_samples_every_kind_and_says_that_it_is_partial() {
    let operator = async |client: Client| {
        for name in ["a", "b", "c", "d", "e"] {
            while create(&client, name).await.is_err_and(|error| !error.to_string().contains("AlreadyExists"))
            {
            }
        }
    };
    let quick = minimal(explore(operator, no_steps)).quick();
    let report = quick.run().unwrap();

    assert_eq!(report.runs(), 16, "{report}");
    for part in ["crash", "lost", "refuse", "outage", "the exploration is partial"] {
        assert!(report.to_string().contains(part), "{part:?} is not in:\n{report}");
    }

    let report = quick.strict().run().unwrap();
    assert!(report.runs() == report.planned() && !report.to_string().contains("partial"), "{report}");
}

#[test]
fn progress_counts_every_run() {
    let lines = Arc::new(Mutex::new(Vec::new()));
    let sink = lines.clone();
    let explorer = minimal(explore(async |client| drop(create(&client, "token").await), no_steps));
    explorer.budget(1).on_progress(move |progress| sink.lock().push(progress.to_string())).run().unwrap();
    assert_eq!(lines.lock()[2..], ["[3/3] crash@1: ok"]);
}

#[test]
fn invariant_resolves_kinds_and_refuses_unknown_resources() {
    let forbidding = |name: &'static str| {
        let explorer = minimal(explore(async |client| drop(create(&client, "token").await), no_steps));
        explorer.invariant("none", move |state| Ok(state.objects(name).is_empty()))
    };
    assert_eq!(summary(&forbidding("Secret")), ["clean: broken invariant: none"]);
    assert!(forbidding("secrts").run().unwrap_err().to_string().contains("\"secrts\", which the cluster"));
}

#[test]
fn cron_job_settles() {
    let operator = async |client: Client| {
        let pod = json!({"restartPolicy": "Never", "containers": [{"name": "c", "image": "backup"}]});
        let spec = json!({"schedule": "* * * * *", "jobTemplate": {"spec": {"template": {"spec": pod}}}});
        let patch = Patch::Apply(json!({"apiVersion": "batch/v1", "kind": "CronJob", "spec": spec}));
        let api = Api::<k8s_openapi::api::batch::v1::CronJob>::default_namespaced(client);
        api.patch("backup", &PatchParams::apply("operator"), &patch).await.unwrap();
    };
    explore(operator, no_steps).settle_time(130 * SECOND).budget(1).run().unwrap();
}

#[test]
#[expect(clippy::disallowed_methods, reason = "it checks a lower bound on real time")]
fn max_speedup_leaves_real_time_for_sockets() {
    let scenario = async |_: &TestCluster| -> Result<(), Failure> {
        let start = std::time::Instant::now();
        sleep(60 * SECOND).await;
        assert!(start.elapsed() >= SECOND / 2);
        Ok(())
    };
    minimal(explore(async |_| (), scenario)).max_speedup(100).replay("clean").run().unwrap();
}

/// Returns an exploration in which the runs with these numbers fail, each with another message.
fn failing_in(runs: &'static [usize]) -> Explorer {
    let count = AtomicUsize::new(1);
    let scenario = async move |_: &TestCluster| -> Result<(), Failure> {
        let run = count.fetch_add(1, Ordering::Relaxed);
        sleep(SECOND).await;
        if runs.contains(&run) { Err(format!("run {run}").into()) } else { Ok(()) }
    };
    minimal(explore(async |client| drop(create(&client, "token").await), scenario)).replay("lost@1")
}

#[test]
fn clock_is_slowed_if_clean_runs_pass_only_then() {
    // Runs 3 and 4 are the throttled ones.
    assert!(failing_in(&[1, 2]).run().unwrap().to_string().contains("the clock was slowed"));
    assert_eq!(summary(&failing_in(&[1, 2, 3, 4])).len(), 1);
}

#[test]
fn repeat_that_fails_differently_confirms() {
    assert_eq!(summary(&failing_in(&[3, 4]).max_speedup(1000)), ["lost@1: the scenario failed: run 3"]);

    let report = failing_in(&[3]).max_speedup(1000).run().unwrap();
    assert!(report.to_string().contains("but not when repeated"));
}

#[test]
fn replay_must_reach_every_line() {
    let error = failing_in(&[]).replay("lost@1 seed=7,crash@9 seed=7").run().unwrap_err();
    assert!(error.to_string().contains("never reached crash@9"), "{error}");
}

//! Tests `explore` itself, with minimal operators.

mod checks;
mod strict;

use std::time::Duration;

use futures::StreamExt;
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::api::{ObjectMeta, Patch, PatchParams};
use kube::runtime::{WatchStreamExt, watcher};
use kube::{Api, Client, ResourceExt};
use kube_cluster::testing::explore::{
    ExploreError, Explorer, PerturbationKind, Report, State, Symptom, explore,
};
use kube_cluster::{Failure, TestCluster};
use serde_json::json;
use tokio::time::sleep;

const SECOND: Duration = Duration::from_secs(1);

/// Leaves out the components that these tests do not need.
fn minimal(explorer: Explorer) -> Explorer {
    let cluster = |builder: kube_cluster::testing::TestBuilder| {
        builder.nodes(0).with(|cluster| cluster.without_controllers().without_scheduler())
    };
    explorer.cluster(cluster).settle_time(20 * SECOND)
}

async fn no_steps(_: &TestCluster) -> Result<(), Failure> {
    Ok(())
}

/// Creates a Secret. A name that ends in a hyphen is a `generateName`.
async fn create(client: &Client, name: &str) -> kube::Result<Secret> {
    let mut metadata = ObjectMeta::default();
    *if name.ends_with('-') { &mut metadata.generate_name } else { &mut metadata.name } =
        Some(name.to_owned());
    Api::default_namespaced(client.clone())
        .create(&Default::default(), &Secret { metadata, ..Secret::default() })
        .await
}

#[track_caller]
fn findings(explorer: &Explorer) -> Report {
    match explorer.run() {
        Err(ExploreError::Failed(report)) => report,
        other => panic!("expected findings: {other:?}"),
    }
}

#[test]
fn crash_silences_spawned_tasks() {
    let operator = async |client: Client| {
        let spawned = client.clone();
        tokio::spawn(async move {
            sleep(5 * SECOND).await;
            create(&spawned, "late-").await
        });
        let _exists_after_restart = create(&client, "first").await;
    };
    assert_eq!(minimal(explore(operator, no_steps)).replay("crash@1").run().unwrap().runs(), 1);
}

#[test]
fn report_has_cause_timeline_and_working_replay_line() {
    let operator = async |client: Client| drop(create(&client, "token-").await);
    let kinds = [PerturbationKind::Crash, PerturbationKind::LostResponse];
    let explorer = minimal(explore(operator, no_steps)).perturbations(kinds);
    let report = findings(&explorer);
    let text = report.to_string();
    for part in [
        "explore: 1 finding in 3 of 3 perturbed runs (2 crash, 1 lost)",
        "leaked object: secrets/token-*\n    secrets/token-*: 2 exist, but 1 after the clean run",
        "cause:  the operator crashes after write #1 (create secrets/token-",
        "replay: .replay(\"crash@1",
        "operator  #2 create secrets/token-",
    ] {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
    let report = findings(&explorer.replay("crash@1 seed=7"));
    let replayed = findings(&minimal(explore(operator, no_steps)).replay(report.findings()[0].replay()));
    assert_eq!(replayed.findings()[0].to_string(), report.findings()[0].to_string());
}

/// Copies the `version` label of ConfigMaps to the Secret `mirror`.
async fn mirror(client: Client, config: watcher::Config) {
    let sources = watcher(Api::<ConfigMap>::default_namespaced(client.clone()), config.labels("version"));
    let mut sources = sources.default_backoff().applied_objects().boxed();
    while let Some(source) = sources.next().await {
        let Ok(source) = source else { continue };
        let mirror = json!({"apiVersion": "v1", "kind": "Secret", "metadata": {"name": "mirror", "labels": source.labels()}});
        let secrets = Api::<Secret>::default_namespaced(client.clone());
        secrets.patch("mirror", &PatchParams::apply("mirror"), &Patch::Apply(mirror)).await.unwrap();
    }
}

fn source_manifest(version: &str) -> String {
    let metadata = json!({"name": "source", "labels": {"version": version}});
    json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": metadata}).to_string()
}

fn rewinding(config: watcher::Config) -> Explorer {
    let scenario = async |cluster: &TestCluster| {
        for version in ["1", "2"] {
            cluster.apply(&source_manifest(version)).await?;
            cluster.wait_for::<Secret>("mirror", |mirror| mirror.labels()["version"] == version).await?;
        }
        Ok(cluster.apply("{apiVersion: v1, kind: ConfigMap, metadata: {name: done}}").await?)
    };
    let stays_current = |state: &State| {
        let is_current = state.list::<Secret>()?.iter().all(|mirror| mirror.labels()["version"] == "2");
        Ok(is_current || state.get::<ConfigMap>("done")?.is_none())
    };
    minimal(explore(move |client| mirror(client, config.clone()), scenario))
        .invariant("monotonic", stays_current)
}

#[test]
fn rewind_affects_only_reads_that_may_be_stale() {
    let consistent = watcher::Config::default;
    rewinding(consistent()).replay("rewind@end..1").run().unwrap();
    let any_version = watcher::Config { page_size: None, ..consistent().any_semantic() };
    for explorer in [
        rewinding(any_version),
        rewinding(consistent().streaming_lists()),
        rewinding(consistent()).warm_standby(),
    ] {
        let report = findings(&explorer.perturbations([PerturbationKind::Rewind]));
        assert_eq!(report.findings()[0].symptom(), Symptom::BrokenInvariant, "{report}");
    }
}

#[test]
fn coalesce_hides_a_state_that_lag_only_delays() {
    let operator = async |client: Client| {
        let sources = watcher(Api::<ConfigMap>::default_namespaced(client.clone()), Default::default());
        let mut sources = sources.applied_objects().boxed();
        while let Some(source) = sources.next().await {
            let Ok(source) = source else { continue };
            create(&client, &format!("saw-{}", source.labels()["version"])).await.unwrap();
        }
    };
    let scenario = async |cluster: &TestCluster| {
        for version in ["1", "2"] {
            sleep(2 * SECOND).await;
            cluster.apply(&source_manifest(version)).await?;
        }
        Ok(())
    };
    let explorer = minimal(explore(operator, scenario));
    let text =
        findings(&explorer.perturbations([PerturbationKind::Lag, PerturbationKind::Coalesce])).to_string();
    for part in ["1 finding", "(2 lag, 1 coalesce)", "secrets/saw-1 is missing", "coalesce@configmaps:1+10s"]
    {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn operator_that_panics_on_errors_is_restarted() {
    let report = rewinding(watcher::Config::default()).run().unwrap();
    assert!(report.to_string().contains("2 lost") && report.runs() == report.planned(), "{report}");
}

#[test]
fn endless_retry_never_settles() {
    let operator = async |client: Client| {
        while create(&client, "token").await.is_err() {
            sleep(SECOND).await;
        }
    };
    let text = findings(&minimal(explore(operator, no_steps)).replay("lost@1")).to_string();
    assert!(text.contains("never settles: create secrets/token keeps failing with 409 Conflict"), "{text}");
}

#[test]
fn random_names_cause_no_finding() {
    let operator = async |client: Client| {
        let secrets = Api::<Secret>::default_namespaced(client.clone());
        while secrets.list(&Default::default()).await.unwrap().items.is_empty() {
            let random = std::hash::BuildHasher::hash_one(&std::hash::RandomState::new(), 0);
            let _retried = create(&client, &format!("token-{random}")).await;
        }
    };
    assert_eq!(minimal(explore(operator, no_steps)).run().unwrap().runs(), 7);
}

#[test]
fn copied_resource_version_causes_no_finding() {
    // Each start takes one revision, so a crash shifts the `resourceVersion` of the Secret.
    let operator = async |client: Client| {
        let metadata = ObjectMeta { generate_name: Some("start-".to_owned()), ..ObjectMeta::default() };
        let start = ConfigMap { metadata, ..ConfigMap::default() };
        let maps = Api::<ConfigMap>::default_namespaced(client.clone());
        maps.create(&Default::default(), &start).await.unwrap();
        let version = create(&client, "token").await.unwrap().resource_version();
        let patch = Patch::Merge(json!({"metadata": {"labels": {"version": version}}}));
        let secrets = Api::<Secret>::default_namespaced(client);
        secrets.patch("token", &PatchParams::default(), &patch).await.unwrap();
    };
    let report = minimal(explore(operator, no_steps)).ignore("configmaps").replay("crash@1").run().unwrap();
    assert!(report.to_string().contains("secrets/token metadata.labels.version"), "{report}");
}

#[test]
fn cluster_options_accumulate() {
    let operator = async |client: Client| drop(create(&client, "token").await);
    let scenario = async |cluster: &TestCluster| -> Result<(), Failure> {
        assert!(cluster.nodes().is_empty());
        Ok(())
    };
    let explorer = minimal(explore(operator, scenario)).cluster(|builder| builder.timeout(SECOND));
    assert_eq!(explorer.budget(1).run().unwrap().runs(), 1);
}

#[test]
fn clean_run_failures_are_findings() {
    let panics = explore(async |_| panic!("no configuration"), no_steps);
    let asserts = explore(async |_| (), async |_| Err("no database".into()));
    let hangs = explore(async |_| (), async |_| std::future::pending::<Result<(), Failure>>().await);
    for (explorer, symptom) in [
        (panics, Symptom::OperatorPanicked),
        (asserts, Symptom::ScenarioFailed),
        (hangs.scenario_timeout(SECOND), Symptom::ScenarioFailed),
    ] {
        let report = findings(&minimal(explorer));
        assert_eq!((report.findings()[0].symptom(), report.findings()[0].perturbation()), (symptom, None));
    }
}

/// Also shows that `run` works inside a runtime.
#[tokio::test]
async fn exploration_that_tests_nothing_is_an_error() {
    let idle = || minimal(explore(async |_| (), no_steps));
    for (explorer, cause) in [
        (idle(), "nothing to perturb"),
        (idle().replay("crash@3"), "never reached crash@3"),
        (idle().replay("crash 3"), "cannot replay"),
        (idle().manifests("a: ["), "error parsing manifest"),
    ] {
        let error = explorer.run().unwrap_err();
        assert!(matches!(error, ExploreError::Setup(_)) && error.to_string().contains(cause), "{error}");
    }
}

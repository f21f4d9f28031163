//! Tests comparisons between steps, harm that passes, and the perturbations that last.

use k8s_openapi::api::apps::v1::Deployment;
use kube::api::{WatchEvent, WatchParams};

use super::checks::summary;
use super::*;

/// Applies `source`, waits for the operator's Secret `name`, and deletes all Secrets.
async fn create_and_tear_down(cluster: &TestCluster, name: &str) -> Result<(), Failure> {
    cluster.apply(&source_manifest("1")).await?;
    cluster.wait_for::<Secret>(name, |_| true).await?;

    let secrets = Api::<Secret>::default_namespaced(cluster.admin());
    secrets.delete_collection(&Default::default(), &Default::default()).await?;
    Ok(())
}

#[test]
fn explore_finds_a_leak_that_a_final_deletion_hides() {
    let operator = async |client: Client| {
        while create(&client, "token-").await.is_err() {}
        let _exists = create(&client, "done").await;
    };
    let scenario = async |cluster: &TestCluster| create_and_tear_down(cluster, "done").await;
    let explorer = || minimal(explore(operator, scenario)).replay("lost@1");

    let report = explorer().without_pauses().run().unwrap();
    assert!(report.to_string().contains("only the end is compared"), "{report}");

    let text = findings(&explorer()).to_string();
    for part in ["leaked object: secrets/token-*", "stopped before step 2 (deletecollection secrets)"] {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
fn default_exploration_finds_a_rollout_that_only_reorders_a_list() {
    // Each start reverses the variables, as the iteration order of a hash map might.
    let operator = async |client: Client| {
        let deployments = Api::<Deployment>::default_namespaced(client);
        let exists = deployments.get_opt("web").await.unwrap().is_some();
        let env = if exists { ["B", "A"] } else { ["A", "B"] }.map(|name| json!({"name": name}));

        let labels = json!({"app": "web"});
        let pod = json!({"containers": [{"name": "c", "image": "web", "env": env}]});
        let spec = json!({"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}});
        let patch = Patch::Apply(json!({"apiVersion": "apps/v1", "kind": "Deployment", "spec": spec}));
        deployments.patch("web", &PatchParams::apply("operator"), &patch).await.unwrap();
    };

    let explorer = minimal(explore(operator, no_steps)).perturbations([PerturbationKind::Crash]);
    let expected = ["crash@1: different history: rollouts of deployments/web"];
    assert_eq!(summary(&explorer), expected);
    assert_eq!(summary(&explorer.quick()), expected);
}

/// Mirrors like [`mirror`], but resumes its watch from the last version that it saw, even after 410.
async fn mirror_without_relist(client: Client) {
    let sources = Api::<ConfigMap>::default_namespaced(client.clone());
    let mut version = sources.list(&Default::default()).await.unwrap().metadata.resource_version.unwrap();
    loop {
        let mut events = sources.watch(&WatchParams::default(), &version).await.unwrap().boxed();
        while let Some(Ok(WatchEvent::Added(source) | WatchEvent::Modified(source))) = events.next().await {
            version = source.resource_version().unwrap();
            let _exists = create(&client, "mirror").await;
        }
        sleep(5 * SECOND).await;
    }
}

#[test]
fn expired_version_stays_gone() {
    let scenario = async |cluster: &TestCluster| -> Result<(), Failure> {
        sleep(SECOND).await;
        Ok(cluster.apply(&source_manifest("1")).await?)
    };
    let line = "coalesce@configmaps:1+1s";

    let deaf = minimal(explore(mirror_without_relist, scenario)).replay(line);
    assert_eq!(summary(&deaf), [format!("{line}: different end state: secrets/mirror")]);

    let correct = explore(|client| mirror(client, watcher::Config::default()), scenario);
    minimal(correct).replay(line).run().unwrap();
}

#[test]
fn explore_finds_a_watch_that_is_not_reopened() {
    let watches_once = async |client: Client| {
        let sources = Api::<ConfigMap>::default_namespaced(client.clone());
        let mut events = sources.watch(&WatchParams::default(), "0").await.unwrap().boxed();
        while events.next().await.is_some() {
            let _exists = create(&client, "mirror").await;
        }
    };

    let explorer = minimal(explore(watches_once, no_steps)).manifests(source_manifest("1"));
    let explorer = explorer.perturbations([PerturbationKind::Disconnect]);
    assert_eq!(summary(&explorer), ["disconnect@configmaps:1: different end state: secrets/mirror"]);
}

#[test]
fn explore_passes_a_correct_operator() {
    let scenario = async |cluster: &TestCluster| -> Result<(), Failure> {
        for version in ["1", "2"] {
            cluster.apply(&source_manifest(version)).await?;
            cluster.wait_for::<Secret>("mirror", |mirror| mirror.labels()["version"] == version).await?;
        }
        Ok(())
    };

    let explorer = explore(|client| mirror(client, watcher::Config::default()), scenario);
    let report = minimal(explorer).run().unwrap();
    assert_eq!(report.runs(), report.planned(), "{report}");
    assert!(report.to_string().contains("5 crash") && report.to_string().contains("1 outage"), "{report}");
}

#[test]
fn explore_lets_a_step_overlap_an_outage_of_the_watch() {
    let operator = async |client: Client| {
        let sources = watcher(Api::<ConfigMap>::default_namespaced(client.clone()), Default::default());
        let mut sources = sources.applied_objects().boxed();
        while let Some(source) = sources.next().await {
            let Ok(source) = source else { continue };
            let _exists = create(&client, &format!("saw-{}", source.labels()["version"])).await;
        }
    };
    let scenario = async |cluster: &TestCluster| {
        for version in ["1", "2"] {
            sleep(2 * SECOND).await;
            cluster.apply(&source_manifest(version)).await?;
        }
        Ok(())
    };

    let line = "coalesce@configmaps:1+10s";
    let explorer = minimal(explore(operator, scenario)).replay(line);
    assert_eq!(summary(&explorer), [format!("{line}: different end state: secrets/saw-1")]);
}

#[test]
fn explore_finds_a_change_missed_while_down_and_names_the_field() {
    // After a restart, this operator takes the existing Secret for up to date.
    let operator = async |client: Client| {
        let secrets = Api::<Secret>::default_namespaced(client.clone());
        if secrets.get_opt("mirror").await.unwrap().is_none() {
            mirror(client, watcher::Config::default()).await;
        }
    };
    let scenario = async |cluster: &TestCluster| -> Result<(), Failure> {
        for version in ["1", "2"] {
            cluster.apply(&source_manifest(version)).await?;
            cluster.wait_for::<Secret>("mirror", |mirror| mirror.labels()["version"] == version).await?;
        }
        Ok(())
    };

    let explorer = minimal(explore(operator, scenario)).cluster(|cluster| cluster.timeout(10 * SECOND));
    let text = findings(&explorer.replay("crash@during:2")).to_string();
    assert!(text.contains(r#"secrets/mirror metadata.labels.version is "1", but "2""#), "{text}");
    assert!(!text.contains("max_speedup"), "{text}");
}

#[test]
fn explore_outage_outlasts_a_few_retries() {
    let operator = async |client: Client| {
        for _ in 0..3 {
            let _retried = create(&client, "token").await;
        }
    };

    let explorer = minimal(explore(operator, no_steps));
    assert_eq!(
        summary(&explorer.replay("outage@create:secrets:1")),
        ["outage@create:secrets:1: different end state: secrets/token"]
    );
}

#[test]
fn explore_edit_is_lost_only_if_a_conflict_is_overridden() {
    let explorer = |overrides: bool| {
        let operator = move |client: Client| async move {
            let maps = Api::<ConfigMap>::default_namespaced(client);
            let mut source = maps.get("source").await.unwrap();
            while maps.replace("source", &Default::default(), &source).await.is_err() {
                let current = maps.get("source").await.unwrap();
                if overrides {
                    source.metadata.resource_version = current.resource_version();
                } else {
                    source = current;
                }
            }
        };
        let explorer = minimal(explore(operator, no_steps)).manifests(source_manifest("1"));
        explorer.perturbations([PerturbationKind::Edit])
    };

    assert_eq!(explorer(false).run().unwrap().runs(), 1);
    assert_eq!(summary(&explorer(true)), ["edit@update:configmaps:1: lost update: update configmaps/source"]);
}

#[test]
fn explore_compares_only_the_end_if_the_scenario_cannot_pause() {
    let scenario = async |cluster: &TestCluster| -> Result<(), Failure> {
        tokio::time::timeout(10 * SECOND, create_and_tear_down(cluster, "token")).await?
    };

    let explorer = minimal(explore(async |client| drop(create(&client, "token").await), scenario));
    let report = explorer.replay("lost@1").run().unwrap();
    assert!(report.to_string().contains("only the end is compared"), "{report}");
}

#[test]
fn timeout_of_a_clean_run_names_max_speedup() {
    let hangs = explore(async |_| (), async |_| std::future::pending::<Result<(), Failure>>().await);
    let text = findings(&minimal(hangs).scenario_timeout(SECOND)).to_string();
    assert!(text.contains("try `.max_speedup(10)`; 100 did not help"), "{text}");
}

#[test]
fn timeout_that_a_slower_clock_cures_names_max_speedup() {
    // The third run is the perturbed one, and the fourth its repeat with a slower clock.
    let runs = std::sync::atomic::AtomicUsize::new(1);
    let scenario = async move |_: &TestCluster| -> Result<(), Failure> {
        let run = runs.fetch_add(1, std::sync::atomic::Ordering::Relaxed);
        sleep(SECOND).await;
        if run == 3 { Err("the request timed out".into()) } else { Ok(()) }
    };

    let explorer = minimal(explore(async |client| drop(create(&client, "token").await), scenario));
    let text = findings(&explorer.replay("lost@1")).to_string();
    assert!(text.contains("it passes with `.max_speedup(100)`"), "{text}");
}

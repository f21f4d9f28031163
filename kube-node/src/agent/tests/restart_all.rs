//! Pods that restart all their containers.

use super::*;

fn rule(mut container: Value, operator: &str, code: i32) -> Value {
    let codes = json!({"operator": operator, "values": [code]});
    container["restartPolicyRules"] = json!([{"action": "RestartAllContainers", "exitCodes": codes}]);
    container
}

/// An init container, a sidecar whose every failure restarts all, a worker that does so with code 42, and a bystander.
fn trainer(cluster: &Cluster) {
    cluster.runtime.script("setup", Script { run_for: Some(Duration::from_secs(2)), ..Script::default() });
    cluster.runtime.script("slow", Script { stop_takes: Duration::from_secs(600), ..Script::default() });
    let worker = rule(json!({"name": "worker", "image": "web", "restartPolicy": "Never"}), "In", 42);
    let sidecar = rule(json!({"name": "side", "image": "slow", "restartPolicy": "Always"}), "NotIn", 0);
    let mut object = pod("p", "Never", json!([worker, {"name": "other", "image": "slow"}]));
    object["spec"]["initContainers"] = json!([{"name": "init", "image": "setup"}, sidecar]);
    cluster.api.put("pods", object);
}

fn is_in_round(round: i32) -> impl Fn(&Value) -> bool {
    move |pod| {
        let lists = ["initContainerStatuses", "containerStatuses"].map(|list| pod["status"][list].as_array());
        condition(pod, "Ready")["status"] == "True"
            && lists.into_iter().flatten().flatten().all(|status| status["restartCount"] == round)
    }
}

impl Cluster {
    async fn exit(&self, name: &str, code: i32) {
        let all = self.containers().await;
        let running = all.iter().find(|c| c.name == name && c.state == ContainerState::Running);
        self.runtime.exit(&running.expect("it runs").id, code);
    }
}

#[tokio::test(start_paused = true)]
async fn an_exit_restarts_all_containers_in_order_and_in_place() {
    let cluster = Cluster::new();
    cluster.start();
    trainer(&cluster);
    let first = cluster.until("p", "ready", is_in_round(0)).await;
    let (began, told) = (tokio::time::Instant::now(), cluster.api.history("p").len());
    cluster.exit("worker", 42).await;
    let second = cluster.until("p", "restarted", is_in_round(1)).await;
    assert!(began.elapsed() < Duration::from_secs(5), "there is no grace period");
    assert_eq!(second["status"]["podIP"], first["status"]["podIP"]);
    assert_eq!(condition(&second, "AllContainersRestarting")["status"], "False");
    let all = cluster.containers().await;
    let find =
        |name: &str, attempt| all.iter().find(|c| c.name == name && c.attempt == attempt).expect("there");
    assert!(find("other", 0).finished_at <= find("init", 1).started_at);
    assert!(find("init", 1).finished_at <= find("side", 1).started_at);
    let since = &cluster.api.history("p")[told..];
    assert!(since.iter().all(|pod| phase(pod) == "Running"));
    assert!(since.iter().any(|pod| condition(pod, "AllContainersRestarting")["status"] == "True"));
    cluster.exit("side", 1).await;
    cluster.until("p", "restarted for the sidecar", is_in_round(2)).await;
}

#[tokio::test(start_paused = true)]
async fn a_new_kubelet_goes_on_with_the_restart() {
    let cluster = Cluster::new();
    let (end, task) = cluster.start();
    trainer(&cluster);
    cluster.until("p", "ready", is_in_round(0)).await;
    cluster.exit("worker", 42).await;
    tokio::time::sleep(Duration::from_secs(1)).await;
    end.cancel();
    task.await.expect("the agent ends");
    cluster.start();
    cluster.until("p", "restarted", is_in_round(1)).await;
}

#[tokio::test(start_paused = true)]
async fn other_exits_and_a_sidecar_that_is_stopped_restart_nothing() {
    let cluster = Cluster::new();
    cluster.start();
    trainer(&cluster);
    cluster.until("p", "ready", is_in_round(0)).await;
    cluster.exit("worker", 0).await;
    cluster.exit("other", 0).await;
    let pod = cluster.until("p", "over", |pod| phase(pod) == "Succeeded").await;
    assert_eq!(pod["status"]["initContainerStatuses"][1]["state"]["terminated"]["exitCode"], 137);
    assert_eq!(cluster.containers().await.len(), 4);
}

//! Follows `docs/workloads/debugging.md` with a healthy Service and a broken one.

use regex::Regex;
use serde_json::Value;

use super::fixtures::boot_node;
use crate::guide::Guide;
use crate::node::Node;
use crate::step::Step;

const WORKLOAD: &str = "kubectl create deployment web --image localhost/demo
kubectl expose deployment web --port 80 --target-port 8080";

#[test]
#[ignore = "takes minutes: .ci/long workloads"]
fn why_and_console_find_broken_service() {
    let Some(node) = boot_node(&[]) else { return };
    let guide = Guide::open("workloads/debugging.md");
    node.start_cluster("cluster");

    let in_ci = guide.commands("In CI", 1);
    node.run(&format!("{WORKLOAD}\n{in_ci}"));
    let is_verified =
        |item: &Value| item["object"]["kind"] == "Service" && item["finding"]["severity"] == "ok";
    assert!(report(&node)["items"].as_array().unwrap().iter().any(is_verified));

    node.run("kubectl create service clusterip db --tcp 5432");
    node.try_run(in_ci).unwrap_err();
    assert_eq!(report(&node)["items"][0]["object"]["name"], "db");

    let commands = guide.commands("Finding the cause", 1);
    let shown_output = guide.listing("Finding the cause", "text");
    Step { commands, shown_output }.check(&node.try_run(commands).unwrap_err()).unwrap();

    open_console(&node, &guide);
}

fn report(node: &Node) -> Value {
    serde_json::from_str(&node.run("cat why.json")).unwrap()
}

fn open_console(node: &Node, guide: &Guide) {
    let kubeconfig = "export KUBECONFIG=/var/lib/kube/admin.kubeconfig";
    node.spawn("console", &format!("{kubeconfig}\n{}", guide.commands("The console", 1)));
    let log = node.await_log("console", "Whoever has this link");

    let link = Regex::new(r"http://127\.0\.0\.1:\d+/#token=\S+").unwrap().find(&log).unwrap().as_str();
    node.assert_prints(&format!("curl -fsS '{link}'"), &["<html"]);
}

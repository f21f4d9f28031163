//! Follows `configuration.md` on a control plane node with one worker.

use super::fixtures::install_helm_and_chart;
use crate::guide::Guide;
use crate::host::server_lan;
use crate::node::Node;
use crate::shell::assert_refused;

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn settings_and_addons_take_effect() {
    let Some(network) = server_lan(&["helm"]) else { return };
    let guide = Guide::open("operating/configuration.md");
    let one = Node::with_cluster(&network);

    apply_file(&guide, &one);
    roll_out(&guide, &one, &Node::boot(&network, "worker"));

    install_helm_and_chart(&one);
    one.run(&format!("CHART=./greeter\n{}", guide.commands("Addons", 1)));
    one.await_output("kubectl get configmap app -o 'jsonpath={.data.greeting}'", "hello");
}

fn apply_file(guide: &Guide, one: &Node) {
    // The file's OIDC issuer must not be looked up elsewhere.
    one.run("echo 127.0.0.1 login.example.com >>/etc/hosts");
    one.run(&format!("cat >/var/lib/kube/config.yaml <<YAML\n{}YAML", guide.listing("The file", "yaml")));

    one.run(guide.commands("The file", 1));
    let pods = "kubectl get nodes -l topology.kubernetes.io/zone=basement -o 'jsonpath={..capacity.pods}'";
    one.await_output(pods, "250");

    one.run("cluster rollout");
    assert_refused(one.try_run("kubectl top nodes"), "Metrics API not available");
}

fn roll_out(guide: &Guide, one: &Node, worker: &Node) {
    worker.start(&one.run("cluster token create --print-join-command"));
    one.await_ready("worker");

    one.run("echo 'image-gc-high-threshold: 97' >>/var/lib/kube/config.yaml");
    one.assert_prints(guide.commands("Rollouts", 1), &["image-gc-high-threshold", "worker"]);

    for node in ["one", "worker"] {
        let settings = format!("kubectl get --raw /api/v1/nodes/{node}/proxy/configz");
        one.assert_prints(&settings, &[r#""imageGCHighThresholdPercent":97"#]);
    }
}

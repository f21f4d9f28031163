//! Follows `configuration.md` on a control plane node with one worker.

use super::server::{Server, first_block, network};
use crate::guide::Guide;
use crate::host::as_root;
use crate::shell::assert_refused;

const PAGE: &str = include_str!("../../../../docs/operating/configuration.md");

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn settings_and_addons_take_effect() {
    let Some(network) = network(&["helm"]) else { return };
    let guide = Guide::open("operating/configuration.md");
    let one = Server::with_cluster(&network);

    apply_file(&guide, &one);
    roll_out(&guide, &one, &Server::boot(&network, "worker"));

    one.install_helm_and_chart();
    one.run(&format!("CHART=./greeter\n{}", guide.commands("Addons", 1)));
    one.await_output("kubectl get configmap app -o 'jsonpath={.data.greeting}'", "hello");
}

fn apply_file(guide: &Guide, one: &Server) {
    // The file's OIDC issuer must not be looked up elsewhere.
    one.run("echo 127.0.0.1 login.example.com >>/etc/hosts");
    one.run(&format!("cat >/var/lib/kube/config.yaml <<YAML\n{}YAML", first_block(PAGE, "yaml")));

    one.run(guide.commands("The file", 1));
    let pods = "kubectl get nodes -l topology.kubernetes.io/zone=basement -o 'jsonpath={..capacity.pods}'";
    one.await_output(pods, "250");

    one.run("cluster rollout");
    assert_refused(as_root(&one.machine, "kubectl top nodes"), "Metrics API not available");
}

fn roll_out(guide: &Guide, one: &Server, worker: &Server) {
    worker.start(&one.run("cluster token create --print-join-command"));
    one.await_ready("worker");

    one.run("echo 'image-gc-high-threshold: 97' >>/var/lib/kube/config.yaml");
    one.assert_prints(guide.commands("Rollouts", 1), &["image-gc-high-threshold", "worker"]);

    for node in ["one", "worker"] {
        let settings = format!("kubectl get --raw /api/v1/nodes/{node}/proxy/configz");
        one.assert_prints(&settings, &[r#""imageGCHighThresholdPercent":97"#]);
    }
}

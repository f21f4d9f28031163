//! Follows `migrating.md` with k3s's files, and with the etcd of a stock API server.

use super::fixtures::install_helm_and_chart;
use crate::guide::Guide;
use crate::host::server_lan;
use crate::node::Node;
use crate::shell::eventually;

const WRITE_K3S_CONFIG: &str = r"mkdir -p /etc/rancher/k3s
printf 'flannel-backend: host-gw\ndisable-kube-proxy: true\n' >/etc/rancher/k3s/config.yaml";

const RUN_STOCK_API_SERVER: &str = "openssl genrsa -out sa.key 2048
echo secret,admin,admin,system:masters >tokens.csv
exec kube-apiserver --etcd-servers http://127.0.0.1:2379 --cert-dir certificates --token-auth-file tokens.csv \
    --service-cluster-ip-range 10.96.0.0/12 --service-account-issuer https://kubernetes.default.svc \
    --service-account-key-file sa.key --service-account-signing-key-file sa.key";

const CREATE_STOCK_SERVICE: &str = "kubectl --server https://127.0.0.1:6443 --insecure-skip-tls-verify \
    --token secret create service clusterip shop --tcp 80 --clusterip 10.100.0.7";

/// The repository also has a newer version than the one that the commands name.
const SERVE_REPOSITORY: &str = "echo 'greeting: from-k3s' >values.yaml
for version in 1.0.0 2.0.0; do helm package greeter --version $version --destination charts; done
helm repo index charts
busybox httpd -p 127.0.0.1:8879 -h charts";

const CHART_FIELDS: &str = "CHART=greeter REPO=http://127.0.0.1:8879 VERSION=1.0.0 TARGET=apps";

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn stock_objects_and_k3s_charts_move_to_new_cluster() {
    let programs = ["etcd", "etcdctl", "kube-apiserver", "openssl", "helm", "busybox"];
    let Some(network) = server_lan(&programs) else { return };
    let guide = Guide::open("operating/migrating.md");
    let one = Node::boot(&network, "one");

    one.run(WRITE_K3S_CONFIG);
    let advice = one.try_run(guide.commands("The config file", 1)).unwrap_err();
    assert_eq!(advice, guide.listing("The config file", "text"));

    take_snapshot(&guide, Node::boot(&network, "two"));
    one.machine.run("cp ../two/home/before.db home/").unwrap();
    one.start(guide.commands("From a snapshot", 1));
    one.await_ready("one");
    one.assert_prints("kubectl get service shop", &["10.100.0.7"]);

    install_charts(&guide, &one);
}

fn take_snapshot(guide: &Guide, stock: Node) {
    stock.machine.spawn("etcd", "etcd --data-dir /var/lib/etcd");
    stock.machine.spawn("kube-apiserver", RUN_STOCK_API_SERVER);
    eventually(|| stock.machine.run(CREATE_STOCK_SERVICE));

    stock.run(guide.commands("Taking over a stock cluster", 1));
}

fn install_charts(guide: &Guide, one: &Node) {
    let greeting = |name| format!("kubectl get configmap {name} -n apps -o 'jsonpath={{.data.greeting}}'");
    install_helm_and_chart(one);
    one.run(SERVE_REPOSITORY);

    one.run(&format!("NAME=released {CHART_FIELDS}\n{}", guide.commands("HelmChart objects", 1)));
    one.assert_prints("helm list --namespace apps", &["greeter-1.0.0"]);
    one.assert_prints(&greeting("released"), &["from-k3s"]);

    one.run(&format!("NAME=rendered {CHART_FIELDS}\n{}", guide.commands("HelmChart objects", 2)));
    one.await_output(&greeting("rendered"), "from-k3s");
}

//! Follows `capacity.md` on simulated nodes.

use crate::guide::Guide;
use crate::host::server_lan;
use crate::node::Node;
use crate::shell::assert_contains;

/// Leaves one pod on the node that it prints, which is alone in the zone `east`.
const PREPARE: &str = "{
kubectl create deployment web --image localhost/web --dry-run=client -o yaml |
    kubectl set resources --local -f - --requests cpu=1 -o yaml >web.yaml
kubectl create -f web.yaml
kubectl rollout status deployment/web --timeout 2m
node=$(kubectl get pods -l app=web -o 'jsonpath={..nodeName}')
kubectl label node $node topology.kubernetes.io/zone=east --overwrite
} >prepare.log
printf $node";

#[test]
#[ignore = "takes minutes: .ci/long operating"]
fn plans_agree_on_cluster_and_dump_and_change_nothing() {
    let Some(network) = server_lan(&[]) else { return };
    let guide = Guide::open("operating/capacity.md");
    let one = Node::boot(&network, "one");
    one.run("cluster service install --no-demo --runtime fake --nodes 3");

    let node = one.run(PREPARE);
    let placement = "kubectl get pods,nodes -o 'jsonpath={..uid} {..nodeName} {..unschedulable}'";
    let before = one.run(placement);
    let pod = one.run("kubectl get pods -l app=web -o 'jsonpath={.items[0].metadata.name}'");

    let live = one.run(&format!("NODE={node} ZONE=east\n{}", guide.commands("Capacity planning", 1)));
    let dumped = one.run(&format!("NODE={node}\n{}", guide.commands("Input", 1)));

    let moved = format!("default/{pod} -> ");
    assert_contains(&live, &["more pods", "4 nodes: Insufficient cpu", r#""removable""#]);
    assert_eq!(live.matches(&moved).count(), 2, "{live}");
    assert_contains(&dumped, &["1 pod moved, 0 Pending", &moved]);
    assert_eq!(one.run(placement), before);
}

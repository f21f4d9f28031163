use super::machine::{MachineFixture, assert_fails_with};

#[tokio::test]
async fn created_kubeconfig_has_groups_namespace_and_only_granted_permissions() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine.start("").await;
    machine.kubectl("create rolebinding ops -n kube-public --clusterrole view --group ops").unwrap();
    let create = "kubeconfig create reader --group dev --group ops --validity 1h -n kube-public";
    assert!(
        machine.cluster(create).unwrap().contains("view in namespace kube-public, through the binding ops")
    );
    assert_eq!(machine.shell("stat -c %a reader.kubeconfig").unwrap(), "600\n");
    let reader = |line: &str| machine.kubectl(&format!("--kubeconfig reader.kubeconfig {line}"));
    assert!(reader("auth whoami").unwrap().contains("[dev ops system:authenticated]"));
    assert!(reader("get configmaps").unwrap().contains("cluster-info"));
    assert_fails_with(reader("get pods -n default"), "forbidden");
    assert_fails_with(machine.cluster(create), "reader.kubeconfig exists");
    assert_fails_with(machine.cluster("kubeconfig create other --group system:masters"), "bypasses RBAC");
}

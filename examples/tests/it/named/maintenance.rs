//! Named clusters with a full disk, another user, and backups.

use super::scenarios::assert_fails;
use super::{Host, User};

const OTHER_UID: &str = "59998";

#[test]
fn named_cluster_is_deleted_on_full_disk() {
    let Some(host) = Host::new(User::Ordinary) else { return };
    host.run_as("0", "mount -t tmpfs -o size=2g home $HOME").unwrap();
    host.run("mkdir src outside; touch src/file outside/file").unwrap();
    let cluster = host.create("dev", "--mount src:/data");

    let litter = "install -d -o 999 /own /data/own; ln -s $HOME/outside /data /own";
    cluster.command(&format!(r#"enter -- sh -ec "{litter}""#)).unwrap();

    host.run("mv .kube/config .kube/good; echo text >.kube/config").unwrap();
    assert_fails(cluster.command("delete"), "--force");
    cluster.command("enter -- test -d /own").unwrap();
    host.run("mv .kube/good .kube/config").unwrap();

    cluster.command("stop").unwrap();
    host.run_as("0", "mount -o remount,size=$(df -B1 --output=used . | tr -dc 0-9) $HOME").unwrap();
    assert_fails(cluster.command("start"), "No space left");

    cluster.command("delete").unwrap();
    assert_eq!(host.run("echo * */*").unwrap(), "outside src outside/file src/file src/own");
    assert!(!host.run("cat .kube/config").unwrap().contains("dev"));
}

#[test]
#[ignore = "runs in .ci/long"]
fn named_cluster_is_private_to_its_owner() {
    let Some(host) = Host::new(User::Ordinary) else { return };
    let cluster = host.create("dev", "");

    for verb in ["list", "stop", "start", "enter", "delete", "create --kubeconfig other"] {
        assert_fails(host.run_as(OTHER_UID, &format!("cluster {verb} dev")), "belongs to another user");
    }
    for file in [".kube/config", "kube-clusters/dev/supervisor.log"] {
        assert_fails(host.run_as(OTHER_UID, &format!("cat {file}")), "Permission denied");
    }

    host.run("touch kube-clusters/dev/notes; cluster delete dev").unwrap();
    assert_fails(cluster.command("create"), "is not a cluster");
}

#[test]
#[ignore = "runs in .ci/long"]
fn named_cluster_restores_only_its_own_backup() {
    let Some(host) = Host::new(User::Ordinary) else { return };
    let cluster = host.create("dev", "--workers 1");
    let restore = |node| host.run(&on_node("restore --force", "dev", node));

    host.run(&on_node("backup", "dev", "control-plane")).unwrap();
    cluster.kubectl("create configmap later").unwrap();
    assert_fails(restore("control-plane"), "stop it first");

    cluster.command("stop").unwrap();
    assert_fails(restore("worker"), "on a worker");
    restore("control-plane").unwrap();
    cluster.command("start").unwrap();
    assert_fails(cluster.kubectl("get configmap later"), "not found");

    host.run("cluster delete dev; cluster create dev; cluster stop dev").unwrap();
    assert_fails(restore("control-plane"), "another CA");
}

/// Returns the command line that backs up or restores a node.
pub(super) fn on_node(verb: &str, cluster: &str, node: &str) -> String {
    format!(
        "cluster {verb} --data-dir kube-clusters/{cluster}/nodes/{cluster}-{node}/var/lib/kube backup.tar.gz"
    )
}

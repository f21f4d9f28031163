//! Follows `docs/workloads/storage.md`, except for the backups that `scenarios::volumes` covers.

use super::fixtures::boot_node;
use crate::guide::Guide;
use crate::node::Node;
use crate::shell::eventually;

const BACKUP_SECTIONS: [(&str, usize); 3] =
    [("Backing up volumes", 3), ("Restoring volumes on a new machine", 3), ("Moving a volume", 2)];

const WRITE: &str = "kubectl exec app -- sh -c 'echo kept >/data/file'";

/// A volume of `cluster csi-driver`, made by hand in place of external-provisioner.
const CSI_VOLUME: &str = "apiVersion: storage.k8s.io/v1
kind: CSIDriver
metadata: {name: local.example}
spec: {attachRequired: false, seLinuxMount: true}
---
apiVersion: v1
kind: PersistentVolume
metadata: {name: shared}
spec:
  accessModes: [ReadWriteOnce]
  capacity: {storage: 1Gi}
  csi: {driver: local.example, volumeHandle: shared}
---
apiVersion: v1
kind: PersistentVolumeClaim
metadata: {name: shared}
spec: {accessModes: [ReadWriteOnce], resources: {requests: {storage: 1Gi}}, storageClassName: ''}";

#[test]
#[ignore = "takes minutes: .ci/long workloads"]
fn volumes_are_provisioned_and_mounted() {
    let Some(node) = boot_node(&[]) else { return };
    let guide = Guide::open("workloads/storage.md");
    let claim = guide.commands("Local volumes", 1);

    node.start_cluster("cluster");
    node.assert_prints(claim, &["/var/lib/kube/volumes/pvc-"]);
    node.assert_prints(&format!("{WRITE}; cat /var/lib/kube/volumes/pvc-*/file"), &["kept"]);

    node.run("mount -t tmpfs disk /mnt; mkdir /mnt/disk");
    node.start_cluster(guide.commands("On another disk", 1));
    node.assert_prints("kubectl exec app -- cat /data/file; stat -c %a /mnt/disk/volumes", &["kept\n700"]);

    node.run("kubectl delete pod/app pvc/data");
    eventually(|| node.try_run("test ! -e /var/lib/kube/volumes/pvc-*"));
    node.assert_prints(claim, &["/mnt/disk/volumes/pvc-"]);
    node.assert_prints(&format!("{WRITE}; cat /mnt/disk/volumes/pvc-*/file"), &["kept"]);

    serve_csi(&node, &guide);
    find_selinux_conflict(&node, &guide);

    for (heading, count) in BACKUP_SECTIONS {
        (1..=count).for_each(|number| guide.skip(heading, number, ".ci/long volumes runs it"));
    }
}

fn serve_csi(node: &Node, guide: &Guide) {
    node.run("kubectl delete pod app; mount -t tmpfs srv /srv; mkdir -p /srv/volumes/shared");
    node.spawn("driver", guide.commands("Local volumes in another cluster", 1));

    node.apply(CSI_VOLUME);
    node.apply(&pod("app", "{}"));
    node.run("kubectl wait pod/app --for condition=Ready --timeout 2m");
    node.assert_prints(&format!("{WRITE}; cat /srv/volumes/shared/file"), &["kept"]);
}

fn find_selinux_conflict(node: &Node, guide: &Guide) {
    node.start_cluster(guide.commands("SELinux", 1));

    node.apply(&pod("first", "{seLinuxOptions: {level: 's0:c1'}}"));
    node.apply(&pod("second", "{seLinuxOptions: {level: 's0:c2'}}"));
    node.await_output("kubectl events --for pod/second", "SELinuxLabelConflict");
}

fn pod(name: &str, security_context: &str) -> String {
    format!(
        "apiVersion: v1
kind: Pod
metadata: {{name: {name}}}
spec:
  securityContext: {security_context}
  containers: [{{name: app, image: localhost/demo, volumeMounts: [{{name: data, mountPath: /data}}]}}]
  volumes: [{{name: data, persistentVolumeClaim: {{claimName: shared}}}}]"
    )
}

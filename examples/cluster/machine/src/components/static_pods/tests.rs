use std::path::Path;

use serde_json::{Value, json};

use super::manifest_patch::{manifest_patches, patch_manifest};
use super::{ROLES, Role, manifest_dir, manifest_params};
use crate::config::{BuiltinComponent, MachineConfig, StoreChoice};
use crate::host::local_node::LocalNode;
use crate::resolve::settings::SettingSources;
use crate::resolve::specs::{ControlPlaneArguments, StaticPodsSpec};

/// A change to these snapshots affects only the static pods of new clusters. `UPDATE_SNAPSHOTS=1` rewrites
/// the files.
#[test]
fn static_pod_manifests_match_snapshots() {
    let dir = tempfile::tempdir().unwrap();
    let machine = MachineConfig::example(|machine| {
        machine.data_dir = "DATA_DIR".into();
        machine.node.ips = vec![[192, 0, 2, 1].into()];
        machine.roles.store_quota = Some(1 << 30);
        machine.roles.kube_apiserver_arg = vec!["--event-ttl=2h".into()];
        machine.roles.kube_controller_manager_arg = vec!["--node-monitor-grace-period=20s".into()];
    });
    let spec =
        StaticPodsSpec::new(&machine, &LocalNode::detect(&machine), &SettingSources::new(&machine, None));
    let mut params = manifest_params(&spec, "one", None, "PROGRAM");
    params.proxy_variables.clear();

    manifest_dir::write(dir.path(), &params, &ROLES).unwrap();
    for file in ROLES.map(|role| format!("{role}.yaml")) {
        let written = dir.path().join(&file);
        let snapshot = Path::new(env!("CARGO_MANIFEST_DIR")).join("snapshots").join(&file);
        if std::env::var_os("UPDATE_SNAPSHOTS").is_some() {
            std::fs::copy(&written, &snapshot).unwrap();
        }
        assert_eq!(read_manifest(&written), read_manifest(&snapshot), "{file}");
    }
}

#[test]
fn rewritten_manifest_is_saved_with_its_comments() {
    let dir = tempfile::tempdir().unwrap();
    let read = |name| std::fs::read_to_string(dir.path().join(name)).unwrap();
    let mut params = super::manifests::tests::plan("a");
    let commented = format!("# mine\n{}", params.manifest(Role::Etcd).unwrap());
    manifest_dir::put(dir.path(), Role::Etcd, &commented).unwrap();

    params.data_dir = Path::new("/moved");
    manifest_dir::write(dir.path(), &params, &[Role::Etcd]).unwrap();
    assert!(read("etcd.yaml").contains("path: /moved/store"));
    assert_eq!(read("etcd-commented.yaml.old"), commented);
}

fn read_manifest(file: &Path) -> Value {
    serde_saphyr::from_str(&std::fs::read_to_string(file).unwrap()).unwrap()
}

#[test]
fn manifest_patch_tracks_options_and_keeps_manual_edits() {
    let container = json!({"image": kube_cluster_programs::demo_image::ROLES, "command": ["kube-apiserver", "--authorization-mode=RBAC", "--v=2"]});
    let edited = json!({"metadata": {}, "spec": {"containers": [container], "volumes": [{"name": "mine"}]}})
        .to_string();
    let plain = MachineConfig::example(|machine| machine.control_plane.store = StoreChoice::Memory);
    let with = |text: &str, machine: &MachineConfig| {
        patch_manifest(
            text.to_owned(),
            Role::ApiServer,
            &manifest_patches(&ControlPlaneArguments::new(machine)),
        )
        .unwrap()
    };
    let spec = |text: &str| serde_saphyr::from_str::<Value>(text).unwrap()["spec"].take();
    let mut configured = plain.clone();
    configured.cluster.disable = vec![BuiltinComponent::MetricsServer];
    configured.roles.kube_apiserver_arg =
        vec!["--authorization-config=/etc/a.yaml".into(), "--audit-log-path=/var/log/k/audit.log".into()];
    let patched = with(&edited, &configured);
    let command = [
        "kube-apiserver",
        "--v=2",
        "--authorization-config=/etc/a.yaml",
        "--audit-log-path=/var/log/k/audit.log",
        "--wait-for-etcd",
    ];
    assert_eq!(spec(&patched)["containers"][0]["command"], json!(command));
    let mounts = json!([{"name": "option-0", "mountPath": "/etc/a.yaml", "readOnly": true}, {"name": "option-1", "mountPath": "/var/log/k", "readOnly": false}]);
    assert_eq!(spec(&patched)["containers"][0]["volumeMounts"], mounts);
    let commented = format!("# mine\n{patched}");
    assert_eq!(with(&commented, &configured), commented);
    let back = spec(&with(&patched, &plain));
    assert_eq!(
        back["containers"][0]["command"],
        json!([
            "kube-apiserver",
            "--v=2",
            "--authorization-mode=RBAC",
            "--builtin-metrics",
            "--wait-for-etcd"
        ])
    );
    assert_eq!(back["volumes"], json!([{"name": "mine"}]));
}

use std::fs;
use std::os::unix::fs::MetadataExt;

use super::machine::{MachineFixture, assert_fails_with, wait_until};

/// Returns a setting's value and source from the output of `cluster config show`.
fn shown_setting(machine: &MachineFixture, flags: &str, key: &str) -> String {
    let table = machine.cluster(&format!("config show {flags}")).unwrap();
    let row = table.lines().map(str::split_whitespace).find(|row| row.clone().next() == Some(key));
    Vec::from_iter(row.expect(&table).skip(1)).join(" ").replace(machine.path("").to_str().unwrap(), "")
}

fn write_config(machine: &MachineFixture, text: &str) {
    fs::create_dir_all(machine.path("data")).unwrap();
    fs::write(machine.path("data/config.yaml"), text).unwrap();
}

#[tokio::test]
async fn startup_accepts_config_files_with_utf16_bom_and_crlf() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    machine
        .shell("mkdir -m 755 data && cd data && mkdir addons manifests lost+found && touch config.yaml~")
        .unwrap();
    let utf16 =
        |text: &str| Vec::from_iter(format!("\u{feff}{text}\r\n").encode_utf16().flat_map(u16::to_le_bytes));
    fs::write(
        machine.path("data/addons/a.yaml"),
        utf16("{apiVersion: v1, kind: Namespace, metadata: {name: a}}"),
    )
    .unwrap();
    fs::write(machine.path("tokens.csv"), "\u{feff}first,ann,1\r\n").unwrap();
    fs::write(
        machine.path("mine.yaml"),
        utf16("node-name: 007\r\nkube-apiserver-arg: {token-auth-file: tokens.csv}"),
    )
    .unwrap();
    machine.cluster("config validate --config mine.yaml").unwrap();
    machine.start("--config mine.yaml").await;
    wait_until(|| machine.has_object("namespace/a") && machine.has_object("node/007")).await;
    let whoami = "--kubeconfig=/dev/null -s https://127.0.0.1:6443 --certificate-authority=data/pki/ca.crt --token=first auth whoami";
    assert!(machine.kubectl(whoami).unwrap().contains("ann"));
}

#[tokio::test]
async fn config_validate_reports_errors_without_writing_files() {
    let Some(machine) = MachineFixture::new().await else { return };
    fs::write(
        machine.path("audit.yaml"),
        "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [level: None]}",
    )
    .unwrap();
    for (text, cause) in [
        ("node-lable: a", "config.yaml:1: unknown key"),
        ("kube-apiserver-arg: {token-auth-file: missing.csv}", "missing.csv"),
        ("kubelet-arg: {config: audit.yaml}", "the kubelet's configuration: no kind"),
        ("kube-scheduler-arg: {config: missing.yaml}", "missing.yaml"),
        ("private-registry: missing.yaml", "missing.yaml"),
        ("service-cidr: 192.0.2.0/24", "overlaps"),
        ("virtual-ip: 192.0.2.10", "own address"),
    ] {
        write_config(&machine, text);
        assert_fails_with(machine.cluster("config validate"), cause);
    }
    write_config(
        &machine,
        "kube-apiserver-arg: {audit-policy-file: audit.yaml, audit-log-path: data/audit.log}",
    );
    machine.cluster("config validate").unwrap();
    assert_eq!(machine.shell("ls -A data").unwrap(), "config.yaml\n");
}

#[tokio::test]
async fn doctor_and_startup_reject_data_dir_with_unrelated_files() {
    let Some(machine) = MachineFixture::new().await else { return };
    machine.shell("mkdir -m 755 data data/lost+found data/photos").unwrap();
    assert_fails_with(machine.cluster("--runtime=fake"), "unrelated file (photos)");
    let doctor =
        machine.shell(&format!("! {} doctor --data-dir data", env!("CARGO_BIN_EXE_cluster"))).unwrap();
    assert!(doctor.contains("unrelated file (photos)"), "{doctor}");
}

#[tokio::test]
async fn config_show_reports_source_of_each_setting() {
    let Some(mut machine) = MachineFixture::new().await else { return };
    write_config(&machine, "# mine\nnode-label: {os: 24.10}");
    machine.start("--node-name one --service-cidr 10.43.0.0/16 --kubelet-port 10251").await;
    assert_eq!(shown_setting(&machine, "", "node-label"), "os=24.10 data/config.yaml:2");
    assert_eq!(shown_setting(&machine, "", "kubelet-port"), "10251 command line");
    assert_eq!(shown_setting(&machine, "", "secure-port"), "6443 default");
    machine.cluster("config validate").unwrap();
    assert_eq!(shown_setting(&machine, "", "cni-timeout"), "(60) default");
    machine.stop().await;
    assert_eq!(shown_setting(&machine, "", "node-name"), "one stored at the first start");
    assert_eq!(shown_setting(&machine, "", "service-cidr"), "10.43.0.0/16 stored at the first start");
    assert_fails_with(machine.cluster("config validate --node-name two"), "is the node one");
}

#[tokio::test]
async fn config_show_redacts_token_on_joined_machine() {
    let Some(machine) = MachineFixture::new().await else { return };
    let mut joined: serde_json::Value =
        include_str!("../../../cluster/machine/snapshots/joined.json").parse().unwrap();
    let pki = kube_api::pki::Pki::open(machine.path("ca"), jiff::Timestamp::now()).unwrap();
    joined["ca"] = pki.ca_pem().into();
    joined["settings"]["owners"] = serde_json::json!({"one": {"disable": ["dns"]}});
    write_config(&machine, "token: abcdef.0123456789abcdef\nno-demo: true");
    fs::write(machine.path("data/joined.json"), joined.to_string()).unwrap();
    assert_eq!(shown_setting(&machine, "", "token"), "<redacted> data/config.yaml:1");
    assert_eq!(shown_setting(&machine, "", "kubelet-port"), "10251 remembered");
    assert_eq!(shown_setting(&machine, "--kubelet-port 1", "kubelet-port"), "1 command line");
    assert_eq!(shown_setting(&machine, "", "disable"), "dns cluster, set by one");
    assert_eq!(shown_setting(&machine, "", "service-cidr"), "10.96.0.0/12 cluster");
    machine.cluster("config validate").unwrap();
    assert_fails_with(machine.cluster("config validate --store-quota 2Gi"), "this machine is a worker");
}

#[tokio::test]
async fn kubeconfig_written_under_sudo_is_owned_by_invoking_user() {
    let Some(machine) = MachineFixture::new().await else { return };
    write_config(&machine, "kubeconfig: ~/.kube/clusters/config");
    let sudo = "mkdir ann && chown 1234:1235 ann && SUDO_UID=1234 SUDO_HOME=$PWD/ann";
    machine
        .shell(&format!("{sudo} {} --certificates-only --data-dir data", env!("CARGO_BIN_EXE_cluster")))
        .unwrap();
    let owner = |name: &str| fs::metadata(machine.path(name)).map(|file| (file.uid(), file.gid())).unwrap();
    assert_eq!(
        ["ann/.kube", "ann/.kube/clusters", "ann/.kube/clusters/config"].map(owner),
        [(1234, 1235); 3]
    );
    assert_eq!(owner("data/pki/ca.key"), (0, 0));
}

//! Snapshot tests for output that users and later releases depend on. `UPDATE_SNAPSHOTS=1` rewrites the files
//! in `snapshots/`.

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use kube_cluster::cli::machine::{default_data_dir, host_name};

const CLUSTER: &str = env!("CARGO_BIN_EXE_cluster");
const BINARIES: [(&str, &str); 9] = [
    ("cluster", CLUSTER),
    ("etcd", CLUSTER),
    ("etcdctl", CLUSTER),
    ("cloud-controller-manager", env!("CARGO_BIN_EXE_cloud-controller-manager")),
    ("kube-apiserver", env!("CARGO_BIN_EXE_kube-apiserver")),
    ("kube-controller-manager", env!("CARGO_BIN_EXE_kube-controller-manager")),
    ("kube-proxy", env!("CARGO_BIN_EXE_kube-proxy")),
    ("kube-scheduler", env!("CARGO_BIN_EXE_kube-scheduler")),
    ("kubelet", env!("CARGO_BIN_EXE_kubelet")),
];

fn assert_snapshot(name: &str, actual: &str) {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/snapshots").join(name);
    if std::env::var_os("UPDATE_SNAPSHOTS").is_some() {
        std::fs::write(&path, actual).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap();
    let difference = expected.lines().zip(actual.lines()).find(|(expected, actual)| expected != actual);
    assert!(expected == actual, "{name} differs (expected, actual): {difference:#?}");
}

/// Returns the `--help` output of a command, followed by that of its subcommands.
fn help(executable: &str, args: &[&str]) -> String {
    let output = Command::new(executable).arg0(args[0]).args(&args[1..]).arg("--help").output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    let listed =
        text.lines().skip_while(|line| *line != "Commands:").skip(1).take_while(|line| !line.is_empty());
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let subcommands = names.filter(|name| !["", "help"].contains(name));
    let nested = String::from_iter(subcommands.map(|name| help(executable, &[args, &[name]].concat())));
    format!("$ {} --help\n{text}\n{nested}", args.join(" "))
}

#[test]
fn help_output_matches_snapshots() {
    for (name, executable) in BINARIES {
        let text = help(executable, &[name])
            .replace(&format!("[default: {}]", default_data_dir().display()), "[default: /var/lib/kube]")
            .replace(&format!("[default: {}]", host_name()), "[default: HOST]");
        assert_snapshot(&format!("help/{name}.txt"), &text);
    }
}

//! Snapshot tests for output that users and later releases depend on. `UPDATE_SNAPSHOTS=1` rewrites the files
//! in `snapshots/`, and the manual's flag reference.

mod flag_reference;

use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use kube_cluster_programs::host::{default_data_dir, host_name};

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

/// Compares `actual`, without the defaults that depend on the host, with a file of this package.
fn assert_snapshot(name: &str, actual: &str) {
    let actual = actual
        .replace(&format!("[default: {}]", default_data_dir().display()), "[default: /var/lib/kube]")
        .replace(&format!("[default: {}]", host_name()), "[default: HOST]");
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(name);
    if std::env::var_os("UPDATE_SNAPSHOTS").is_some() {
        std::fs::write(&path, &actual).unwrap();
    }
    let expected = std::fs::read_to_string(&path).unwrap();
    let difference = expected.lines().zip(actual.lines()).find(|(expected, actual)| expected != actual);
    assert!(expected == actual, "{name} differs (expected, actual): {difference:#?}");
}

/// Returns the `--help` output of a command, followed by that of its subcommands.
fn help(executable: &str, args: &[&str]) -> String {
    let output = Command::new(executable).arg0(args[0]).args(&args[1..]).arg("--help").output().unwrap();
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    // `cluster` itself has several lists between its usage and its options.
    let (heading, end) =
        if args == ["cluster"] { ("       cluster <COMMAND>", "Options:") } else { ("Commands:", "") };
    let listed = text.lines().skip_while(|line| *line != heading).skip(1).take_while(|line| *line != end);
    let names = listed.filter_map(|line| line.strip_prefix("  ")?.split(' ').next());
    let subcommands = names.filter(|name| !["", "help"].contains(name));
    let nested = String::from_iter(subcommands.map(|name| help(executable, &[args, &[name]].concat())));
    format!("$ {} --help\n{text}\n{nested}", args.join(" "))
}

#[test]
fn help_output_matches_snapshots() {
    for (name, executable) in BINARIES {
        assert_snapshot(&format!("tests/it/snapshots/help/{name}.txt"), &help(executable, &[name]));
    }
}

#[test]
fn flag_reference_matches_command_line() {
    assert_snapshot(
        "docs/reference/flags.md",
        &flag_reference::render(&kube_cluster::cli::cluster::internal::definition()),
    );
}

#[test]
fn duration_flags_accept_zero() {
    let flag = regex::Regex::new("(--[a-z-]+) <DURATION>").unwrap();
    let mut checked = 0;
    for (name, executable) in BINARIES {
        let output = |args: &[&str]| Command::new(executable).arg0(name).args(args).output().unwrap();
        for found in flag.captures_iter(&String::from_utf8_lossy(&output(&["--help"]).stdout)) {
            assert!(
                output(&[&format!("{}=0", &found[1]), "--help"]).status.success(),
                "{name} {}",
                &found[1]
            );
            checked += 1;
        }
    }
    assert!(checked >= 30, "{checked}");
}

#[test]
fn version_flag_prints_version_and_commit() {
    let output = Command::new(CLUSTER).arg("--version").output().unwrap();
    assert_eq!(String::from_utf8_lossy(&output.stdout), format!("cluster {}\n", env!("BUILD_VERSION")));
}

use clap::CommandFactory;

use super::super::find_arg;
use super::super::tests::parse_with_config;
use super::KEYS;
use crate::cli::cluster::Command;

fn is_flag(root: &clap::Command, key: &str) -> bool {
    find_arg(root, key).or(find_arg(root.find_subcommand("join").unwrap(), key)).is_some()
}

#[test]
fn k3s_advice_names_existing_keys_and_commands() {
    let root = Command::command();

    for quoted in KEYS.iter().flat_map(|row| row.advice.split('`').skip(1).step_by(2)) {
        if let Some((key, _)) = quoted.split_once(": ") {
            assert!(is_flag(&root, key), "{quoted}");
        } else if let Some(words) = quoted.strip_prefix("cluster ") {
            assert!(words.split(' ').try_fold(&root, clap::Command::find_subcommand).is_some(), "{quoted}");
        }
    }
}

#[test]
fn k3s_table_has_no_unreachable_row() {
    let root = Command::command();
    let mut seen = std::collections::BTreeSet::new();

    for &pattern in KEYS.iter().flat_map(|row| row.patterns) {
        assert!(seen.insert(pattern) && !is_flag(&root, pattern), "{pattern}");
    }
}

#[test]
fn k3s_keys_are_answered_in_one_message_without_secrets() {
    let lines = [
        ("secrets-encryption: true", "`cluster encryption enable`"),
        ("https-listen-port: 7443", "write `secure-port: 7443`"),
        ("flannel-backend: host-gw", "write `pod-network: direct`"),
        ("disable-kube-proxy: false", "key: remove it"),
        ("disable: [traefik, runtimes]", "no RuntimeClass"),
        ("node-label+: [a=b]", "all values under node-label"),
        ("kubelet-arg: [root-dir=/a, max-pod=1]", "DATA_DIR/kubelet; invalid value 'max-pod=1'"),
        ("token: hunter2", "`cluster prepare`"),
        ("datastore-endpoint: mysql://me:hunter2@db", "`store: etcd=URL`"),
        ("etcd-s3-secret-key: hunter2", "AWS_SECRET_ACCESS_KEY"),
    ];
    let text = lines.map(|(line, _)| line).join("\r\n");

    for command in ["", "join"] {
        let error = parse_with_config::<Command>(&text, command).unwrap_err();
        assert_eq!(error.lines().count(), lines.len(), "{error}");

        for (answer, (_, advice)) in error.lines().zip(lines) {
            assert!(answer.contains(advice) && !answer.contains("hunter2"), "{answer}");
        }
    }
}

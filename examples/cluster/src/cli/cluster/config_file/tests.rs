use std::path::Path;

use kube_cluster_machine::MachineConfig;

use super::file::CONFIG_FILE_NAME;
use super::*;
use crate::cli::cluster::{Command as Typed, Flags};

/// Parses `args` with `text` as the config file of a temporary data directory.
pub(super) fn parse_with_config<C: CommandFactory + FromArgMatches>(
    text: &str,
    args: &str,
) -> Result<C, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(CONFIG_FILE_NAME), text).unwrap();
    parse_in_dir(dir.path(), args)
}

fn parse_in_dir<C: CommandFactory + FromArgMatches>(dir: &Path, args: &str) -> Result<C, String> {
    let line = format!("cluster {args} --data-dir {}", dir.display());
    parse(line.split_whitespace()).map_err(|error| error.to_string())
}

fn machine_config(text: &str) -> MachineConfig {
    parse_with_config::<Flags>(text, "").unwrap().try_into().unwrap()
}

fn data_dir_with_files(files: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().unwrap();
    std::fs::create_dir(dir.path().join("pki")).unwrap();
    for (name, text) in files {
        std::fs::write(dir.path().join(name), text).unwrap();
    }
    dir
}

#[test]
fn config_file_matches_flags_and_command_line_takes_precedence() {
    let text = "\u{feff}---\r\n# mine\r\nsecure-port: 7443\r\nkubelet-port: 1\r\nno-demo: true\r\ngateway-api: false\r\nnode-ip:\r\n\
        service-cidr: [10.43.0.0/16, 'fd00::/112']\r\ndisable: [ingress, dns]\r\nnode-label: {country: no}\r\n\
        kube-apiserver-arg:\r\n  feature-gates: {A: true, B: false}\r\n";
    let args = "--secure-port 7443 --kubelet-port 2 --no-demo --service-cidr 10.43.0.0/16,fd00::/112 --disable ingress,dns \
        --node-label country=no --kube-apiserver-arg feature-gates=A=true,B=false";
    let debug_text = |flags: Flags| format!("{:?}", Flags { data_dir: "/".into(), ..flags });
    assert_eq!(
        debug_text(parse_with_config(text, "--kubelet-port 2").unwrap()),
        debug_text(parse_with_config("{}", args).unwrap())
    );
    parse_with_config::<Flags>("# nothing yet\n", "").unwrap();
}

#[test]
fn config_file_errors_include_line_number() {
    for (text, args, expected) in [
        (
            "no-demo: true\nservice-cdir: x",
            "",
            r#"config.yaml:2: unknown key "service-cdir"; did you mean "service-cidr"?"#,
        ),
        ("serviceCIDR: x", "", r#"did you mean "service-cidr"?"#),
        ("\n\nsecure-port: many", "", "config.yaml:3: invalid value 'many' for '--secure-port"),
        ("no-demo: sure", "", ":1: no-demo: expected true or false"),
        ("disable: [ingres]", "", ":1: invalid value 'ingres'"),
        ("kubelet-arg: {max-pod: 1}", "", r#"did you mean "max-pods"?"#),
        ("clean: true", "", ":1: clean is only for the command line"),
        ("dry-run: true", "join", ":1: dry-run is only for the command line"),
        ("force: true", "join", ":1: force is only for the command line"),
        ("nodes: 1\nnodes: 2", "", ":2: nodes is already set in line 1"),
        ("nodes: 1\n---\nno-demo: true", "", ":3: a second YAML document"),
        ("nodes: [1", "", "config.yaml:1: "),
        ("- nodes", "", ":1: expected `key: value`"),
        ("nodes:\u{a0}1\nno-demo: true", "", ":1: a no-break space"),
        ("nodes=1", "", ":1: expected `key: value`"),
        ("nodes: &a [*a]", "", ":1: an anchor contains itself"),
        ("token: x", "", ":1: token is a flag of `cluster join`"),
        ("token: secret", "join", ":1: invalid value <redacted> for '--token"),
        (
            "no-demo: true\nnode-lable: a",
            "join",
            r#":2: unknown key "node-lable"; did you mean "node-label"?"#,
        ),
        ("kubeconfig: ~no-such-user/a", "", "has no user no-such-user"),
        ("", "--config /nowhere.yaml", "/nowhere.yaml: No such file"),
    ] {
        let error = parse_with_config::<Typed>(text, args).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn subcommands_use_only_applicable_config_keys() {
    let text =
        format!("address: 192.0.2.1\ntoken: abcdef.0123456789abcdef\nca-hash: sha256:{}\n", "0".repeat(64));
    assert!(format!("{:?}", parse_with_config::<Typed>(&text, "join").unwrap()).contains("192.0.2.1"));
    for args in ["--clean", "doctor", "token list", "leave"] {
        parse_with_config::<Typed>(&text, args).expect(args);
    }
    with_config(Typed::command()).debug_assert();
}

#[test]
fn config_file_scalars_are_kept_verbatim() {
    for text in ["007", "24.10", "1e3", "0x10", "no", "1.0"] {
        assert_eq!(machine_config(&format!("node-name: {text}")).node_name(), text);
    }
    let roles = machine_config(
        "node-label: &a {os: 24.10, 01: 1e3, on: True, a: null, b: , c: ''}\n\
        kube-apiserver-arg: {oidc-client-id: 0123456789012345678901, oidc-username-prefix: ~, anonymous-auth: False}",
    )
    .roles;
    assert_eq!(roles.node_label, ["os=24.10", "01=1e3", "on=True", "a=null", "b=", "c="]);
    let arguments =
        ["--oidc-client-id=0123456789012345678901", "--oidc-username-prefix=~", "--anonymous-auth=false"];
    assert_eq!(roles.kube_apiserver_arg, arguments);
    assert_eq!(machine_config("ingress-class: [007, 1.10]").cluster.ingress_class, ["007", "1.10"]);
    assert_eq!(machine_config("emulated-version: 1.36").roles.emulated_version.unwrap(), "1.36");
}

#[test]
fn config_file_supports_yaml_booleans_integers_null_and_merges() {
    let machine = machine_config(
        "---\nno-demo: yes\ncni: True\nnodes: 1_0\nsecure-port: 0443\nnode-ip: ~\nkubeconfig: ~\n---\n",
    );
    let control_plane = machine.control_plane;
    assert_eq!(
        (control_plane.demo, control_plane.simulated_nodes, control_plane.secure_port),
        (false, 10, Some(443))
    );
    assert_eq!(
        (machine.node.cni.is_on(), machine.node.ips.first(), control_plane.kubeconfig),
        (true, None, None)
    );
    let labels = machine_config("system-reserved: &a {cpu: 1, memory: 1Gi}\nnode-label: {<<: *a, cpu: 2}")
        .roles
        .node_label;
    assert_eq!(labels, ["cpu=2", "memory=1Gi"]);
}

#[test]
fn node_name_parsed_as_number_by_earlier_release_is_kept() {
    let joined = include_str!("../../../../machine/snapshots/joined.json");
    for (args, stored) in [("007", "7.0"), ("24.10", "24.1"), ("1e3", "1000.0"), ("0x10", "16")] {
        let file = format!("node-name: {args}");
        let first = data_dir_with_files(&[
            (CONFIG_FILE_NAME, &file),
            ("node.json", &format!(r#"{{"name": "{stored}"}}"#)),
        ]);
        let worker = data_dir_with_files(&[
            (CONFIG_FILE_NAME, &file),
            ("joined.json", &joined.replace("two", stored)),
        ]);
        for (dir, command) in [(first, ""), (worker, "join")] {
            let config = parse_in_dir::<Typed>(dir.path(), command).unwrap().into_config().unwrap().unwrap();
            assert_eq!(config.node_name(), stored);
        }
    }
    let renamed =
        data_dir_with_files(&[(CONFIG_FILE_NAME, "node-name: 008"), ("node.json", r#"{"name": "7.0"}"#)]);
    assert_eq!(parse_in_dir::<Flags>(renamed.path(), "").unwrap().node_name.unwrap(), "008");
}

#[test]
fn utf16_config_file_is_decoded() {
    let dir = data_dir_with_files(&[]);
    let bytes = Vec::from_iter("\u{feff}nodes: 3\r\n".encode_utf16().flat_map(u16::to_le_bytes));
    std::fs::write(dir.path().join(CONFIG_FILE_NAME), bytes).unwrap();
    assert_eq!(parse_in_dir::<Flags>(dir.path(), "").unwrap().nodes, 3);
}

#[test]
fn tilde_is_expanded_in_all_path_flags() {
    let text = "kubeconfig: ~root/a\netcd-cafile: ~root/b\ncni-bin-dir: /c,~root/d\nruntime: cri=~root/e\nkubelet-arg: {config: ~root/f}";
    let debug_text = format!("{:?}", machine_config(text));
    assert!(!debug_text.contains('~') && debug_text.contains("root/f"), "{debug_text}");
}

#[test]
fn misnamed_config_yml_fails_only_first_start() {
    let dir = data_dir_with_files(&[("config.yml", "nodes: 1")]);
    let error = parse_in_dir::<Typed>(dir.path(), "").unwrap_err();
    assert!(error.contains("config.yml is not read: its contents belong in config.yaml"), "{error}");
    parse_in_dir::<Typed>(dir.path(), &format!("--config {}/config.yml", dir.path().display())).unwrap();
    std::fs::write(dir.path().join("pki/ca.key"), "").unwrap();
    assert_eq!(parse_in_dir::<Flags>(dir.path(), "").unwrap().nodes, 0);
}

#[test]
fn join_only_and_first_node_config_keys_do_not_fail_startup() {
    let first = "no-demo: true\nservice-cidr: 10.43.0.0/16\nstore: embedded\nkubelet-port: 1";
    let config = parse_with_config::<Typed>(first, "join").unwrap().into_config().unwrap().unwrap();
    assert_eq!(config.node.kubelet_port, Some(1));
    let joined = "address: 192.0.2.1\ntoken: a\nca-hash: b\ncontrol-plane: true\ncertificate-key: c";
    parse_in_dir::<Typed>(data_dir_with_files(&[(CONFIG_FILE_NAME, joined), ("pki/ca.key", "")]).path(), "")
        .unwrap();
}

#[test]
fn join_config_never_founds_cluster_with_prepared_ca() {
    let files =
        [(CONFIG_FILE_NAME, "address: 192.0.2.1"), ("pki/ca.key", ""), ("pki/prepared-tokens.json", "")];
    let error = parse_in_dir::<Typed>(data_dir_with_files(&files).path(), "").unwrap_err();
    assert!(error.contains("address is a flag of `cluster join`"), "{error}");
}

#[test]
fn config_file_limits_aliases_of_a_long_scalar() {
    let text = format!("node-label: [&a {}, {}]", "x".repeat(100_000), "*a, ".repeat(100));
    let error = parse_with_config::<Flags>(&text, "").err().unwrap();
    assert!(error.contains("too many values"), "{error:.200}");
}

use super::*;
use crate::cli::cluster::{Command as Typed, Flags};

/// Reads `typed` with this text in the data directory.
fn read<C: CommandFactory + FromArgMatches>(text: &str, typed: &str) -> Result<C, String> {
    let dir = tempfile::tempdir().unwrap();
    std::fs::write(dir.path().join(FILE), text).unwrap();
    let line = format!("cluster {typed} --data-dir {}", dir.path().display());
    parse(line.split_whitespace()).map_err(|error| error.to_string())
}

#[test]
fn a_file_says_what_flags_say_and_the_command_line_counts_more() {
    let text = "\u{feff}---\r\n# mine\r\nsecure-port: 7443\r\nkubelet-port: 1\r\nno-demo: true\r\ngateway-api: false\r\nnode-ip:\r\n\
        service-cidr: [10.43.0.0/16, 'fd00::/112']\r\ndisable: [ingress, dns]\r\nnode-label: {country: no}\r\n\
        kube-apiserver-arg:\r\n  feature-gates: {A: true, B: false}\r\n";
    let typed = "--secure-port 7443 --kubelet-port 2 --no-demo --service-cidr 10.43.0.0/16,fd00::/112 --disable ingress,dns \
        --node-label country=no --kube-apiserver-arg feature-gates=A=true,B=false";
    let shown = |flags: Flags| format!("{:?}", Flags { data_dir: "/".into(), ..flags });
    assert_eq!(shown(read(text, "--kubelet-port 2").unwrap()), shown(read("", typed).unwrap()));
    read::<Flags>("# nothing yet\n", "").unwrap();
}

#[test]
fn a_mistake_is_named_with_its_line() {
    for (text, typed, expected) in [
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
        ("nodes: 1\nnodes: 2", "", "line 2"),
        ("nodes: [1", "", "line 1"),
        ("- nodes", "", "line 1"),
        ("token: x", "", ":1: token is a flag of `cluster join`"),
        ("nodes: 1", "join", ":1: nodes is a flag of the first machine"),
        ("", "--config /nowhere.yaml", "/nowhere.yaml: No such file"),
    ] {
        let error = read::<Typed>(text, typed).expect_err(text);
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn other_commands_take_their_share() {
    let text =
        format!("address: 192.0.2.1\ntoken: abcdef.0123456789abcdef\nca-hash: sha256:{}\n", "0".repeat(64));
    assert!(format!("{:?}", read::<Typed>(&text, "join").unwrap()).contains("192.0.2.1"));
    for typed in ["--clean", "doctor", "token list", "leave"] {
        read::<Typed>(&text, typed).expect(typed);
    }
    with_config(Typed::command()).debug_assert();
}

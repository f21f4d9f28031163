//! Runs the commands of `docs/tutorials/app.md` and `docs/tutorials/machines.md` unchanged, and checks the
//! output that they show.

use std::fs;
use std::sync::Arc;

use test_support::{require_programs, require_root};

use crate::cluster::BINARY;
use crate::host::{LOGIN_ENV, USER_SHELL, boot_laptop, boot_server};
use crate::machine::Machine;
use crate::network::{CONTROL_PLANES, Network};
use crate::page;
use crate::shell::progress;

const TUTORIALS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tutorials");
const END_OF_STEP: &str = "--- end of step ---";

#[test]
#[ignore = "takes minutes: .ci/long tutorials"]
fn ordinary_user_serves_own_application_with_tls() {
    if !require_root() || !require_programs(&["kubectl", "curl", "openssl", "podman", "newuidmap"]) {
        return;
    }
    let network = Arc::new(Network::new());
    follow(&boot_laptop(&network), "app.md", USER_SHELL);
}

#[test]
#[ignore = "takes minutes: .ci/long tutorials"]
fn three_machines_are_backed_up_and_upgraded() {
    if !require_root() || !require_programs(&["kubectl", "curl", "ssh", "sshd", "systemctl"]) {
        return;
    }
    let network = Arc::new(Network::new());
    let machines = CONTROL_PLANES.map(|name| boot_server(&network, name));

    // With one more byte the binary is another image, so the upgrade also replaces the static pods.
    machines[0].run(&format!("cd home; cp {BINARY} .; cp cluster cluster-new; echo >>cluster-new")).unwrap();
    follow(&machines[0], "machines.md", "bash");

    for machine in &machines {
        machine.run("cmp home/cluster-new /proc/$(systemctl show -P MainPID cluster)/exe").unwrap();
    }
}

/// Feeds the whole page to one shell, as a paste does: without pauses, and on the commands' standard input.
fn follow(machine: &Machine, file: &str, shell: &str) {
    let markdown = fs::read_to_string(format!("{TUTORIALS}/{file}")).unwrap();
    let steps = page::steps(&markdown);
    assert!(!steps.is_empty(), "{file} has no commands");

    let script = String::from_iter(steps.iter().map(|step| format!("{}echo {END_OF_STEP}\n", step.commands)));
    fs::write(machine.dir.join("pasted"), script).unwrap();
    machine.spawn(
        "tutorial",
        &format!("exec <pasted; cd /run/home; timeout 20m {LOGIN_ENV} {shell} -eo pipefail"),
    );
    let code = machine.wait_without_timeout("tutorial");

    let log = fs::read_to_string(machine.dir.join("tutorial.log")).unwrap();
    progress(&format!("{file}\n{log}"));
    assert_eq!(code, 0, "a command of {file} has failed");
    assert_eq!(log.matches(END_OF_STEP).count(), steps.len(), "a command has consumed the pasted text");

    for (step, output) in steps.iter().zip(log.split(END_OF_STEP)) {
        step.check(output).unwrap();
    }
}

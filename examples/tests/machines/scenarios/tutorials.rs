//! Runs the commands of `docs/tutorials/app.md` and `docs/tutorials/machines.md` unchanged, and checks the
//! output that they show.

use crate::cluster::BINARY;
use crate::guide::Guide;
use crate::host::{
    USER_SHELL, assert_service_runs, boot_laptop, boot_server, in_login_shell, laptop_lan, server_lan,
};
use crate::machine::Machine;
use crate::network::CONTROL_PLANES;
use crate::shell::progress;

const END_OF_STEP: &str = "--- end of step ---";

#[test]
#[ignore = "takes minutes: .ci/long tutorials"]
fn ordinary_user_serves_own_application_with_tls() {
    let Some(network) = laptop_lan(&["curl", "openssl", "podman", "newuidmap"]) else { return };
    follow(&boot_laptop(&network), "tutorials/app.md", USER_SHELL);
}

#[test]
#[ignore = "takes minutes: .ci/long tutorials"]
fn three_machines_are_backed_up_and_upgraded() {
    let Some(network) = server_lan(&["curl", "ssh"]) else { return };
    let machines = CONTROL_PLANES.map(|name| boot_server(&network, name));

    // With one more byte the binary is another image, so the upgrade also replaces the static pods.
    machines[0].run(&format!("cd home; cp {BINARY} .; cp cluster cluster-new; echo >>cluster-new")).unwrap();
    follow(&machines[0], "tutorials/machines.md", "bash");

    for machine in &machines {
        assert_service_runs(machine, "cluster-new");
    }
}

/// Pastes the whole page into one shell.
fn follow(machine: &Machine, page: &'static str, shell: &str) {
    let guide = Guide::open(page);
    let steps = guide.steps();

    let script = String::from_iter(steps.iter().map(|step| format!("{}echo {END_OF_STEP}\n", step.commands)));
    let log = in_login_shell(machine, shell, &script)
        .unwrap_or_else(|log| panic!("a command of {page} has failed:\n{log}"));

    progress(&format!("{page}\n{log}"));
    assert_eq!(log.matches(END_OF_STEP).count(), steps.len(), "a command has consumed the pasted text");

    for (step, output) in steps.iter().zip(log.split(END_OF_STEP)) {
        step.check(output).unwrap();
    }
}

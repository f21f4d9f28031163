//! Runs the commands of `docs/tutorials/app.md` and `docs/tutorials/machines.md` unchanged, and checks the
//! output that they show.

use std::fs;
use std::sync::Arc;

use test_support::{require_programs, require_root};

use crate::cluster::BINARY;
use crate::machine::Machine;
use crate::network::{CONTROL_PLANES, Network, address};
use crate::page;
use crate::shell::{eventually, progress};

const TUTORIALS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/docs/tutorials");
const LOGIN_ENV: &str = "env -i HOME=/run/home PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
const END_OF_STEP: &str = "--- end of step ---";

/// Gives a machine its own standard paths. `/var/lib` is in memory, so that the default eviction thresholds
/// work on a host whose disk is nearly full.
const PREPARE_PATHS: &str = r#"
mkdir -p bin home /run/home etc/{upper,work}
cp "$(command -v kubectl)" bin/
mount -t overlay -o lowerdir=/etc,upperdir=etc/upper,workdir=etc/work etc /etc
mount --bind bin /usr/local/bin
mount --bind home /run/home
mount -t tmpfs -o mode=755 lib /var/lib
mount -t tmpfs -o mode=755 log /var/log
"#;

/// Adds a user who has Rust, subordinate IDs and a runtime directory.
const PREPARE_USER: &str = r#"
echo ann:x:59000:59000::/run/home:/bin/bash >>/etc/passwd
echo ann:1000000:65536 | tee /etc/subuid >/etc/subgid
install -d -o ann -g 59000 -m 700 /run/home /run/user/59000

mkdir /run/rust
mount --bind -o ro "$(rustc --print sysroot)" /run/rust
ln -s /run/rust/bin/rustc bin/
"#;

/// Lets root log in with the test's key, which is also the host key.
const START_SSHD: &str = r#"
printf '%s\n' 'root:*:0:0::/run/home:/bin/bash' 'sshd:*:59001:59001::/:/bin/false' >/etc/passwd
echo 'root:*:::::::' >/etc/shadow
install -D -m 600 ../key /run/home/.ssh/id_ed25519
cp ../key.pub /run/home/.ssh/authorized_keys
echo "* $(<../key.pub)" >/run/home/.ssh/known_hosts

mkdir /run/sshd
"$(command -v sshd)" -f /dev/null -h /run/home/.ssh/id_ed25519 -E "$PWD/sshd.log" -o 'Subsystem sftp internal-sftp'
"#;

/// A user instance of systemd takes the place of the system's, which would change kernel settings of the host.
/// With this runtime directory, it listens where `systemctl` looks for the system's. It has none of the host's units.
const RUN_SYSTEMD: &str = r#"
units=/etc/systemd/system
mount -t tmpfs units $units
mkdir -p /run/systemd/system $units/service.d
echo '[Unit]' | tee $units/basic.target >$units/default.target
printf '[Service]\nStandardOutput=append:%s\n' "$PWD/cluster.log" >$units/service.d/log.conf

exec env -i HOME=/run/home XDG_RUNTIME_DIR=/run SYSTEMD_UNIT_PATH=$units /lib/systemd/systemd --user --log-target=console
"#;

#[test]
#[ignore = "takes minutes: .ci/long tutorials"]
fn ordinary_user_serves_own_application_with_tls() {
    if !require_root() || !require_programs(&["kubectl", "curl", "openssl", "podman", "newuidmap"]) {
        return;
    }
    let network = Arc::new(Network::new());
    let laptop = Machine::power_on(&network, "one");
    laptop.run(&format!("{PREPARE_PATHS}{PREPARE_USER}cp {BINARY} bin/")).unwrap();

    let as_user = "setpriv --reuid ann --regid 59000 --clear-groups env XDG_RUNTIME_DIR=/run/user/59000 bash";
    follow(&laptop, "app.md", as_user);
}

#[test]
#[ignore = "takes minutes: .ci/long tutorials"]
fn three_machines_are_backed_up_and_upgraded() {
    if !require_root() || !require_programs(&["kubectl", "curl", "ssh", "sshd", "systemctl"]) {
        return;
    }
    let network = Arc::new(Network::new());
    network.run("ssh-keygen -q -t ed25519 -N '' -f key").unwrap();
    let machines = CONTROL_PLANES.map(|name| boot_server(&network, name));

    // With one more byte the binary is another image, so the upgrade also replaces the static pods.
    machines[0].run(&format!("cd home; cp {BINARY} .; cp cluster cluster-new; echo >>cluster-new")).unwrap();
    follow(&machines[0], "machines.md", "bash");

    for machine in &machines {
        machine.run("cmp home/cluster-new /proc/$(systemctl show -P MainPID cluster)/exe").unwrap();
    }
}

fn boot_server(network: &Arc<Network>, name: &'static str) -> Machine {
    let machine = Machine::power_on(network, name);
    machine.run(PREPARE_PATHS).unwrap();

    let hosts = CONTROL_PLANES.map(|name| format!("{} {name}\n", address(name))).concat();
    machine.run(&format!("hostname {name}; echo '{hosts}127.0.0.1 localhost' >/etc/hosts")).unwrap();
    machine.run(START_SSHD).unwrap();

    machine.spawn("systemd", RUN_SYSTEMD);
    eventually(|| machine.run("systemctl is-active default.target"));
    machine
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

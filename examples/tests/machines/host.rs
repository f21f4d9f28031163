//! Machines as the manual assumes them: with standard paths, and with systemd or an ordinary user.

use std::fs;
use std::sync::Arc;

use test_support::{require_programs, require_root};

use crate::cluster::BINARY;
use crate::machine::Machine;
use crate::network::{MACHINES, Network, address};
use crate::shell::{Output, eventually};

const LOGIN_ENV: &str = "env -i HOME=/run/home PATH=/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";
/// A shell of the laptop's ordinary user.
pub(crate) const USER_SHELL: &str =
    "setpriv --reuid ann --regid 59000 --clear-groups env XDG_RUNTIME_DIR=/run/user/59000 bash";

/// Installs a stand-in for `sudo` that only sets variables, for commands that run as root already.
pub(crate) const INSTALL_SUDO: &str = "ln -s /usr/bin/env /usr/local/bin/sudo";

/// The programs that [`boot_server`] needs beyond those of a laptop.
const SERVER_PROGRAMS: [&str; 2] = ["sshd", "systemctl"];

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

/// Returns a new LAN for laptops, or `None` if this host lacks root or one of the programs.
pub(crate) fn laptop_lan(programs: &[&str]) -> Option<Arc<Network>> {
    let is_possible = require_root() && require_programs(&["kubectl"]) && require_programs(programs);
    is_possible.then(|| Arc::new(Network::new()))
}

/// Returns a new LAN for servers and laptops, or `None` if this host lacks root or one of the programs.
pub(crate) fn server_lan(programs: &[&str]) -> Option<Arc<Network>> {
    laptop_lan(&[&SERVER_PROGRAMS, programs].concat())
}

/// Boots a machine that has an ordinary user, and `cluster` on the `PATH`.
pub(crate) fn boot_laptop(network: &Arc<Network>) -> Machine {
    let laptop = Machine::power_on(network, "one");
    laptop.run(&format!("{PREPARE_PATHS}{PREPARE_USER}cp {BINARY} bin/")).unwrap();
    laptop
}

/// Boots a machine that has systemd and sshd, but no `cluster`.
pub(crate) fn boot_server(network: &Arc<Network>, name: &'static str) -> Machine {
    let machine = Machine::power_on(network, name);
    machine.run(PREPARE_PATHS).unwrap();

    let hosts = MACHINES.map(|name| format!("{} {name}\n", address(name))).concat();
    machine.run(&format!("hostname {name}; echo '{hosts}127.0.0.1 localhost' >/etc/hosts")).unwrap();
    machine.run("test -e ../key || ssh-keygen -q -t ed25519 -N '' -f ../key").unwrap();
    machine.run(START_SSHD).unwrap();

    machine.spawn("systemd", RUN_SYSTEMD);
    eventually(|| machine.run("systemctl is-active default.target"));
    machine
}

/// Runs commands in root's home directory and login environment, with the kubeconfig of the default data directory.
pub(crate) fn as_root(machine: &Machine, commands: &str) -> Output {
    in_login_shell(machine, "KUBECONFIG=/var/lib/kube/admin.kubeconfig bash", commands)
}

/// Runs commands in the laptop user's home directory and login environment.
pub(crate) fn as_user(machine: &Machine, commands: &str) -> Output {
    in_login_shell(machine, USER_SHELL, commands)
}

/// Runs commands in a shell's home directory and login environment, up to the first one that fails.
pub(crate) fn in_login_shell(machine: &Machine, shell: &str, commands: &str) -> Output {
    machine.run_without_timeout(&paste(
        machine,
        "command",
        &format!("timeout 20m {LOGIN_ENV} {shell}"),
        commands,
    ))
}

/// Starts commands that stay in the foreground of a terminal, and writes their process group to `JOB.pid`.
pub(crate) fn spawn_in_login_shell(machine: &Machine, job: &str, shell: &str, commands: &str) {
    let script = paste(machine, job, &format!("setsid {LOGIN_ENV} {shell}"), commands);
    machine.spawn(job, &format!("echo $$ >{job}.pid; {script}"));
}

/// Asserts that the `cluster` service runs this file of the home directory.
#[track_caller]
pub(crate) fn assert_service_runs(machine: &Machine, binary: &str) {
    machine.run(&format!("cmp home/{binary} /proc/$(systemctl show -P MainPID cluster)/exe")).unwrap();
}

/// Returns a script that feeds commands to a shell as a paste does: without pauses, and on their standard input.
fn paste(machine: &Machine, job: &str, shell: &str, commands: &str) -> String {
    fs::write(machine.dir.join(format!("{job}.pasted")), commands).unwrap();
    format!("exec <{job}.pasted; cd /run/home; exec {shell} -eo pipefail")
}

//! The reader's machine, on which `cluster` runs in the foreground.

use std::fs;
use std::sync::Arc;

use test_support::{require_programs, require_root};

use crate::host::{LOGIN_ENV, as_root, boot_laptop};
use crate::machine::Machine;
use crate::network::Network;
use crate::shell::{Output, ensure, eventually};

pub(super) const NODE_IP: &str = "192.0.2.10";

/// Builds `localhost/app:dev` in root's Podman.
pub(super) const BUILD_IMAGE: &str = r#"
mkdir app
cp "$(command -v busybox)" app/
printf '%s\n' 'FROM scratch' 'COPY busybox /' 'CMD ["/busybox", "httpd", "-f"]' >app/Dockerfile
podman build --tag localhost/app:dev app
"#;

/// The commands run as root already, so `sudo` is a stand-in that only sets their variables.
const PREPARE: &str = r#"
hostname one
rm -f /etc/resolv.conf
echo 'nameserver 192.0.2.1' >/etc/resolv.conf

printf '#!/bin/sh\nexec env "$@"\n' >bin/sudo
chmod +x bin/sudo

mkdir -m 700 /var/lib/kube
echo 'no-demo: true' >/var/lib/kube/config.yaml
"#;

pub(super) struct Node {
    pub(super) machine: Machine,
    pub(super) network: Arc<Network>,
}

impl Node {
    /// Boots the machine `one` on a LAN of its own, unless this host lacks root or one of the programs.
    pub(super) fn boot(programs: &[&str]) -> Option<Self> {
        if !require_root() || !require_programs(&["kubectl", "curl"]) || !require_programs(programs) {
            return None;
        }
        let network = Arc::new(Network::new());
        let machine = boot_laptop(&network);
        machine.run(PREPARE).unwrap();
        Some(Self { machine, network })
    }

    /// Runs a command that starts the cluster, in place of the previous one, and waits for its summary.
    #[track_caller]
    pub(super) fn start(&self, command: &str) {
        if self.machine.dir.join("cluster.pid").exists() {
            self.stop("cluster");
        }
        self.spawn("cluster", command);
        self.await_log("cluster", "Ctrl-C stops the cluster");
    }

    /// Runs one command that stays in the foreground, as root.
    pub(super) fn spawn(&self, job: &str, command: &str) {
        let log = self.machine.dir.join(format!("{job}.log"));
        let _ = fs::rename(&log, log.with_extension(format!("{}.log", jiff::Timestamp::now().as_second())));

        fs::write(self.machine.dir.join(format!("{job}.pasted")), command).unwrap();
        let shell = format!("{LOGIN_ENV} KUBECONFIG=/var/lib/kube/admin.kubeconfig bash");
        let script = format!("echo $$ >{job}.pid; exec {shell} -c \"$(<{job}.pasted)\"");
        self.machine.spawn(job, &script);
    }

    #[track_caller]
    pub(super) fn stop(&self, job: &str) {
        self.machine.run(&format!("kill $(<{job}.pid); rm {job}.pid")).unwrap();
        self.machine.wait(job);
    }

    /// Returns a job's output once it contains `expected`.
    #[track_caller]
    pub(super) fn await_log(&self, job: &str, expected: &str) -> String {
        eventually(|| {
            assert_eq!(self.machine.exit_code(job), None, "{job} has exited");
            let log = fs::read_to_string(self.machine.dir.join(format!("{job}.log"))).unwrap_or_default();
            ensure(log.contains(expected), format!("{job} has not printed {expected:?}")).map(|()| log)
        })
    }

    /// Runs commands as root, with the variables that the pages use for the node.
    pub(super) fn try_run(&self, commands: &str) -> Output {
        as_root(&self.machine, &format!("NODE=one NODE_IP={NODE_IP}\n{commands}"))
    }

    #[track_caller]
    pub(super) fn run(&self, commands: &str) -> String {
        self.try_run(commands).unwrap()
    }

    #[track_caller]
    pub(super) fn assert_prints(&self, commands: &str, expected: &str) {
        contains(self.try_run(commands), expected).unwrap();
    }

    /// Repeats commands until their output contains `expected`.
    #[track_caller]
    pub(super) fn await_output(&self, commands: &str, expected: &str) {
        eventually(|| contains(self.try_run(commands), expected));
    }

    /// Repeats a request from another host of the LAN until the response contains `expected`.
    #[track_caller]
    pub(super) fn await_lan_response(&self, arguments: &str, expected: &str) {
        let request = format!("curl -isS --noproxy '*' --max-time 3 {arguments}");
        eventually(|| contains(self.network.run(&request), expected));
    }

    #[track_caller]
    pub(super) fn apply(&self, manifest: &str) {
        self.run(&format!("kubectl apply -f - <<'YAML'\n{manifest}\nYAML"));
    }

    /// Creates a pod of the demo image, and waits until it is ready.
    #[track_caller]
    pub(super) fn run_pod(&self, name: &str) {
        self.run(&format!(
            "kubectl run {name} --image localhost/demo; kubectl wait pod/{name} --for condition=Ready --timeout 2m"
        ));
    }
}

/// Returns the first YAML block below a heading.
pub(super) fn yaml<'a>(page: &'a str, heading: &str) -> &'a str {
    let (_, below) = page.split_once(&format!("# {heading}\n")).unwrap();
    let (_, block) = below.split_once("```yaml\n").unwrap();
    block.split_once("```").unwrap().0
}

fn contains(output: Output, expected: &str) -> Result<(), String> {
    let output = output?;
    ensure(output.contains(expected), format!("expected {expected:?}: {output}"))
}

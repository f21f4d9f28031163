//! A machine with `cluster` on its `PATH`, and root's terminal on it.

use std::fs;
use std::sync::Arc;

use test_support::{require_programs, require_root};

use crate::cluster::BINARY;
use crate::host::{LOGIN_ENV, as_root, boot_server};
use crate::machine::Machine;
use crate::network::Network;
use crate::shell::{ensure, eventually};

/// The job, and so the log, of [`Server::start`].
const FOREGROUND: &str = "foreground";

/// ufw neither loads modules nor sets sysctls, so that it changes only the machine's own network.
const ENABLE_UFW: &str = "sed -i '/^IPT_SYSCTL=/d; s/^IPT_MODULES=.*/IPT_MODULES=/' /etc/default/ufw
sed -i 's/^LOGLEVEL=.*/LOGLEVEL=off/' /etc/ufw/ufw.conf
ufw --force enable";

/// Writes the chart `greeter`, whose ConfigMap is named after the release and holds the value `greeting`.
const WRITE_CHART: &str = r#"
mkdir -p greeter/templates
echo '{apiVersion: v2, name: greeter, version: 1.0.0}' >greeter/Chart.yaml
echo 'greeting: hello' >greeter/values.yaml
cat >greeter/templates/greeting.yaml <<YAML
apiVersion: v1
kind: ConfigMap
metadata: {name: "{{ .Release.Name }}", namespace: "{{ .Release.Namespace }}"}
data: {greeting: "{{ .Values.greeting }}"}
YAML
"#;

pub(super) struct Server {
    pub(super) machine: Machine,
}

impl Server {
    pub(super) fn boot(network: &Arc<Network>, name: &'static str) -> Self {
        let machine = boot_server(network, name);
        machine.run(&format!("cp {BINARY} bin/")).unwrap();
        Self { machine }
    }

    /// Boots the machine `one`, and starts a cluster without the demo as its service.
    pub(super) fn with_cluster(network: &Arc<Network>) -> Self {
        let server = Self::boot(network, "one");
        server.run("cluster service install --no-demo");
        server
    }

    /// Returns the output of commands that must succeed.
    #[track_caller]
    pub(super) fn run(&self, commands: &str) -> String {
        match as_root(&self.machine, commands) {
            Ok(output) => output,
            Err(output) => panic!("{commands}\nhas failed on {}:\n{output}", self.machine.name),
        }
    }

    #[track_caller]
    pub(super) fn assert_prints(&self, commands: &str, expected: &[&str]) {
        assert_contains(&self.run(commands), expected);
    }

    /// Repeats commands until they succeed and print `expected`.
    #[track_caller]
    pub(super) fn await_output(&self, commands: &str, expected: &str) {
        eventually(|| {
            assert_eq!(self.machine.exit_code(FOREGROUND), None, "the foreground command has ended");
            let output = as_root(&self.machine, commands)?;
            ensure(output.contains(expected), output)
        });
    }

    #[track_caller]
    pub(super) fn await_ready(&self, node: &str) {
        self.await_output(&format!("kubectl get node {node}"), " Ready ");
    }

    /// Starts commands that stay in the foreground of a terminal.
    pub(super) fn start(&self, commands: &str) {
        fs::write(self.machine.dir.join("started"), commands).unwrap();
        let script = format!("echo $$ >group; exec <started; cd /run/home; exec setsid {LOGIN_ENV} bash -e");
        self.machine.spawn(FOREGROUND, &script);
    }

    /// Presses Ctrl-C in the terminal of [`start`](Self::start).
    pub(super) fn interrupt(&self) {
        self.machine.run("kill -INT -- -$(<group)").unwrap();
        self.machine.wait(FOREGROUND);
        self.machine.run(&format!("rm {FOREGROUND}.exit")).unwrap();
    }

    pub(super) fn enable_ufw(&self) {
        self.run(ENABLE_UFW);
    }

    /// Installs Helm, and puts the chart `greeter` into the home directory.
    pub(super) fn install_helm_and_chart(&self) {
        self.machine.run(&format!("ln -s \"$(command -v helm)\" bin/; cd home{WRITE_CHART}")).unwrap();
    }
}

/// Whether this host has what a [`Server`] needs, and `programs`.
pub(super) fn is_possible(programs: &[&str]) -> bool {
    require_root() && require_programs(&["kubectl", "sshd", "systemctl"]) && require_programs(programs)
}

/// Returns a new LAN if the scenario [is possible](is_possible).
pub(super) fn network(programs: &[&str]) -> Option<Arc<Network>> {
    is_possible(programs).then(|| Arc::new(Network::new()))
}

#[track_caller]
pub(super) fn assert_contains(output: &str, expected: &[&str]) {
    for text in expected {
        assert!(output.contains(text), "{text:?} is not in:\n{output}");
    }
}

/// Returns the first block of a page in a language other than `sh`.
pub(super) fn first_block<'a>(markdown: &'a str, language: &str) -> &'a str {
    let (_, rest) = markdown.split_once(&format!("```{language}\n")).unwrap();
    rest.split_once("```").unwrap().0
}

//! A LAN without a way out, and the directory of its machines.

use tempfile::TempDir;

use super::shell::{Output, progress, shell};

pub(crate) const MACHINES: [&str; 4] = ["one", "two", "three", "worker"];
pub(crate) const CONTROL_PLANES: [&str; 3] = ["one", "two", "three"];

pub(crate) struct Network {
    /// The network namespace of the bridge, in which clients run.
    pub(crate) namespace: String,
    dir: TempDir,
}

impl Network {
    pub(crate) fn new() -> Self {
        let dir = TempDir::with_prefix("ha-").unwrap();
        let namespace = dir.path().file_name().unwrap().display().to_string();
        shell(&format!("ip netns add {namespace}")).unwrap();

        let network = Self { namespace, dir };
        network.run("ip link add lan up address 02:00:00:00:00:01 type bridge").unwrap();
        network.run("ip address add 192.0.2.1/24 dev lan").unwrap();
        progress(&format!("logs and data are in {}", network.dir()));
        network
    }

    pub(crate) fn dir(&self) -> &str {
        self.dir.path().to_str().unwrap()
    }

    /// Runs one command on the LAN, in the test's directory.
    pub(crate) fn run(&self, command: &str) -> Output {
        shell(&format!("cd {}; nsenter --net=/run/netns/{} {command}", self.dir(), self.namespace))
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        let panics = self.run("grep -saH -A 1 'panicked at ' */*.log */data/logs/*/*/*.log* || true");
        let has_no_panic = panics.as_deref() == Ok("");

        if std::thread::panicking() || !has_no_panic {
            self.dir.disable_cleanup(true);
            let tails = self.run("tail -n 25 */*.log */data/logs/kube-system_*/*/*.log | cut -c -400");
            progress(&format!("failed\n{}\nkept {}", tails.unwrap_or_default(), self.dir()));
        }
        let _ = shell(&format!("ip netns delete {}", self.namespace));

        assert!(has_no_panic || std::thread::panicking(), "a machine panicked: {panics:?}");
    }
}

pub(crate) fn host_number(machine: &str) -> usize {
    10 + MACHINES.iter().position(|name| *name == machine).unwrap()
}

pub(crate) fn address(machine: &str) -> String {
    format!("192.0.2.{}", host_number(machine))
}

pub(crate) fn except(machines: &[&'static str], excluded: &str) -> Vec<&'static str> {
    machines.iter().copied().filter(|name| *name != excluded).collect()
}

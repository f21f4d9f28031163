//! Performs each step as the manual describes it.

use std::time::Duration;

use super::model::{Model, Role};
use super::site::Site;
use super::step::{MACHINES, Step, Verb};
use crate::shell::{assert_refused, ensure, eventually, sleep};

const CLONE: &str = "clone";
const BACKUP: &str = "../backup.tar.gz";
const PAUSE: Duration = Duration::from_secs(20);

impl Site {
    /// `model` is the cluster before the step.
    pub(super) fn perform(&mut self, Step { verb, machine }: Step, model: &Model) {
        match verb {
            Verb::Install => self.found(machine, false),
            Verb::InstallPrepared => {
                let prepare =
                    format!("./a prepare files --address {} --control-plane", self.address(machine));
                self.network.run(&prepare).unwrap();
                self.found(machine, true);
            }
            Verb::JoinWorker => self.add(machine, Role::Worker, model),
            Verb::JoinControlPlane => self.add(machine, Role::ControlPlane, model),
            Verb::Promote => {
                self.stop(machine);
                self.join(machine, Role::ControlPlane, model.control_plane_beside(machine));
            }
            Verb::Rotate => self.rotate(model),
            Verb::ChangeAddress => self.change_address(machine),
            Verb::ChangeSetting => self.change_setting(machine),
            Verb::Backup => {
                self.remember_backup(machine);
                self.machine(machine).run(&format!("rm -f {BACKUP}")).unwrap();
                self.cli(machine, &format!("backup {BACKUP}")).unwrap();
            }
            Verb::Restore => self.restore(machine, model),
            Verb::Leave => self.leave(machine),
            Verb::Rebuild => self.rebuild(machine, model),
            Verb::Clone => self.clone_disk(machine, model),
            Verb::Upgrade => self.upgrade(machine, model),
            Verb::Revert => {
                self.restart_into(machine, "previous");
                self.restart_into(machine, self.binary);
            }
            Verb::Reboot => self.reboot(&[machine]),
            Verb::Blackout => self.reboot(&Vec::from_iter(model.nodes.keys().copied())),
            Verb::SlowLink | Verb::FastLink => {
                self.slow_links.remove(machine);
                self.slow_links.extend((verb == Verb::SlowLink).then_some(machine));
                self.shape_link(machine);
            }
            Verb::Pause => sleep(PAUSE),
        }
    }

    fn found(&mut self, name: &'static str, is_prepared: bool) {
        self.power_on(name, name);
        if is_prepared {
            self.machine(name).run("cp -rT ../files/first data").unwrap();
        }

        self.founder = Some(name);
        self.start(name);
        self.await_status(name);
    }

    fn add(&mut self, name: &'static str, role: Role, model: &Model) {
        self.power_on(name, name);
        if !model.has_valid_files {
            return self.join(name, role, model.control_plane_beside(name));
        }

        let files = if role == Role::Worker { "worker" } else { "control-plane" };
        self.machine(name).run(&format!("cp -rT ../files/{files} data")).unwrap();
        self.start(name);
    }

    fn join(&self, name: &str, role: Role, sponsor: &str) {
        let flag = if role == Role::Worker { "" } else { "--control-plane" };
        let printed = self.cli(sponsor, &format!("token create --print-join-command {flag}")).unwrap();
        let line = printed.lines().find(|line| line.contains(" --token ")).unwrap();

        self.start_with(name, &format!("join {}", line.split_once(" join ").unwrap().1));
        self.await_status(name);
    }

    fn rotate(&self, model: &Model) {
        self.network.run("rm -f keys.json; ./a certificate rotate-ca create keys.json").unwrap();

        for phase in ["trust ../keys.json", "switch", "finish"] {
            for name in model.with_role(Role::ControlPlane) {
                self.cli(name, &format!("certificate rotate-ca {phase}")).unwrap();
            }
        }
    }

    fn change_address(&mut self, name: &'static str) {
        let address = self.assign_new_address(name);
        let change = format!(
            "ip address flush eth0; ip address add {address}/24 dev eth0; ip route add default via 192.0.2.1"
        );
        self.machine(name).run(&change).unwrap();
    }

    fn change_setting(&mut self, name: &'static str) {
        let reserved = format!("{}m", self.workloads.next_number());
        self.flags.insert(name, format!("--system-reserved cpu={reserved}"));
        self.stop(name);
        self.start(name);

        self.await_status(name);
        self.cli(name, "rollout").unwrap();
        let stored = eventually(|| self.kubectl(name, "get configmap -n kube-system kubelet-config -o yaml"));
        assert!(stored.contains(&format!("cpu: {reserved}")), "{stored}");
    }

    fn restore(&mut self, name: &'static str, model: &Model) {
        let mut others = model.with_role(Role::ControlPlane);
        others.retain(|other| *other != name);
        for other in &others {
            self.cli(other, "leave --force").unwrap();
            self.machine(other).wait("cluster");
            self.workloads.excuse_restart(other);
            self.founder.take_if(|founder| founder == other);
            self.flags.remove(other);
        }

        self.restore_alone(name, &model.with_role(Role::Worker));
        for other in others {
            self.join(other, Role::ControlPlane, name);
        }
    }

    /// Restores the backup, and deletes the Nodes that are neither this machine nor one of the `workers`.
    fn restore_alone(&mut self, name: &'static str, workers: &[&str]) {
        self.stop(name);
        self.cli(name, &format!("restore {BACKUP}")).unwrap();
        self.expect_backup();
        self.start(name);

        for gone in MACHINES.into_iter().filter(|other| *other != name && !workers.contains(other)) {
            eventually(|| self.kubectl(name, &format!("delete node {gone} --ignore-not-found")));
        }
    }

    fn leave(&mut self, name: &'static str) {
        let said = self.cli(name, "leave").unwrap();
        assert!(said.contains(&self.workloads.volume(name)), "the volume is not named: {said}");

        self.cli(name, "uninstall --yes").unwrap();
        assert_eq!(self.machine(name).run("find . -name ca.key"), Ok(String::new()));
        self.wipe(name);
    }

    fn rebuild(&mut self, name: &'static str, model: &Model) {
        let survivor = model.control_plane_beside(name);
        let workers = model.with_role(Role::Worker);
        let was_prepared = model.is_prepared && name == MACHINES[0];
        self.wipe(name);

        if survivor == name {
            self.found(name, was_prepared);
            for worker in &workers {
                self.assert_refuses_new_cluster(worker);
            }
            return self.restore_alone(name, &workers);
        }

        // The same automation installs the first machine again, until somebody notices.
        if was_prepared {
            self.found(name, true);
            self.wipe(name);
        }
        eventually(|| self.kubectl(survivor, &format!("delete node {name} --ignore-not-found")));
        self.power_on(name, name);
        self.join(name, model.nodes[name], survivor);
    }

    fn assert_refuses_new_cluster(&self, worker: &str) {
        eventually(|| {
            let status = self.cli(worker, "status").err().unwrap_or_default();
            let reasons = ["ForeignCluster", "CredentialsRejected", "ApiServerUnreachable"];
            ensure(reasons.iter().any(|reason| status.contains(reason)), status.clone())
        });
        sleep(PAUSE);
        self.assert_pod_runs_on(worker);
    }

    fn clone_disk(&mut self, name: &'static str, model: &Model) {
        self.power_off(name);
        self.network.run(&format!("mkdir -p {CLONE}; cp -a {name}/data {CLONE}/")).unwrap();
        self.reboot(&[name]);
        self.check(model);

        self.assign_new_address(CLONE);
        self.power_on(CLONE, name);
        self.start_with(CLONE, if self.founder == Some(name) { "--no-demo" } else { "join" });

        assert_ne!(self.machine(CLONE).wait("cluster"), 0);
        assert_refused(self.cli(CLONE, "status"), &self.address(name));
        assert_refused(self.machine(CLONE).run("pgrep -x demo"), "");
        self.wipe(CLONE);
    }

    fn upgrade(&mut self, origin: &str, model: &Model) {
        self.binary = if self.binary == "a" { "b" } else { "a" };
        for name in model.nodes.keys() {
            self.machine(name).run(&format!("ln -f ../{} cluster", self.binary)).unwrap();
        }

        let said = self.cli(origin, "upgrade").unwrap();
        assert!(!said.contains("nothing to upgrade"), "{said}");
    }

    fn restart_into(&self, name: &str, binary: &str) {
        self.stop(name);
        self.machine(name).run(&format!("ln -f ../{binary} cluster")).unwrap();
        self.start(name);
        self.await_status(name);
    }

    fn reboot(&mut self, names: &[&'static str]) {
        for name in names {
            self.power_off(name);
        }
        for name in names {
            self.power_on(name, name);
            self.start(name);
        }
    }
}

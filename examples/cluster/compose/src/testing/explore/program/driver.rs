//! Runs a program and the steps of its scenario.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::pending;
use k8s_openapi::api::coordination::v1::Lease;
use kube::api::DeleteParams;
use kube::{Api, Client};
use kube_store::{Revision, StoreExt};
use serde_json::Value;
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use super::count::{Phase, Verdict};
use super::pattern;
use super::process::{self, Output};
use super::step::{POLL_INTERVAL, Step};
use super::workspace::Workspace;
use super::{Scenario, server};
use crate::testing::TestCluster;
use crate::testing::explore::State;
use crate::testing::explore::proxy::Proxy;
use crate::testing::explore::step_gate::StepGate;
use crate::testing::explore::test_case::TestCase;
use crate::testing::explore::violation::{Symptom, Violation};
use crate::{Error, Failure, Result};

/// A program has started once it has turned to no further resource for this long.
const STARTUP_PAUSE: Duration = Duration::from_secs(1);
/// The number of output lines that explain an exit.
const LAST_LINES: usize = 8;

pub(super) struct ProgramRun {
    scenario: Arc<Scenario>,
    command: Arc<[OsString]>,
    workspace: Workspace,
    setup: Vec<Value>,
    webhooks: usize,
    output: Output,
    /// The revision at which each step began, and its number. The observer may be some revisions behind.
    step_starts: RefCell<Vec<(Revision, usize)>>,
    /// The names of the counting invariants that have been in force.
    started_invariants: RefCell<BTreeSet<String>>,
}

impl ProgramRun {
    pub(super) fn new(scenario: Arc<Scenario>, command: Arc<[OsString]>) -> Result<Self> {
        scenario.check_pod_credentials()?;

        let workspace = Workspace::new(scenario.webhook_port()).map_err(Error::for_component("explore"))?;
        let mut setup = scenario.setup.clone();
        let webhooks = setup.iter_mut().map(|object| workspace.redirect_webhooks(object)).sum();
        Ok(Self {
            scenario,
            command,
            workspace,
            setup,
            webhooks,
            output: Output::default(),
            step_starts: RefCell::default(),
            started_invariants: RefCell::default(),
        })
    }

    /// Returns only if the program makes no request in time.
    async fn startup_timeout(&self, proxy: &Proxy) {
        sleep(self.scenario.timeout).await;
        if !proxy.is_starting() {
            pending::<()>().await;
        }
    }

    async fn wait_until_started(&self, proxy: &Proxy) -> Result<(), Failure> {
        while !has_started(proxy) {
            sleep(POLL_INTERVAL).await;
        }

        let address = (Ipv4Addr::LOCALHOST, self.workspace.webhook_port);
        let listening = async {
            while self.webhooks > 0 && TcpStream::connect(address).await.is_err() {
                sleep(POLL_INTERVAL).await;
            }
        };
        let hint = "the operator does not serve its webhooks: pass it {webhook-port}, or set webhookPort";
        timeout(self.scenario.timeout, listening).await.map_err(|_| hint.into())
    }

    fn with_last_lines(&self, subject: &str) -> String {
        let output = self.output.text();
        let lines: Vec<_> = output.lines().collect();
        format!("{subject}\n{}", lines[lines.len().saturating_sub(LAST_LINES)..].join("\n"))
    }
}

#[async_trait(?Send)]
impl TestCase for ProgramRun {
    async fn operate(&self, cluster: &TestCluster, proxy: &Arc<Proxy>, client: Client) -> Result<Violation> {
        expire_leases(cluster, proxy).await;
        let server = server::listen(&self.workspace, proxy, client).await;
        let _server = server.map_err(Error::for_component("explore"))?;
        let mut command = self.workspace.command(&self.command).map_err(Error::for_component("explore"))?;
        let program = command.as_std().get_program().display().to_string();

        tokio::select! {
            status = process::run(&mut command, &self.output) => {
                let status = status.map_err(|error| Error::Invalid(format!("cannot run {program}: {error}")))?;
                Ok(Violation::new(Symptom::OperatorExited, &self.with_last_lines(&status.to_string())))
            }
            () = self.startup_timeout(proxy) => {
                let cause = "the operator read no object: it must use $KUBECONFIG or {kubeconfig}";
                proxy.recorder.fail(Symptom::ScenarioFailed, &self.with_last_lines(cause));
                pending().await
            }
        }
    }

    async fn scenario(&self, cluster: &TestCluster, proxy: &Proxy, gate: &StepGate) -> Result<(), Failure> {
        self.wait_until_started(proxy).await?;
        proxy.state.lock().has_scenario_begun = true;

        let mut previous = None;
        for step in &self.scenario.steps {
            if let Some(change) = step.as_change(previous) {
                gate.enter(change).await;
            }
            let revision = cluster.store().revision().await?;
            self.step_starts.borrow_mut().push((revision, step.number()));

            match step {
                Step::Object(step) => step.run(cluster, self.scenario.timeout).await?,
                Step::Sleep { duration, .. } => sleep(*duration).await,
            }
            previous = Some(step);
        }
        Ok(())
    }

    fn broken_invariant(&self, state: &State, revision: Revision) -> Option<String> {
        let starts = self.step_starts.borrow();
        let step = starts.iter().rfind(|(start, _)| *start < revision).map_or(0, |(_, number)| *number);

        let mut started = self.started_invariants.borrow_mut();
        for invariant in &self.scenario.always {
            let name = &invariant.name;
            let phase = if started.contains(name) { Phase::Started } else { Phase::Waiting };
            match invariant.check(state, step, phase) {
                Verdict::NotInForce => {}
                Verdict::Holds => {
                    started.insert(name.clone());
                }
                Verdict::Broken(cause) => return Some(format!("always {name}\nin step {step}: {cause}")),
            }
        }
        None
    }

    fn is_program(&self) -> bool {
        true
    }

    async fn validate(&self, cluster: &TestCluster) -> Result<Vec<String>> {
        // A history that has outgrown its limit only costs the notes.
        let history = cluster.history().await.ok();
        let kinds = cluster.api().kinds();

        let mut notes = Vec::new();
        for (name, pattern) in self.scenario.patterns() {
            let kind = pattern::stored_kind(pattern, &kinds)
                .map_err(|cause| Error::Invalid(format!("{name}: {cause}")))?;
            if let Some(history) = &history
                && let Some(path) = pattern::unseen_field(pattern, kind, history)
            {
                notes.push(format!("{name}: no {kind} of the clean run has the field {path}"));
            }
        }

        let started = self.started_invariants.borrow();
        if let Some(idle) = self.scenario.always.iter().find(|invariant| !started.contains(&invariant.name)) {
            let cause =
                "it is never in force: the clean run does not reach atLeast, or does not meet `while`";
            return Err(Error::Invalid(format!("always {}: {cause}", idle.name)));
        }
        Ok(notes)
    }

    fn setup(&self) -> &[Value] {
        &self.setup
    }

    fn output(&self) -> String {
        self.output.text()
    }
}

fn has_started(proxy: &Proxy) -> bool {
    !proxy.is_starting() && proxy.state.lock().last_new_use.is_some_and(|at| at.elapsed() >= STARTUP_PAUSE)
}

/// Deletes the Leases of leader election, so that the next process leads without waiting for them.
async fn expire_leases(cluster: &TestCluster, proxy: &Proxy) {
    let leases = proxy.state.lock().leader_leases.clone();
    for lease in leases {
        let api = Api::<Lease>::namespaced(cluster.admin(), &lease.namespace);
        let _already_deleted = api.delete(&lease.name, &DeleteParams::default()).await;
    }
}

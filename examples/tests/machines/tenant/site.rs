//! A cluster with a tenant and a bystander, and the checks of one round of mistakes.

use std::fs;
use std::sync::Arc;
use std::time::Duration;

use fastrand::Rng;
use futures::future::join_all;
use http::StatusCode;
use rustix::process::{Resource, getrlimit, setrlimit};
use tokio::time::Instant;

use super::action::{Responses, SILENT_PORT, perform, serve_silently};
use super::bystander::{self, ANSWER, Bystander};
use super::client::{Client, Credentials, LanThread};
use super::mistakes::{Evidence, IMAGE, Mistake};
use super::small_machine::{DATA_DIR, load_image, peak_memory, small_machine, spawn_node};
use crate::cluster::{BINARY, join_arguments};
use crate::machine::Machine;
use crate::network::{Network, address};
use crate::shell::{Output, ensure, eventually, progress, sleep};

/// The least time for which a round's mistakes go on.
const ROUND: Duration = Duration::from_secs(15);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
/// A node keeps its taint for five minutes by default, which the test would only wait for.
const KUBELET_FLAGS: &str = "--kubelet-arg eviction-pressure-transition-period=5s";

pub(crate) struct Site {
    machine: Machine,
    /// A second small machine, which then runs all pods.
    worker: Option<Machine>,
    network: Arc<Network>,
}

/// Stops the cluster in the middle of a tenant's mistakes.
#[derive(Clone, Copy)]
pub(crate) enum Interruption {
    Kill,
    /// Takes a backup, and restores it after the kill.
    Restore,
}

impl Site {
    pub(crate) fn new() -> Self {
        let site = Self::empty();
        site.deploy_bystander();
        site
    }

    pub(crate) fn with_worker() -> Self {
        let mut site = Self::empty();
        site.join_worker();
        site.deploy_bystander();
        site
    }

    /// Plays the mistakes at the same time in a new namespace, and then deletes it.
    pub(crate) fn play(&self, mistakes: &[Mistake], seed: u64) {
        let credentials = self.create_tenant(mistakes);
        self.kubectl("-n bystander create configmap obsolete").unwrap();
        let pods = self.bystanders_pods();

        let bystander = Bystander::start(&self.network, self.credentials("bystander"));
        let responses = Arc::new(Vec::from_iter(mistakes.iter().map(|_| Responses::default())));
        let tenant = self.start_tenant(credentials, mistakes, seed, responses.clone());
        sleep(ROUND);

        // Beside others, a mistake may have no effect, since the store or the node is full.
        if let [mistake] = mistakes {
            self.await_evidence(mistake, &responses[0]);
        }
        self.assert_running();
        bystander.assert_undisturbed();
        self.await_heartbeats();
        self.await_room_or_blame();
        self.kubectl("-n bystander delete configmap obsolete").unwrap();

        self.kubectl("delete namespace tenant --wait=false").unwrap();
        drop(tenant);
        self.await_healed();
        bystander.assert_undisturbed();
        assert_eq!(self.bystanders_pods(), pods, "the bystander's pods were replaced or restarted");

        for (mistake, responses) in mistakes.iter().zip(responses.iter()) {
            let counts = responses.by_status().into_iter().map(|(status, tally)| (status, tally.count));
            progress(&format!("  {}: {:?}", mistake.name, Vec::from_iter(counts)));
        }
        progress(&format!("  {}; {}", bystander.summary(), peak_memory(&self.machine)));
    }

    /// Plays the mistakes across a start of the cluster, which must come up with all that they have left behind.
    pub(crate) fn play_across(&self, interruption: Interruption, mistakes: &[Mistake]) {
        let credentials = self.create_tenant(mistakes);
        let pods = self.bystanders_pods();

        let responses = Arc::new(Vec::from_iter(mistakes.iter().map(|_| Responses::default())));
        let tenant = self.start_tenant(credentials, mistakes, 0, responses.clone());
        sleep(ROUND);
        self.await_evidence(&mistakes[0], &responses[0]);

        let kill = || {
            self.machine.run("kill -KILL $(<cluster.pid)").unwrap();
            self.machine.wait("cluster");
        };
        match interruption {
            Interruption::Kill => kill(),
            Interruption::Restore => {
                self.machine.run(&format!("{BINARY} backup backup.tar.gz {DATA_DIR}")).unwrap();
                kill();
                self.machine.run(&format!("{BINARY} restore backup.tar.gz {DATA_DIR}")).unwrap();
            }
        }
        self.start_cluster();
        self.await_bystanders_site();

        let bystander = Bystander::start(&self.network, self.credentials("bystander"));
        self.await_heartbeats();
        self.await_room_or_blame();
        self.kubectl("delete namespace tenant --wait=false").unwrap();
        drop(tenant);
        self.await_healed();
        bystander.assert_undisturbed();
        assert_eq!(self.bystanders_pods(), pods, "the bystander's pods were replaced or restarted");
        progress(&format!("  {}; {}", bystander.summary(), peak_memory(&self.machine)));
    }

    /// Starts a cluster without workloads.
    fn empty() -> Self {
        // The tenant opens thousands of connections.
        let mut descriptors = getrlimit(Resource::Nofile);
        descriptors.current = descriptors.maximum;
        setrlimit(Resource::Nofile, descriptors).unwrap();

        let network = Arc::new(Network::new());
        let machine = small_machine(&network, "one");
        let site = Self { machine, worker: None, network };
        site.start_cluster();
        load_image(&site.machine);
        site.install_webhook();
        site
    }

    fn start_cluster(&self) {
        spawn_node(&self.machine, &format!("--node-name one --no-demo {KUBELET_FLAGS}"));
        self.await_success(|| {
            self.machine.run("cp disk/data/admin.kubeconfig disk/data/pki/ca.crt ..")?;
            self.kubectl("get --raw /readyz")?;
            self.kubectl("wait node/one --for condition=Ready --timeout 5s")
        });
    }

    fn join_worker(&mut self) {
        let output = self.machine.run(&format!("{BINARY} token create --print-join-command {DATA_DIR}"));
        let worker = small_machine(&self.network, "worker");
        spawn_node(
            &worker,
            &format!("{} --node-name worker {KUBELET_FLAGS}", join_arguments(&output.unwrap())),
        );

        self.await_success(|| self.kubectl("wait node/worker --for condition=Ready --timeout 5s"));
        load_image(&worker);
        self.kubectl("cordon one").unwrap();
        self.worker = Some(worker);
    }

    fn create_tenant(&self, mistakes: &[Mistake]) -> Credentials {
        progress(&Vec::from_iter(mistakes.iter().map(|mistake| mistake.name)).join(" "));
        self.kubectl("create namespace tenant").unwrap();
        self.grant_edit("tenant")
    }

    /// Installs a webhook that hangs, for the tenant's objects with the label `hook`.
    fn install_webhook(&self) {
        let configuration = serde_json::json!({
            "apiVersion": "admissionregistration.k8s.io/v1", "kind": "ValidatingWebhookConfiguration",
            "metadata": {"name": "tenant"},
            "webhooks": [{"name": "hook.example.com", "admissionReviewVersions": ["v1"], "sideEffects": "None",
                "clientConfig": {"url": format!("https://192.0.2.1:{SILENT_PORT}/")}, "timeoutSeconds": 10,
                "namespaceSelector": {"matchLabels": {"kubernetes.io/metadata.name": "tenant"}},
                "objectSelector": {"matchExpressions": [{"key": "hook", "operator": "Exists"}]},
                "rules": [{"apiGroups": ["*"], "apiVersions": ["*"], "operations": ["CREATE"], "resources": ["*"]}]}],
        });
        self.kubectl(&format!("create -f - <<<'{configuration}'")).unwrap();
    }

    fn deploy_bystander(&self) {
        self.kubectl("create namespace bystander").unwrap();
        self.grant_edit("bystander");
        self.kubectl(&format!("-n bystander create -f - <<<'{}'", bystander::objects())).unwrap();
        self.await_bystanders_site();
    }

    fn await_bystanders_site(&self) {
        let visit = format!(
            "curl -fsS --noproxy '*' -m 5 -H 'Host: bystander.test' {}/cgi-bin/page | grep {ANSWER}",
            address("one")
        );
        self.await_success(|| self.network.run(&visit));
    }

    fn grant_edit(&self, namespace: &str) -> Credentials {
        self.kubectl(&format!("-n {namespace} create serviceaccount user")).unwrap();
        let binding = format!("rolebinding user --clusterrole edit --serviceaccount {namespace}:user");
        self.kubectl(&format!("-n {namespace} create {binding}")).unwrap();

        let user = format!("system:serviceaccount:{namespace}:user");
        self.await_success(|| self.kubectl(&format!("-n {namespace} auth can-i create pods --as {user}")));
        self.await_success(|| self.kubectl(&format!("-n {namespace} get serviceaccount default")));
        self.credentials(namespace)
    }

    fn credentials(&self, namespace: &str) -> Credentials {
        let token = self.kubectl(&format!("-n {namespace} create token user")).unwrap();
        Credentials { ca_file: format!("{}/ca.crt", self.network.dir()), token }
    }

    fn start_tenant(
        &self,
        credentials: Credentials,
        mistakes: &[Mistake],
        seed: u64,
        responses: Arc<Vec<Responses>>,
    ) -> LanThread {
        let mut rng = Rng::with_seed(seed);
        let actions = Vec::from_iter(mistakes.iter().map(|mistake| (mistake.actions)(&mut rng)));

        LanThread::spawn(&self.network, async move || {
            let client = Client::new(&credentials);
            let mistakes = actions.iter().zip(responses.iter());
            let all = join_all(mistakes.map(|(actions, responses)| perform(&client, actions, responses)));
            tokio::join!(all, serve_silently());
        })
    }

    /// Shows that the mistake has had its effect, so that a typing error cannot pass for a harmless mistake.
    fn await_evidence(&self, mistake: &Mistake, responses: &Responses) {
        self.await_success(|| {
            let responses = responses.by_status();
            let (output, expected) = match mistake.evidence {
                Evidence::Accepted => {
                    let malformed = [400, 404, 415, 422].map(|code| StatusCode::from_u16(code).ok());
                    assert!(!malformed.iter().any(|status| responses.contains_key(status)), "{responses:#?}");
                    let is_accepted = responses.contains_key(&Some(StatusCode::OK));
                    return ensure(is_accepted, format!("{responses:#?}")).map(|()| String::new());
                }
                Evidence::Refused(text) => (String::new(), text),
                Evidence::Kubectl(arguments, text) => {
                    (self.kubectl(&format!("-n tenant {arguments}"))?, text)
                }
                Evidence::Status(text) => (self.status().unwrap_or_else(|output| output), text),
            };
            let output = format!("{output}\n{responses:#?}");
            ensure(output.contains(expected), format!("expected {expected:?} in:\n{output}"))?;
            Ok(output)
        });
    }

    fn await_heartbeats(&self) {
        for machine in self.machines() {
            let get =
                format!("-n kube-node-lease get lease {} -o 'jsonpath={{.spec.renewTime}}'", machine.name);
            let before = self.kubectl(&get).unwrap();
            self.await_success(|| {
                let now = self.kubectl(&get)?;
                ensure(now != before, format!("the Lease of {} is not renewed", machine.name)).map(|()| now)
            });
        }
    }

    /// The store may be full, but then `status` must name the tenant's namespace.
    fn await_room_or_blame(&self) {
        self.await_success(|| {
            let Err(refusal) = self.create_large_object() else { return Ok(String::new()) };
            let status = self.status().unwrap_or_else(|output| output);
            ensure(status.contains("tenant"), format!("{refusal}\nbut the status is:\n{status}"))
                .map(|()| status)
        });
    }

    fn await_healed(&self) {
        self.await_success(|| {
            let left = self.kubectl("get namespace tenant --ignore-not-found -o 'jsonpath={.status}'")?;
            ensure(left.is_empty(), format!("the namespace is still there: {left}")).map(|()| left)
        });
        self.await_success(|| self.create_large_object());

        self.kubectl(&format!("-n bystander run new --image {IMAGE} --restart Never -- true")).unwrap();
        self.await_success(|| {
            let wait = self
                .kubectl("-n bystander wait pod/new --for jsonpath={.status.phase}=Succeeded --timeout 5s");
            wait.map_err(|error| format!("{error}\n{:?}", self.kubectl("-n bystander describe pod/new")))
        });
        self.kubectl("-n bystander delete pod/new").unwrap();
        self.await_success(|| self.status());
    }

    fn create_large_object(&self) -> Output {
        fs::write(format!("{}/large", self.network.dir()), "x".repeat(500_000)).unwrap();
        self.kubectl("-n bystander create configmap large --from-file large")?;
        self.kubectl("-n bystander delete configmap large")
    }

    /// Returns the UID and the restart count of each.
    fn bystanders_pods(&self) -> String {
        let template = "{.items[*].metadata.uid} {.items[*].status.containerStatuses[*].restartCount}";
        self.kubectl(&format!("-n bystander get pods -o 'jsonpath={template}'")).unwrap()
    }

    /// Repeats `attempt` until it succeeds, and fails at once if the cluster's process has ended.
    #[track_caller]
    fn await_success(&self, attempt: impl Fn() -> Output) {
        let mut last_report = Instant::now();
        eventually(|| {
            self.assert_running();
            let output = attempt();
            if let Err(error) = &output
                && last_report.elapsed() > REPORT_INTERVAL
            {
                progress(&format!("  waiting: {}", &error[..error.floor_char_boundary(2000)]));
                last_report = Instant::now();
            }
            output
        });
    }

    #[track_caller]
    fn assert_running(&self) {
        for machine in self.machines() {
            assert_eq!(machine.exit_code("cluster"), None, "the process of {} has ended", machine.name);
        }
    }

    fn machines(&self) -> impl Iterator<Item = &Machine> {
        std::iter::once(&self.machine).chain(&self.worker)
    }

    fn status(&self) -> Output {
        self.machine.run(&format!("{BINARY} status {DATA_DIR}"))
    }

    /// Runs kubectl as the administrator.
    fn kubectl(&self, arguments: &str) -> Output {
        self.network.run(&format!(
            "env NO_PROXY='*' timeout 60 kubectl --kubeconfig admin.kubeconfig --cache-dir cache \
            --server https://{}:6443 {arguments}",
            address("one")
        ))
    }
}

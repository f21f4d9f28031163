//! A small machine with a tenant and a bystander, and the checks of one round of mistakes.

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
use crate::cluster::BINARY;
use crate::image;
use crate::machine::Machine;
use crate::network::{Network, address};
use crate::shell::{Output, ensure, eventually, progress, sleep};

/// The least time for which a round's mistakes go on.
const ROUND: Duration = Duration::from_secs(15);
const REPORT_INTERVAL: Duration = Duration::from_secs(30);
const DATA_DIR: &str = "--data-dir $PWD/disk/data";
/// A node keeps its taint for five minutes by default, which the test would only wait for.
const FLAGS: &str = "--no-demo --kubelet-arg eviction-pressure-transition-period=5s";

/// Gives the machine 600 MiB of disk, 512 MiB of memory and 1,000 PIDs, for the cluster and its pods together.
const SHRINK: &str = "
truncate -s 600M disk.img; mkfs.ext4 -q -m 0 disk.img; mkdir disk; mount -o loop disk.img disk
cd /sys/fs/cgroup
if [ -e memory.max ]; then
    echo 512M >memory.max; echo 1000 >pids.max
else
    echo 512M >memory/memory.limit_in_bytes; echo 1000 >pids/pids.max
fi";

const INSTALL_BUSYBOX: &str = r#"
install -D "$(command -v busybox)" layer/bin/busybox
mkdir layer/tmp
for applet in $(busybox --list); do [ "$applet" = busybox ] || ln -s busybox "layer/bin/$applet"; done"#;

pub(crate) struct Site {
    machine: Machine,
    network: Arc<Network>,
}

impl Site {
    pub(crate) fn new() -> Self {
        // The tenant opens thousands of connections.
        let mut descriptors = getrlimit(Resource::Nofile);
        descriptors.current = descriptors.maximum;
        setrlimit(Resource::Nofile, descriptors).unwrap();

        let network = Arc::new(Network::new());
        let machine = Machine::power_on(&network, "one");
        let site = Self { machine, network };
        site.start_cluster();
        site.install_webhook();
        site.deploy_bystander();
        site
    }

    /// Plays the mistakes at the same time in a new namespace, and then deletes it.
    pub(crate) fn play(&self, mistakes: &[Mistake], seed: u64) {
        progress(&Vec::from_iter(mistakes.iter().map(|mistake| mistake.name)).join(" "));
        self.kubectl("create namespace tenant").unwrap();
        self.kubectl("-n bystander create configmap obsolete").unwrap();
        let credentials = self.grant_edit("tenant");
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
        self.await_heartbeat();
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
        let memory =
            self.machine.run("grep -E 'VmHWM|RssAnon' /proc/$(<cluster.pid)/status | xargs").unwrap();
        progress(&format!("  {}; {}", bystander.summary(), memory.trim()));
    }

    fn start_cluster(&self) {
        let archive = image::archive(&[IMAGE], r#"{"Env": ["PATH=/bin"]}"#);
        self.machine.run(&format!("{INSTALL_BUSYBOX}\n{archive}\n{SHRINK}")).unwrap();
        self.machine.spawn("cluster", &format!("echo $$ >cluster.pid; exec {BINARY} {DATA_DIR} {FLAGS}"));

        self.await_success(|| {
            self.machine.run("cp disk/data/admin.kubeconfig disk/data/pki/ca.crt ..")?;
            self.kubectl("wait nodes --all --for condition=Ready --timeout 5s")
        });
        self.machine.run(&format!("{BINARY} image load image.tar {DATA_DIR}")).unwrap();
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

    fn await_heartbeat(&self) {
        let renewal =
            || self.kubectl("-n kube-node-lease get leases -o 'jsonpath={.items[0].spec.renewTime}'");
        let before = renewal().unwrap();
        self.await_success(|| {
            let now = renewal()?;
            ensure(now != before, "the node's Lease is not renewed".into()).map(|()| now)
        });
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
        assert_eq!(self.machine.exit_code("cluster"), None, "the cluster's process has ended");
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

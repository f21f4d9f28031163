//! Sends the objects of the input to the server, and collects the findings.
//!
//! The objects go in [stages](Stage), so that each is judged by the limits and policies of the whole input. An object
//! that the input refers to but lacks gets a stand-in. For a workload, the objects that its controller would create
//! are sent too.

use std::collections::HashSet;

use kube_api::{Result, User};
use kube_ctrl::workload::{self, Dependent};
use serde_json::Value;

use super::manifests::Manifest;
use super::order::{Identity, Order, Stage};
use super::reference::{Reference, references};
use super::verdict::{Message, Verdict};
use super::{AdmissionServer, Config, Finding, Manifests, Report, Severity, WriteMode, object};

/// The user who sends the input. Policies often exempt `system:masters`, so it is in no such group.
const USER: &str = "cluster-check";
/// The most pods of one workload that are charged to a quota.
const MAX_REPLICAS: i32 = 500;

/// Checks manifests, as if they were applied to a new cluster.
///
/// Namespaces, CRDs, LimitRanges, quotas and policies go first, wherever they are in the input. What a workload's
/// controller would create is checked too.
///
/// # Errors
/// Fails if `config` is invalid. A rejected object is no error of this call, but a finding in the report.
pub async fn run(manifests: &Manifests, config: &Config) -> Result<Report> {
    let mut driver = Driver {
        server: AdmissionServer::start(config).await?,
        order: Order::new(&manifests.objects, &config.namespace),
        user: User::new(USER, ["system:authenticated"]),
        sent_stand_ins: HashSet::new(),
        findings: manifests.findings.clone(),
    };
    driver.check_all().await?;

    // The objects that come before the policies are sent twice, which repeats their findings.
    let mut findings = driver.findings;
    findings.sort_by(|a, b| sort_key(a).cmp(&sort_key(b)));
    findings.dedup();

    Ok(Report { emulated_version: config.level.to_string(), objects: manifests.objects.len(), findings })
}

struct Driver<'m> {
    server: AdmissionServer,
    order: Order<'m>,
    user: User,
    sent_stand_ins: HashSet<Identity>,
    findings: Vec<Finding>,
}

impl Driver<'_> {
    async fn check_all(&mut self) -> Result<()> {
        self.check_each(&self.order.stages(..=Stage::Scopes)).await;

        // What the input lacks is taken to be there already, so no quota or policy may reject its stand-in.
        for manifest in self.order.stages(Stage::Limits..) {
            let mut missing = self.references(manifest);
            missing.retain(|reference| self.order.definition(&reference.stand_in).is_none());
            self.create_stand_ins(manifest, missing).await;
        }

        self.check_each(&self.order.stages(Stage::Limits..=Stage::Policies)).await;
        self.enforce_policies().await?;
        self.check_each(&self.order.stages(Stage::Referenced..)).await;
        Ok(())
    }

    /// Puts the policies in force, and applies them to the objects that had to come before them.
    async fn enforce_policies(&mut self) -> Result<()> {
        // A policy has no effect without a binding.
        let policies = self.order.stages(Stage::Policies..=Stage::Policies);
        if !policies.iter().any(|manifest| object::is_binding(&manifest.object)) {
            return Ok(());
        }

        self.server.enforce_policies().await?;
        for manifest in self.order.stages(..Stage::Policies) {
            let verdict = self.server.admit(&manifest.object, WriteMode::DryRun, &self.user).await;
            self.report(manifest, verdict.messages);
        }
        Ok(())
    }

    async fn check_each(&mut self, manifests: &[&Manifest]) {
        for manifest in manifests {
            // A rejected namespace or ServiceAccount gets a stand-in too, or its one error would hide all others.
            let references = self.references(manifest);
            self.create_stand_ins(manifest, references).await;
            self.check(manifest).await;
        }
    }

    async fn check(&mut self, manifest: &Manifest) {
        // Of several objects with the same name, only the last stays in a cluster. The others are only validated.
        let replacement =
            self.order.definition(&manifest.object).filter(|last| !std::ptr::eq(*last, manifest));
        let mode = if replacement.is_some() { WriteMode::DryRun } else { WriteMode::Apply };

        let verdict = self.server.admit(&manifest.object, mode, &self.user).await;
        let workload = admitted_workload(&manifest.object, &verdict);
        let mut messages = verdict.messages;

        if let Some(workload) = workload {
            // Pods have to be stored only if a quota counts them.
            let is_charged = replacement.is_none() && self.order.has_quota(&manifest.object);
            let mode = if is_charged { WriteMode::Create } else { WriteMode::DryRun };
            let mut found = self.check_workload(&workload, mode).await;

            // A warning about the template would be repeated for its pod, with a prefix.
            found.retain(|new| !messages.iter().any(|known| new.text.ends_with(&known.text)));
            messages.extend(found);
        }

        if let Some(replacement) = replacement {
            let text = format!("replaced by the object of the same name at {}", replacement.position());
            messages.push(Message::new(Severity::Warning, "metadata.name", text));
        }
        self.report(manifest, messages);
    }

    /// Checks what a workload's controller creates: one replica in a dry run, and otherwise all until one is rejected.
    async fn check_workload(&mut self, workload: &Value, mode: WriteMode) -> Vec<Message> {
        let Replicas { desired, mode } = Replicas::of(workload, mode);
        let count = if mode == WriteMode::DryRun { 1 } else { desired.min(MAX_REPLICAS) };

        let mut messages = Vec::new();
        for replica in 0..count {
            let mut found = self.check_replica(workload, replica, mode).await;
            // The later replicas would repeat the warnings of the first.
            if replica > 0 {
                found.retain(Message::is_error);
            }
            messages.extend(found);

            if messages.iter().any(Message::is_error) {
                // A workload without replicas fails only once it is scaled up.
                if desired == 0 {
                    for message in &mut messages {
                        message.severity = Severity::Warning;
                    }
                }
                return messages;
            }
        }

        if count == MAX_REPLICAS && desired > count {
            let text = format!("only {MAX_REPLICAS} replicas are charged to quotas");
            messages.push(Message::new(Severity::Unchecked, "spec.replicas", text));
        }
        messages
    }

    /// Checks the objects that a controller creates for the replica with this zero-based index.
    async fn check_replica(&mut self, workload: &Value, replica: i32, mode: WriteMode) -> Vec<Message> {
        let Ok(dependents) = workload::dependents(workload, replica) else {
            let text = "the controller cannot decode the workload";
            return vec![Message::new(Severity::Unchecked, "spec", text)];
        };

        let mut messages = Vec::new();
        for dependent in dependents {
            let verdict = self.server.admit(&dependent.object, mode, &controller_user(&dependent)).await;
            let nested_workload = admitted_workload(&dependent.object, &verdict);
            let mut found: Vec<Message> = verdict
                .messages
                .into_iter()
                .map(|message| name_dependent(message, &dependent, replica))
                .collect();

            // A Deployment's ReplicaSet and a CronJob's Job have dependents of their own.
            if let Some(nested_workload) = nested_workload {
                found.extend(Box::pin(self.check_workload(&nested_workload, mode)).await);
            }

            // The user has written only the workload, so a message must point into its template.
            for mut message in found {
                message.field = object::join(&dependent.template_path, &message.field);
                messages.push(message);
            }
        }
        messages
    }

    fn references(&self, manifest: &Manifest) -> Vec<Reference> {
        match self.server.namespace_of(&manifest.object) {
            Some(namespace) => references(&manifest.object, namespace),
            None => Vec::new(),
        }
    }

    /// Creates a stand-in for each reference whose object does not exist, and reports that as an assumption.
    async fn create_stand_ins(&mut self, manifest: &Manifest, references: Vec<Reference>) {
        for reference in references {
            let stand_in = &reference.stand_in;
            let is_new = self.sent_stand_ins.insert(Identity::of(stand_in, ""));
            if !is_new {
                continue;
            }

            let verdict = self.server.admit(stand_in, WriteMode::Create, &self.user).await;
            if verdict.is_admitted() && !verdict.already_exists && !reference.is_always_present() {
                let text = format!("{} {:?} exists", object::kind(stand_in), object::name(stand_in));
                self.report(manifest, vec![Message::new(Severity::Assumed, reference.field, text)]);
            }
        }
    }

    fn report(&mut self, manifest: &Manifest, messages: Vec<Message>) {
        self.findings.extend(messages.into_iter().map(|message| manifest.finding(message)));
    }
}

/// The number of a workload's direct dependents, and the mode in which they are sent.
struct Replicas {
    desired: i32,
    mode: WriteMode,
}

impl Replicas {
    fn of(workload: &Value, mode: WriteMode) -> Self {
        // A Deployment has one ReplicaSet, however many replicas that has.
        let kind = object::kind(workload);
        if kind == "Deployment" {
            return Self { desired: 1, mode };
        }

        // The workload may be of any kind. One without `replicas`, such as a DaemonSet, counts as having one.
        let replicas = workload["spec"]["replicas"].as_i64().and_then(|count| i32::try_from(count).ok());
        let desired = replicas.unwrap_or(1);

        // The pods of a Job end, and so hold no quota for long. A workload without replicas holds none at all, but a
        // dry run still checks its template.
        let holds_quota = !matches!(kind, "Job" | "CronJob") && desired != 0;
        let mode = if holds_quota { mode } else { WriteMode::DryRun };
        Self { desired, mode }
    }
}

/// Returns the user as whom a controller creates a dependent.
pub(crate) fn controller_user(dependent: &Dependent) -> User {
    let name = format!("system:serviceaccount:kube-system:{}", dependent.service_account);
    User::new(name, ["system:serviceaccounts", "system:serviceaccounts:kube-system"])
}

/// Returns the object with its defaults, if it is a workload and was admitted.
fn admitted_workload(sent: &Value, verdict: &Verdict) -> Option<Value> {
    if object::is_workload(sent) { verdict.object() } else { None }
}

/// Prefixes a message with the dependent that it is about, as in `its Pod for replica 2: `.
fn name_dependent(message: Message, dependent: &Dependent, replica: i32) -> Message {
    let kind = object::kind(&dependent.object);
    let number = if replica == 0 { String::new() } else { format!(" for replica {}", replica + 1) };
    Message { text: format!("its {kind}{number}: {}", message.text), ..message }
}

fn sort_key(finding: &Finding) -> impl Ord {
    (&finding.file, finding.line, &finding.name, &finding.field, &finding.message)
}

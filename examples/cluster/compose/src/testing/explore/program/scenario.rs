//! The scenario of a program, as a directory of manifests.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::num::{NonZeroU16, NonZeroUsize};
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use kube_api::Level;
use kube_api_values::duration::parse_unsigned;
use serde::Deserialize;
use serde_json::Value;

use super::count::{CountEntry, CountInvariant, matching};
use super::driver::ProgramRun;
use super::error::InvalidScenario;
use super::step::{Step, StepEntry, manifests};
use crate::testing::TestBuilder;
use crate::testing::apply::in_file;
use crate::testing::explore::Explorer;
use crate::testing::explore::pace::Pace;
use crate::testing::explore::test_case::TestCase;
use crate::testing::wait::split_object_name;
use crate::{Error, Failure, Result};

const FILE_NAME: &str = "scenario.yaml";
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// A scenario for an operator in any language: a directory with a `scenario.yaml` and manifests.
///
/// ```yaml
/// setup: [crds, rbac.yaml]
/// steps:
/// - apply: database.yaml
/// - waitReady: database/db
/// ```
///
/// The manual's page "Exploring operators" lists all keys.
#[derive(Debug)]
pub struct Scenario {
    pub(super) setup: Vec<Value>,
    pub(super) steps: Vec<Step>,
    pub(super) timeout: Duration,
    settle_time: Duration,
    level: Option<Level>,
    /// The patterns that no object may match, by the name of the invariant.
    never: BTreeMap<String, Vec<Value>>,
    pub(super) always: Vec<CountInvariant>,
    allows_pod_credentials: bool,
    file: ScenarioFile,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, deny_unknown_fields, rename_all = "camelCase")]
struct ScenarioFile {
    setup: Vec<Value>,
    steps: Vec<StepEntry>,
    never: BTreeMap<String, Value>,
    always: BTreeMap<String, CountEntry>,
    strict: Option<bool>,
    pauses: Option<bool>,
    ignore: Vec<String>,
    nodes: Option<usize>,
    controllers: Option<Vec<String>>,
    kubernetes_version: Option<String>,
    service_account: Option<String>,
    webhook_port: Option<NonZeroU16>,
    warm_standby: bool,
    settle_time: Option<String>,
    timeout: Option<String>,
}

impl Scenario {
    /// Reads `scenario.yaml` in the directory `path`, or the file `path`, and all manifests that it names.
    ///
    /// # Errors
    /// Returns an error that names the file, if one is missing or invalid.
    pub fn load(path: impl AsRef<Path>) -> Result<Self> {
        let path = path.as_ref();
        let path = if path.is_dir() { path.join(FILE_NAME) } else { path.to_owned() };
        Self::read(&path).map_err(|error| in_file(&path, &error))
    }

    fn read(path: &Path) -> Result<Self, Failure> {
        let text = kube_shared_base::text::read(path)?;
        let file: ScenarioFile = serde_json::from_value(kube_api_values::yaml::from_str(&text)?)?;
        let dir = path.parent().unwrap_or(path);

        let mut setup = Vec::new();
        for source in &file.setup {
            setup.extend(manifests(dir, source)?);
        }

        let mut steps = Vec::new();
        for (number, entry) in (1..).zip(&file.steps) {
            steps.extend(entry.load(dir, number).map_err(|error| format!("step {number}: {error}"))?);
        }

        let mut never = BTreeMap::new();
        for (name, source) in &file.never {
            never.insert(format!("never {name}"), manifests(dir, source)?);
        }

        let mut always = Vec::new();
        for (name, entry) in &file.always {
            let invariant = entry.load(name, dir, file.steps.len());
            always.push(invariant.map_err(|error| format!("always {name}: {error}"))?);
        }

        let timeout = positive_duration("timeout", file.timeout.as_deref().unwrap_or("90s"))?;
        let settle_time = positive_duration("settleTime", file.settle_time.as_deref().unwrap_or("5s"))?;
        let level = file.kubernetes_version.as_deref().map(str::parse).transpose()?;
        Ok(Self {
            setup,
            steps,
            timeout,
            settle_time,
            level,
            never,
            always,
            allows_pod_credentials: false,
            file,
        })
    }

    /// Returns the fixed port of the operator's webhooks, if it has one. Runs must then execute one at a time.
    pub fn webhook_port(&self) -> Option<u16> {
        self.file.webhook_port.map(NonZeroU16::get)
    }

    /// Allows an exploration in a pod that has a ServiceAccount token. By default that is refused, because some
    /// clients prefer the token to `KUBECONFIG`, and would act on the pod's real cluster.
    #[must_use]
    pub fn allow_pod_credentials(self) -> Self {
        Self { allows_pod_credentials: true, ..self }
    }

    /// Returns the patterns of all invariants, each with the invariant's name.
    pub(super) fn patterns(&self) -> Vec<(String, &Value)> {
        let mut patterns = Vec::new();
        for (name, forbidden) in &self.never {
            patterns.extend(forbidden.iter().map(|pattern| (name.clone(), pattern)));
        }
        for invariant in &self.always {
            patterns
                .extend(invariant.patterns().map(|pattern| (format!("always {}", invariant.name), pattern)));
        }
        patterns
    }

    pub(super) fn check_pod_credentials(&self) -> Result<()> {
        if self.allows_pod_credentials || !Path::new(POD_TOKEN).exists() {
            return Ok(());
        }
        Err(Error::Invalid(format!(
            "the operator could use {POD_TOKEN} and act on this pod's real cluster: set \
             automountServiceAccountToken: false, or pass --allow-pod-credentials if it uses only KUBECONFIG"
        )))
    }

    /// Creates an exploration of a program and its arguments, in real time.
    pub fn explore(self, command: impl IntoIterator<Item = impl Into<OsString>>) -> Explorer {
        let command: Arc<[OsString]> = command.into_iter().map(Into::into).collect();
        let scenario = Arc::new(self);
        let shared = scenario.clone();
        let mut explorer = Explorer::from_test_case(Box::new(move || {
            let run = ProgramRun::new(shared.clone(), command.clone());
            async { Ok(Box::new(run?) as Box<dyn TestCase>) }.boxed_local()
        }));

        explorer.pace = Pace::Real;
        explorer.has_warm_standby = scenario.file.warm_standby;
        if scenario.webhook_port().is_some() {
            // Only one run at a time can listen on a fixed port.
            explorer.jobs = Some(NonZeroUsize::MIN);
        }
        if let Some((namespace, name)) = scenario.file.service_account.as_deref().map(split_object_name) {
            explorer = explorer.service_account(namespace, name);
        }
        scenario.add_checks(explorer).cluster(move |builder| scenario.configure(builder))
    }

    fn add_checks(&self, mut explorer: Explorer) -> Explorer {
        for rule in &self.file.ignore {
            let (resource, path) = rule.split_once(' ').unwrap_or((rule, ""));
            explorer = explorer.ignore_field(resource, path.trim());
        }

        for (name, patterns) in self.never.clone() {
            explorer = explorer.invariant(name, move |state| {
                Ok(patterns.iter().all(|pattern| matching(state, pattern).next().is_none()))
            });
        }

        if self.file.strict == Some(false) {
            explorer = explorer.quick();
        }
        if self.file.pauses == Some(false) {
            explorer = explorer.without_pauses();
        }
        explorer.settle_time(self.settle_time)
    }

    fn configure(&self, mut builder: TestBuilder) -> TestBuilder {
        if let Some(count) = self.file.nodes {
            builder = builder.nodes(count);
        }
        if let Some(level) = self.level {
            builder = builder.level(level);
        }

        match self.file.controllers.as_deref() {
            None => builder,
            Some([]) => builder.with(crate::Builder::without_controllers),
            Some(names) => builder.controllers(names),
        }
    }
}

fn positive_duration(key: &'static str, text: &str) -> Result<Duration, InvalidScenario> {
    match parse_unsigned(text) {
        Ok(duration) if !duration.is_zero() => Ok(duration),
        _ => Err(InvalidScenario::Duration { key, text: text.to_owned() }),
    }
}

//! Runs the restore of a namespace.

use std::fmt;
use std::time::Duration;

use k8s_openapi::api::core::v1::Namespace;
use kube::{Api, Client};
use tokio::time::{Instant, sleep};

use super::executor::{Executor, Mode};
use super::facts::VolumeFacts;
use super::kind::Kind;
use super::observe::{Observer, use_served_versions};
use super::plan::plan;
use super::report::{NamespaceRestoreProgress, NamespaceRestoreReport, OnProgress};
use super::source::{NAMESPACE_INDEX, Source};
use super::volumes::{self, VolumeState};
use crate::namespace::NamespaceContents;
use crate::{ClusterTrash, Error, Result, TrashListing};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Restores a namespace, with the data of its volumes, into a running cluster. It needs an administrator's client.
///
/// Every write passes admission. No existing object is changed, except that a blank `default` ServiceAccount is filled
/// in and a retained PV is bound again. A restore that was interrupted, or had failures, can be repeated.
#[derive(Clone)]
#[non_exhaustive]
pub struct NamespaceRestore {
    /// The name of the restored namespace. Default: the name that it had.
    pub name: Option<String>,
    /// Whether to predict the outcome, without waiting or changing anything. Default: false.
    pub dry_run: bool,
    /// The longest wait for the deletion of the old namespace and its volumes. Default: 5 minutes.
    pub deletion_timeout: Duration,
    client: Client,
}

impl fmt::Debug for NamespaceRestore {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NamespaceRestore")
            .field("name", &self.name)
            .field("dry_run", &self.dry_run)
            .field("deletion_timeout", &self.deletion_timeout)
            .finish_non_exhaustive()
    }
}

impl NamespaceRestore {
    /// Restores into the cluster of `client`.
    pub fn new(client: Client) -> Self {
        Self { name: None, dry_run: false, deletion_timeout: Duration::from_mins(5), client }
    }

    /// Restores all that can be restored, and lists the rest in the report's `failures`.
    ///
    /// # Errors
    /// [`Error::Conflict`] if the name is invalid, or a namespace of that name is still being deleted at the timeout.
    /// [`Error::Api`] if the API server cannot be reached, or rejects the Namespace itself.
    pub async fn run(
        &self,
        contents: &NamespaceContents,
        on_progress: &(dyn Fn(NamespaceRestoreProgress<'_>) + Sync),
    ) -> Result<NamespaceRestoreReport> {
        let mut source = Source::new(contents);
        use_served_versions(&self.client, &mut source).await?;
        let target = self.name.as_deref().unwrap_or(&source.name);
        check_name(target)?;

        let observer = Observer { client: &self.client, source: &source, target };
        let volumes = self.wait_for_deletion(&observer, on_progress).await?;
        let trash = match source.of_kind(Kind::Claim).next() {
            Some(_) => ClusterTrash::new(self.client.clone()).list().await?,
            None => TrashListing::default(),
        };
        let facts = observer.cluster(volumes, &trash).await?;
        let plan = plan(&source, target, &facts);

        let mode = match (self.dry_run, facts.live.contains_key(&NAMESPACE_INDEX)) {
            (false, _) => Mode::Write,
            (true, true) => Mode::ServerDryRun,
            (true, false) => Mode::Predict,
        };
        let executor = Executor::new(&observer, &plan, &trash.volumes, mode);
        let mut report = executor.run(on_progress).await?;

        for unreadable in &source.unreadable {
            report.failures.push(format!("{}: cannot be read: {}", unreadable.name, unreadable.cause));
        }
        if contents.namespace.metadata.deletion_timestamp.is_some() {
            let name = &source.name;
            report.failures.push(format!(
                "Namespace {name}: was being deleted when the backup was taken, so objects may be missing. Restore it \
                 from its kept file, with `cluster restore --namespace {name}` alone, or from an earlier backup"
            ));
        }
        Ok(report)
    }

    /// Waits until the old namespace is gone and its volumes are in the trash. A volume that takes too long is left to
    /// the plan.
    async fn wait_for_deletion(
        &self,
        observer: &Observer<'_>,
        on_progress: OnProgress<'_>,
    ) -> Result<VolumeFacts> {
        let started = Instant::now();
        loop {
            let facts = observer.volumes().await?;
            let Some(pending) = pending_deletion(observer, &facts) else { return Ok(facts) };
            if self.dry_run {
                return Ok(facts);
            }

            if started.elapsed() >= self.deletion_timeout {
                if facts.terminating.contains(observer.target) {
                    return Err(self.still_terminating(observer.target).await?);
                }
                return Ok(facts);
            }
            on_progress(NamespaceRestoreProgress::Waiting { deleting: &pending });
            sleep(POLL_INTERVAL).await;
        }
    }

    async fn still_terminating(&self, name: &str) -> Result<Error> {
        let namespace = Api::<Namespace>::all(self.client.clone()).get_opt(name).await?;
        let conditions = namespace.and_then(|namespace| namespace.status?.conditions).unwrap_or_default();

        let mut lines = vec![format!(
            "the namespace {name} is still being deleted: repeat the restore when it is gone, or use another name"
        )];
        lines.extend(
            conditions
                .into_iter()
                .filter(|condition| condition.status == "True")
                .filter_map(|condition| condition.message),
        );
        Ok(Error::Conflict(lines.join("\n  ")))
    }
}

/// Names something whose deletion the restore has to wait for.
fn pending_deletion(observer: &Observer<'_>, facts: &VolumeFacts) -> Option<String> {
    let Observer { source, target, .. } = observer;
    if facts.terminating.contains(*target) {
        return Some(format!("the namespace {target}"));
    }

    let mut plans =
        source.of_kind(Kind::Claim).filter_map(|(_, claim)| volumes::plan(source, claim, target, facts));
    plans.find(|plan| plan.state == VolumeState::Leaving).map(|plan| format!("the PV {}", plan.volume))
}

/// Checks a name before it goes into URLs.
fn check_name(name: &str) -> Result<()> {
    let is_valid = |byte: u8| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-';
    if !(1..=63).contains(&name.len()) || !name.bytes().all(is_valid) || name.trim_matches('-') != name {
        return Err(Error::Conflict(format!(
            "{name:?} is not a namespace name: use up to 63 of a-z, 0-9 and inner -"
        )));
    }
    Ok(())
}

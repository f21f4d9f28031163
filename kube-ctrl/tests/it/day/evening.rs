//! What a day has come to, and whether that is what was asked for.

use kube_ctrl_informer::Field;
use std::collections::BTreeMap;
use std::fmt;

use k8s_openapi::api::apps::v1::{Deployment, StatefulSet};
use k8s_openapi::api::batch::v1::CronJob;
use k8s_openapi::api::core::v1::{Pod, PodTemplateSpec};
use kube::ResourceExt;
use kube::api::ListParams;
use tokio::time::sleep;

use super::control_plane::Written;
use super::life::Day;
use super::{Failure, HOUR, workloads};

/// The end of a day that went well.
#[derive(Debug)]
pub(crate) struct Evening {
    /// Replicas and version of each workload, and the last run of each cron job.
    pub(super) state: BTreeMap<String, String>,
    pub(super) pods: usize,
    /// Evictions allowed and refused.
    pub(crate) evictions: (u32, u32),
    pub(super) written: Written,
}

impl PartialEq for Evening {
    /// Whether the same is there, however often somebody had to try.
    fn eq(&self, other: &Self) -> bool {
        (&self.state, self.pods) == (&other.state, other.pods)
    }
}

impl fmt::Display for Evening {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (what, count) in &self.written {
            writeln!(f, "{count:>8} {what}")?;
        }
        let (allowed, refused) = self.evictions;
        let writes: u64 = self.written.values().sum();
        writeln!(f, "{} pods, {writes} writes, {allowed} evictions, {refused} refused", self.pods)
    }
}

/// Looks whether everything is there that was asked for, and nothing else, and whether all is quiet then.
pub(super) async fn look(day: &Day) -> Result<Evening, Failure> {
    let (mut state, mut wrong) = (BTreeMap::new(), std::mem::take(&mut day.asked.lock().violations));
    let mut note = |name: String, found: String, expected: String| {
        if found != expected {
            wrong.push(format!("{name}: {found} instead of {expected}"));
        }
        state.insert(name, found);
    };
    for (name, found) in workloads_of(day).await? {
        let expected = day
            .asked
            .lock()
            .workloads
            .get(&name)
            .map_or_else(String::new, |(replicas, version)| tell(*replicas as i32, *version));
        note(name, found, expected);
    }
    for cron in day.api::<CronJob>().list(&ListParams::default()).await? {
        let (name, last) = (cron.name_any(), cron.status.and_then(|status| status.last_schedule_time));
        let found = last.map_or_else(|| "never".to_owned(), |last| last.0.strftime("%d %H:%M").to_string());
        let expected = last_run(day, &name);
        note(name, found, expected);
    }
    let wanted: usize = day.asked.lock().workloads.values().map(|(replicas, _)| replicas).sum();
    let pods = day.api::<Pod>().list(&ListParams::default()).await?.items;
    let running = pods
        .iter()
        .filter(|pod| pod.spec.as_ref().and_then(|spec| spec.restart_policy.as_deref()) != Some("Never"))
        .count();
    if running != wanted {
        wrong.push(format!("{running} pods instead of {wanted}"));
    }
    let written = day.control_plane.written();
    wrong.extend(restless(day, &written).await);
    let evictions = day.asked.lock().evictions;
    if wrong.is_empty() {
        Ok(Evening { state, pods: pods.len(), evictions, written })
    } else {
        Err(wrong.join("\n").into())
    }
}

/// What controllers write within an hour in which nothing happens.
async fn restless(day: &Day, before: &Written) -> Vec<String> {
    sleep(HOUR).await;
    let after = day.control_plane.written();
    let more = after.iter().filter(|(what, count)| before.get(*what) != Some(count));
    more.map(|(what, count)| {
        format!("in a quiet hour: {what}, {} times", count - before.get(what).unwrap_or(&0))
    })
    .collect()
}

fn tell(replicas: i32, version: u32) -> String {
    format!("{replicas} of {}", workloads::image(version))
}

/// What each workload has of its newest version and available; nothing if that is not all it has.
async fn workloads_of(day: &Day) -> Result<Vec<(String, String)>, Failure> {
    let params = ListParams::default();
    let mut found = Vec::new();
    for deployment in day.api::<Deployment>().list(&params).await? {
        let (name, generation) = (deployment.name_any(), deployment.metadata.generation);
        let (Some(spec), Some(status)) = (deployment.spec.given(), deployment.status) else { continue };
        let counts = [status.replicas, status.updated_replicas, status.available_replicas];
        found.push((name, settled(counts, status.observed_generation == generation, &spec.template)));
    }
    for set in day.api::<StatefulSet>().list(&params).await? {
        let (name, generation) = (set.name_any(), set.metadata.generation);
        let (Some(spec), Some(status)) = (set.spec.given(), set.status) else { continue };
        let counts = [Some(status.replicas), status.updated_replicas, status.available_replicas];
        found.push((name, settled(counts, status.observed_generation == generation, &spec.template)));
    }
    Ok(found)
}

fn settled(counts: [Option<i32>; 3], is_observed: bool, template: &PodTemplateSpec) -> String {
    let image =
        template.spec.as_ref().and_then(|spec| spec.containers.first()?.image.clone()).unwrap_or_default();
    match counts {
        [Some(all), updated, available] if is_observed && updated == Some(all) && available == Some(all) => {
            format!("{all} of {image}")
        }
        counts => format!("{counts:?} of {image}"),
    }
}

/// The day, hour and minute at which a cron job was due last.
fn last_run(day: &Day, name: &str) -> String {
    let Some((hour, minute)) = day.asked.lock().due.get(name).copied() else { return String::new() };
    let last = (hour..day.hours()).step_by(6).next_back();
    last.map_or_else(|| "never".to_owned(), |hour| format!("01 {hour:02}:{minute:02}"))
}

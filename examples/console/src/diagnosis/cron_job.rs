//! Diagnoses a CronJob, by comparing its template and schedule with its Jobs.

use k8s_openapi::api::batch::v1::{CronJob, Job};
use k8s_openapi::jiff::Timestamp;
use kube_ctrl_informer::Field;

use super::finding::worst;
use super::kind::CRON_JOB;
use super::object::{EventExt, Metadata, SpecAndStatus, is_before};
use super::template::Differences;
use super::{Finding, Object, Observed, Severity, job};

/// The reasons of the Events with which the controller reports that it cannot create a Job.
const CREATE_FAILURES: [&str; 4] =
    ["FailedCreate", "UnparseableSchedule", "InvalidSchedule", "UnknownTimeZone"];
/// The age at which a run is taken to hang. Until then, it may outlast its period on purpose.
const OVERRUN_SECONDS: i64 = 3600;

pub(super) fn diagnose(cron_job: &CronJob, observed: &Observed) -> Finding {
    if cron_job.spec().suspend == Some(true) {
        return Finding::info("the CronJob is suspended");
    }

    let Some(mut runs) = jobs_of(cron_job, observed) else { return Finding::unreadable("its Jobs") };
    runs.sort_by_key(|job| job.created());
    let last = runs.last();

    let findings = [
        not_started(cron_job, last.and_then(|job| job.created()), observed),
        last.map(|job| diagnose_last_run(job, observed)),
        earlier_failure(cron_job, &runs, observed),
        always_replaced(cron_job, observed),
        overlapping(cron_job, &runs),
    ];
    worst(findings.into_iter().flatten()).unwrap_or_else(|| Finding::info("no run is on record"))
}

/// Returns the CronJob's Jobs, or `None` if they cannot be read.
pub(crate) fn jobs_of<'o>(cron_job: &CronJob, observed: &'o Observed) -> Option<Vec<&'o Job>> {
    let mut jobs = observed.list::<Job>(cron_job.namespace())?;
    jobs.retain(|job| job.is_owned_by(cron_job));
    Some(jobs)
}

/// Adds to a finding about a Job that it is older than its CronJob's template, or holds up later runs.
pub(super) fn annotate(finding: Finding, job: &Job, observed: &Observed) -> Finding {
    let Some(Object::CronJob(cron_job)) = observed.owner(job, CRON_JOB) else { return finding };
    if blocks_later_runs(cron_job, job) {
        return annotate_blocking(finding, cron_job, job, observed);
    }

    if finding.severity >= Severity::Warning
        && let Some(outdated) = describe_old_template(cron_job, job)
    {
        let remedy =
            "A Job keeps the template that it started with. If the current one is right, delete the Job.";
        return Finding { text: format!("{}; {outdated}", finding.text), ..finding }.remedy(remedy);
    }
    finding
}

fn blocks_later_runs(cron_job: &CronJob, job: &Job) -> bool {
    let is_active = cron_job.status().active.items().iter().any(|active| active.name == job.metadata.name);
    cron_job.spec().concurrency_policy.as_deref() == Some("Forbid") && is_active && !job::has_finished(job)
}

fn annotate_blocking(mut finding: Finding, cron_job: &CronJob, job: &Job, observed: &Observed) -> Finding {
    let skip_severity = rate_skipped_runs(cron_job, job, observed);

    let cause = if let Some(outdated) = describe_old_template(cron_job, job) {
        finding.remedy = Some("Delete the Job, so that the next run uses the current template.");
        outdated
    } else if skip_severity > Severity::Ok {
        finding.remedy.get_or_insert("If it hangs, delete the Job, and set activeDeadlineSeconds.");
        format!("Job {:?} outlasts the schedule", job.name())
    } else {
        return finding;
    };

    finding.text =
        format!("{}; {cause}, and concurrencyPolicy Forbid starts no other run until it ends", finding.text);
    finding.severity = finding.severity.max(skip_severity).max(Severity::Info);
    finding
}

/// Rates the runs that were skipped while `job` was active. Returns [`Severity::Ok`] if there were none.
fn rate_skipped_runs(cron_job: &CronJob, job: &Job, observed: &Observed) -> Severity {
    let last_skip = observed.last_event(cron_job, &["JobAlreadyActive"]);
    let has_skipped = last_skip.is_some_and(|event| is_before(job.created(), event.last_seen()));
    if !has_skipped {
        return Severity::Ok;
    }

    let has_succeeded_before = cron_job.status().last_successful_time.is_some();
    let is_overdue = observed.age(job.created()).is_some_and(|age| age >= OVERRUN_SECONDS);
    if has_succeeded_before && !is_overdue { Severity::Info } else { Severity::Warning }
}

/// Returns `None` if the Job has the CronJob's current template.
fn describe_old_template(cron_job: &CronJob, job: &Job) -> Option<String> {
    let current = cron_job.spec().job_template.spec.as_ref()?;
    let differences = Differences::of_templates(&current.template, &job.spec().template);
    if differences.is_empty() {
        return None;
    }
    Some(format!("Job {:?} has an old template{}", job.name(), differences.suffix()))
}

/// Finds a run after the last Job that did not start.
fn not_started(cron_job: &CronJob, last_run: Option<Timestamp>, observed: &Observed) -> Option<Finding> {
    if let Some(failure) = observed.last_event(cron_job, &CREATE_FAILURES)
        && is_before(last_run, failure.last_seen())
    {
        return Some(Finding::error("its Job cannot be created").detail(failure.explanation()));
    }

    let missed = observed.last_event(cron_job, &["MissSchedule"])?;
    if !is_before(last_run, missed.last_seen()) {
        return None;
    }

    let deadline = match cron_job.spec().starting_deadline_seconds {
        Some(seconds) => seconds.to_string(),
        None => "null".to_owned(),
    };
    let finding =
        Finding::warning(format!("a run did not start within startingDeadlineSeconds ({deadline})"));
    Some(finding.detail(missed.explanation()).remedy("Raise or remove startingDeadlineSeconds."))
}

fn diagnose_last_run(job: &Job, observed: &Observed) -> Finding {
    let mut finding = job::diagnose(job, observed).about(job.link());
    finding.text = format!("in its last run, {}", finding.text);

    // Otherwise a healthy CronJob would have a warning at the start of each run.
    if finding.severity == Severity::Warning && job::is_new(job, observed) {
        finding.severity = Severity::Info;
    }
    finding
}

/// Finds a failure of the last finished run. A run in progress says little if that one had the same template.
fn earlier_failure(cron_job: &CronJob, runs: &[&Job], observed: &Observed) -> Option<Finding> {
    let (last, earlier) = runs.split_last()?;
    if job::has_finished(last) {
        return None;
    }

    let job = earlier.iter().rfind(|job| job::has_finished(job))?;
    let finding = job::diagnose(job, observed).about(job.link());
    if finding.severity != Severity::Error || describe_old_template(cron_job, job).is_some() {
        return None;
    }
    Some(Finding { text: format!("in its last finished run, {}", finding.text), ..finding })
}

/// Finds that each run is deleted for the next one before it can finish.
fn always_replaced(cron_job: &CronJob, observed: &Observed) -> Option<Finding> {
    if cron_job.spec().concurrency_policy.as_deref() != Some("Replace") {
        return None;
    }

    // The history limit deletes Jobs too, but only those that the controller saw finish.
    let has_deleted = observed.last_event(cron_job, &["SuccessfulDelete"]).is_some();
    let has_finished = observed.last_event(cron_job, &["SawCompletedJob"]).is_some();
    if !has_deleted || has_finished {
        return None;
    }

    let text = "no recent run has finished, since concurrencyPolicy Replace deletes each for the next";
    Some(Finding::warning(text).remedy("Make the schedule longer than a run, or use the policy Forbid."))
}

fn overlapping(cron_job: &CronJob, runs: &[&Job]) -> Option<Finding> {
    let active = runs.iter().filter(|job| !job::has_finished(job)).count();
    if active <= 1 {
        return None;
    }

    let text =
        format!("{active} runs overlap, since they outlast the schedule {:?}", cron_job.spec().schedule);
    Some(
        Finding::info(text)
            .remedy("Unless that is intended, set concurrencyPolicy or activeDeadlineSeconds."),
    )
}

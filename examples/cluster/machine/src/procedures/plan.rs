//! Executes the steps of a procedure, or prints them in a dry run.

use std::fmt::Display;

use kube_cluster_compose::Failure;
use kube_cluster_programs::activity::Activity;
use kube_cluster_programs::progress::Progress;

/// Applies `steps` in order, and stops at the first error. Each step displays as an imperative phrase, such as "drain the node".
pub(crate) async fn execute<S: Display>(
    steps: Vec<S>,
    dry_run: bool,
    mut apply: impl AsyncFnMut(S) -> Result<(), Failure>,
) -> Result<(), Failure> {
    if dry_run {
        Progress::new().say(&describe(&steps));
        return Ok(());
    }
    let count = steps.len();
    for (step, number) in steps.into_iter().zip(1..) {
        tracing::debug!("next step: {step}");
        let _activity = Activity::start(format!("step {number} of {count}: {step}"));
        apply(step).await?;
    }
    Ok(())
}

fn describe(steps: &[impl Display]) -> String {
    let heading = if steps.is_empty() {
        "dry run: there is nothing to do"
    } else {
        "dry run: nothing was changed; the steps would be"
    };
    steps
        .iter()
        .zip(1..)
        .fold(heading.to_owned(), |text, (step, number)| format!("{text}\n  {number}. {step}"))
}

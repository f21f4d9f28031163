//! Contract suites: lists of named checks, from which the implementer of a trait selects.
//!
//! Each check starts from an empty implementation and leaves it empty, so any selection works. A run panics with the
//! name and the rule of each failed check, and so does a selection that names no check. On one harness, only a suite
//! with a cleanup function continues after a failure.

mod deadline;
#[cfg(test)]
mod tests;

use std::fmt;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;

pub use crate::suite;

const DEFAULT_TIMEOUT: Duration = Duration::from_mins(5);
const STOPPED: &str = "the remaining checks did not run";

/// One conformance check, which reaches the implementation through the harness `H` and fails by panicking.
pub type Check<H> = for<'a> fn(&'a H) -> BoxFuture<'a, ()>;

/// A list of named conformance checks, which run in order, each with a [timeout](Self::with_timeout).
///
/// An implementation that lacks a capability skips its checks:
/// ```
/// # #[tokio::main(flavor = "current_thread")]
/// # async fn main() -> Result<(), Box<dyn std::error::Error>> {
/// # async fn reads(_: &()) {}
/// # async fn leases(_: &()) { panic!("not supported") }
/// # let checks = kube_shared_base::contract::suite![reads, leases];
/// # let harness = ();
/// assert_eq!(checks.names(), ["reads", "leases"]);
/// checks.skip(&["leases"]).run(&harness).await;
/// # Ok(())
/// # }
/// ```
#[must_use]
pub struct Suite<H: ?Sized> {
    checks: Vec<NamedCheck<H>>,
    cleanup: Option<Check<H>>,
    timeout: Duration,
}

struct NamedCheck<H: ?Sized> {
    name: &'static str,
    /// Empty if the name and the check's own messages state the rule.
    rule: &'static str,
    run: Check<H>,
}

/// Builds a [`Suite`] from async functions that take a reference to the harness. Each check is named after
/// its path as written, and may be followed by the rule that it checks: `suite![reads => "a read sees every write"]`.
#[macro_export]
macro_rules! suite {
    ($($first:ident $(:: $rest:ident)* $(=> $rule:literal)?),+ $(,)?) => {
        $crate::contract::Suite::default()$(.with_rule(
            concat!(stringify!($first) $(, "::", stringify!($rest))*),
            concat!($($rule)?),
            |harness| Box::pin($first $(:: $rest)*(harness)),
        ))+
    };
}

impl<H: ?Sized> Suite<H> {
    /// Adds a named check to the suite.
    pub fn with(self, name: &'static str, check: Check<H>) -> Self {
        self.with_rule(name, "", check)
    }

    /// Adds a named check whose every failure states `rule`, even one that has no message of its own, such as a timeout.
    pub fn with_rule(mut self, name: &'static str, rule: &'static str, check: Check<H>) -> Self {
        self.checks.push(NamedCheck { name, rule, run: check });
        self
    }

    /// Sets the time allowed for each check, each cleanup and making each harness. The default is 5 minutes, unless the
    /// suite has its own. A timeout ends the run, since the remaining checks would probably wait as long.
    ///
    /// A paused clock jumps ahead while an implementation waits for a thread or a socket. So when it reaches the
    /// deadline, it goes on at the speed of real time, and the check fails once nothing has woken it for 10 seconds, or
    /// the timeout has passed in real time too.
    pub fn with_timeout(self, timeout: Duration) -> Self {
        Self { timeout, ..self }
    }

    /// Sets the function that removes what a failed check has left behind, so that [`run`](Self::run) can
    /// continue with the next check.
    pub fn with_cleanup(self, cleanup: Check<H>) -> Self {
        Self { cleanup: Some(cleanup), ..self }
    }

    /// Returns the names of the checks. `group::check` belongs to the group `group`.
    pub fn names(&self) -> Vec<&'static str> {
        self.checks.iter().map(|check| check.name).collect()
    }

    /// Keeps only the selected checks and groups.
    ///
    /// # Panics
    /// Panics if a name matches no check or group in the suite.
    pub fn only(self, selected: &[&str]) -> Self {
        self.select(selected, Selection::Keep)
    }

    /// Removes the selected checks and groups.
    ///
    /// # Panics
    /// Panics if a name matches no check or group in the suite.
    pub fn skip(self, selected: &[&str]) -> Self {
        self.select(selected, Selection::Remove)
    }

    /// Runs the checks in order on one harness.
    ///
    /// # Panics
    /// Panics with the name, message and rule of each failing check. Without a working
    /// [cleanup](Self::with_cleanup) it stops at the first, whose leftovers would fail the others.
    pub async fn run(&self, harness: &H) {
        let mut failures = Vec::new();
        for check in &self.checks {
            let Err(failure) = self.attempt((check.run)(harness)).await else { continue };
            failures.push(check.describe(&failure));

            // The cleanup also follows a timeout, since a check may have left something on the host.
            let Some(cleanup) = self.cleanup else { break };
            if let Err(failure) = self.attempt(cleanup(harness)).await {
                failures.push(format!("check cleanup failed: {failure}; {STOPPED}"));
                break;
            }
            if let Failure::TimedOut(_) = failure {
                failures.push(STOPPED.into());
                break;
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    /// Runs each check on a new harness.
    ///
    /// # Panics
    /// Panics with the name, message and rule of each failing check.
    pub async fn run_each(&self, make: impl AsyncFn() -> H)
    where
        H: Sized,
    {
        let mut failures = Vec::new();
        for check in &self.checks {
            let harness = match self.attempt(make()).await {
                Ok(harness) => harness,
                Err(failure) => {
                    failures
                        .push(format!("making the harness of {} failed: {failure}; {STOPPED}", check.name));
                    break;
                }
            };

            let Err(failure) = self.attempt((check.run)(&harness)).await else { continue };
            failures.push(check.describe(&failure));
            if let Failure::TimedOut(_) = failure {
                failures.push(STOPPED.into());
                break;
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    fn select(mut self, selectors: &[&str], selection: Selection) -> Self {
        let names = self.names();
        for selector in selectors {
            assert!(names.iter().any(|name| selects(selector, name)), "no check {selector:?} in {names:?}");
        }

        self.checks.retain(|check| {
            let is_selected = selectors.iter().any(|selector| selects(selector, check.name));
            match selection {
                Selection::Keep => is_selected,
                Selection::Remove => !is_selected,
            }
        });
        self
    }

    /// Runs `work` until it ends, panics or times out.
    async fn attempt<T>(&self, work: impl Future<Output = T>) -> Result<T, Failure> {
        match deadline::within(self.timeout, AssertUnwindSafe(work).catch_unwind()).await {
            Some(Ok(output)) => Ok(output),
            Some(Err(payload)) => Err(Failure::Panicked(panic_message(&*payload))),
            None => Err(Failure::TimedOut(self.timeout)),
        }
    }
}

impl<H: ?Sized> Default for Suite<H> {
    fn default() -> Self {
        Self { checks: Vec::new(), cleanup: None, timeout: DEFAULT_TIMEOUT }
    }
}

impl<H: ?Sized> fmt::Debug for Suite<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

impl<H: ?Sized> NamedCheck<H> {
    fn describe(&self, failure: &Failure) -> String {
        let Self { name, rule, .. } = self;
        if rule.is_empty() {
            format!("check {name} failed: {failure}")
        } else {
            format!("check {name} failed: {failure}\n  rule: {rule}")
        }
    }
}

#[derive(Clone, Copy, PartialEq)]
enum Selection {
    Keep,
    Remove,
}

enum Failure {
    Panicked(String),
    TimedOut(Duration),
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Panicked(message) => f.write_str(message),
            Self::TimedOut(timeout) => {
                write!(f, "it did not finish within {timeout:?} (`Suite::with_timeout` changes that)")
            }
        }
    }
}

/// Returns the message of a panic, whose payload is a `&str` for a literal and a `String` if it was formatted.
fn panic_message(payload: &(dyn std::any::Any + Send)) -> String {
    if let Some(literal) = payload.downcast_ref::<&str>() {
        return (*literal).to_owned();
    }
    payload.downcast_ref::<String>().cloned().unwrap_or_default()
}

/// Whether `selector` is the check `name` or one of its groups.
fn selects(selector: &str, name: &str) -> bool {
    name.strip_prefix(selector).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

//! Contract suites: lists of named checks, from which the implementer of a trait selects.
//!
//! Each check starts from an empty implementation and leaves it empty, so any selection works. A run panics with the
//! name of each failed check, and so does a selection that names no check. On one harness, only a suite with a cleanup
//! function continues after a failure.

use std::fmt;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use futures::future::BoxFuture;

pub use crate::suite;

/// One conformance check, which reaches the implementation through the harness `H` and fails by panicking.
pub type Check<H> = for<'a> fn(&'a H) -> BoxFuture<'a, ()>;

/// A list of named conformance checks, which run in order.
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
    checks: Vec<(&'static str, Check<H>)>,
    cleanup: Option<Check<H>>,
}

/// Builds a [`Suite`] from async functions that take a reference to the harness. Each check is named after
/// its path as written.
#[macro_export]
macro_rules! suite {
    ($($first:ident $(:: $rest:ident)*),+ $(,)?) => {
        $crate::contract::Suite::default()$(.with(
            concat!(stringify!($first) $(, "::", stringify!($rest))*),
            |harness| Box::pin($first $(:: $rest)*(harness)),
        ))+
    };
}

impl<H: ?Sized> Suite<H> {
    /// Adds a named check to the suite.
    pub fn with(mut self, name: &'static str, check: Check<H>) -> Self {
        self.checks.push((name, check));
        self
    }

    /// Sets the function that removes what a failed check has left behind, so that [`run`](Self::run) can
    /// continue with the next check.
    pub fn with_cleanup(self, cleanup: Check<H>) -> Self {
        Self { cleanup: Some(cleanup), ..self }
    }

    /// Returns the names of the checks. `group::check` belongs to the group `group`.
    pub fn names(&self) -> Vec<&'static str> {
        self.checks.iter().map(|(name, _)| *name).collect()
    }

    /// Keeps only the selected checks and groups.
    ///
    /// # Panics
    /// Panics if a name matches no check or group in the suite.
    pub fn only(self, selected: &[&str]) -> Self {
        self.partition(selected).0
    }

    /// Removes the selected checks and groups.
    ///
    /// # Panics
    /// Panics if a name matches no check or group in the suite.
    pub fn skip(self, selected: &[&str]) -> Self {
        self.partition(selected).1
    }

    /// Runs the checks in order on one harness.
    ///
    /// # Panics
    /// Panics with the name and message of each failing check. Without a working
    /// [cleanup](Self::with_cleanup) it stops at the first, whose leftovers would fail the others.
    pub async fn run(&self, harness: &H) {
        let mut failures = Vec::new();
        for (name, check) in &self.checks {
            let Some(failure) = run(name, check(harness)).await else { continue };
            failures.push(failure);
            let Some(cleanup) = self.cleanup else { break };
            if let Some(failure) = run("cleanup", cleanup(harness)).await {
                failures.push(format!("{failure}; the remaining checks did not run"));
                break;
            }
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    /// Runs each check on a new harness.
    ///
    /// # Panics
    /// Panics with the name and message of each failing check.
    pub async fn run_each(&self, make: impl AsyncFn() -> H)
    where
        H: Sized,
    {
        let mut failures = Vec::new();
        for (name, check) in &self.checks {
            failures.extend(run(name, check(&make().await)).await);
        }
        assert!(failures.is_empty(), "{}", failures.join("\n"));
    }

    /// Splits the suite into the selected checks and the rest.
    fn partition(self, selected: &[&str]) -> (Self, Self) {
        let names = self.names();
        for selector in selected {
            assert!(names.iter().any(|name| selects(selector, name)), "no check {selector:?} in {names:?}");
        }
        let is_selected = |name: &str| selected.iter().any(|selector| selects(selector, name));
        let (matching, rest_of_suite) = self.checks.into_iter().partition(|(name, _)| is_selected(name));
        (
            Self { checks: matching, cleanup: self.cleanup },
            Self { checks: rest_of_suite, cleanup: self.cleanup },
        )
    }
}

impl<H: ?Sized> Default for Suite<H> {
    fn default() -> Self {
        Self { checks: Vec::new(), cleanup: None }
    }
}

impl<H: ?Sized> fmt::Debug for Suite<H> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.names()).finish()
    }
}

fn selects(selector: &str, name: &str) -> bool {
    name.strip_prefix(selector).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
}

/// Runs a check and returns its failure.
async fn run(name: &str, check: BoxFuture<'_, ()>) -> Option<String> {
    let panic = AssertUnwindSafe(check).catch_unwind().await.err()?;
    let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
    Some(format!("check {name} failed: {}", message.unwrap_or_default()))
}

#[cfg(test)]
mod tests {
    async fn is_odd(number: &u8) {
        assert!(number % 2 == 1, "{number} is even");
    }

    #[tokio::test]
    #[should_panic(expected = "check is_odd failed: 2 is even")]
    async fn suite_failure_names_failing_check() {
        suite![is_odd].run(&2).await;
    }

    #[test]
    #[should_panic(expected = r#"no check "is_o" in ["is_odd"]"#)]
    fn suite_panics_on_unknown_check_name() {
        let _ = suite![is_odd].skip(&["is_o"]);
    }
}

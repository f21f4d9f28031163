#![doc = include_str!("../README.md")]

use std::fmt;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use futures::future::BoxFuture;

/// One conformance check, which reaches the implementation through the harness `H` and fails by panicking.
pub type Check<H> = for<'a> fn(&'a H) -> BoxFuture<'a, ()>;

/// A list of named conformance checks, which run in order.
#[must_use]
pub struct Suite<H: ?Sized>(Vec<(&'static str, Check<H>)>);

/// Builds a [`Suite`] from async functions that take a reference to the harness. Each check is named after
/// its path as written.
#[macro_export]
macro_rules! suite {
    ($($first:ident $(:: $rest:ident)*),+ $(,)?) => {
        $crate::Suite::default()$(.with(
            concat!(stringify!($first) $(, "::", stringify!($rest))*),
            |harness| Box::pin($first $(:: $rest)*(harness)),
        ))+
    };
}

impl<H: ?Sized> Suite<H> {
    /// Adds a named check to the suite.
    pub fn with(mut self, name: &'static str, check: Check<H>) -> Self {
        self.0.push((name, check));
        self
    }

    /// Returns the names of the checks. `group::check` belongs to the group `group`.
    pub fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|(name, _)| *name).collect()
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
    /// Panics at the first failing check, with its name in the message.
    pub async fn run(&self, harness: &H) {
        for (name, check) in &self.0 {
            run(name, check(harness)).await;
        }
    }

    /// Runs each check on a new harness.
    ///
    /// # Panics
    /// Panics at the first failing check, with its name in the message.
    pub async fn run_each(&self, make: impl AsyncFn() -> H)
    where
        H: Sized,
    {
        for (name, check) in &self.0 {
            run(name, check(&make().await)).await;
        }
    }

    /// Splits the suite into the selected checks and the rest.
    fn partition(self, selected: &[&str]) -> (Self, Self) {
        let names = self.names();
        for selector in selected {
            assert!(names.iter().any(|name| selects(selector, name)), "no check {selector:?} in {names:?}");
        }
        let is_selected = |name: &str| selected.iter().any(|selector| selects(selector, name));
        let (matching, rest_of_suite) = self.0.into_iter().partition(|(name, _)| is_selected(name));
        (Self(matching), Self(rest_of_suite))
    }
}

impl<H: ?Sized> Default for Suite<H> {
    fn default() -> Self {
        Self(Vec::new())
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

async fn run(name: &str, check: BoxFuture<'_, ()>) {
    if let Err(panic) = AssertUnwindSafe(check).catch_unwind().await {
        let message = panic.downcast_ref::<String>().map(String::as_str).or(panic.downcast_ref().copied());
        panic!("check {name} failed: {}", message.unwrap_or_default());
    }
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

#![doc = include_str!("../README.md")]

use std::fmt;
use std::panic::AssertUnwindSafe;

use futures::FutureExt;
use futures::future::BoxFuture;

/// One check of an implementation, which it reaches through the harness `H`. It fails by panicking.
pub type Check<H> = for<'a> fn(&'a H) -> BoxFuture<'a, ()>;

/// Named checks, in the order in which they run.
#[must_use]
pub struct Suite<H: ?Sized>(Vec<(&'static str, Check<H>)>);

/// A [`Suite`] of async functions that take a reference to the harness. Their paths, as written, are their names.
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
    /// Adds a check.
    pub fn with(mut self, name: &'static str, check: Check<H>) -> Self {
        self.0.push((name, check));
        self
    }

    /// The names of the checks. `group::check` belongs to the group `group`.
    pub fn names(&self) -> Vec<&'static str> {
        self.0.iter().map(|(name, _)| *name).collect()
    }

    /// Keeps these checks and groups.
    ///
    /// # Panics
    /// When one of them is not in the suite.
    pub fn only(self, selected: &[&str]) -> Self {
        self.partition(selected).0
    }

    /// Leaves out these checks and groups.
    ///
    /// # Panics
    /// When one of them is not in the suite.
    pub fn skip(self, selected: &[&str]) -> Self {
        self.partition(selected).1
    }

    /// Runs the checks, one after the other.
    ///
    /// # Panics
    /// At the first check that fails, with its name.
    pub async fn run(&self, harness: &H) {
        for (name, check) in &self.0 {
            run(name, check(harness)).await;
        }
    }

    /// Runs each check on a new harness.
    ///
    /// # Panics
    /// At the first check that fails, with its name.
    pub async fn run_each(&self, make: impl AsyncFn() -> H)
    where
        H: Sized,
    {
        for (name, check) in &self.0 {
            run(name, check(&make().await)).await;
        }
    }

    /// The selected checks, and the others.
    fn partition(self, selected: &[&str]) -> (Self, Self) {
        let names = self.names();
        for wanted in selected {
            assert!(names.iter().any(|name| selects(wanted, name)), "no check {wanted:?} in {names:?}");
        }
        let is_selected = |name: &str| selected.iter().any(|wanted| selects(wanted, name));
        let (taken, left) = self.0.into_iter().partition(|(name, _)| is_selected(name));
        (Self(taken), Self(left))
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

fn selects(wanted: &str, name: &str) -> bool {
    name.strip_prefix(wanted).is_some_and(|rest| rest.is_empty() || rest.starts_with("::"))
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
    async fn a_failure_names_its_check() {
        suite![is_odd].run(&2).await;
    }

    #[test]
    #[should_panic(expected = r#"no check "is_o" in ["is_odd"]"#)]
    fn a_misspelled_name_is_refused() {
        let _ = suite![is_odd].skip(&["is_o"]);
    }
}

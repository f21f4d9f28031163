//! Runs one seeded simulation of a standalone or replicated store.

use std::sync::Arc;

use kube_cluster::Failure;
use kube_store::MemoryStore;
use kube_store::internal::simulation::{Settings, SingleStoreEnvironment, exercise, run};

/// Runs random writes, reads, watches and compactions against a store, and checks the results against the history.
///
/// # Errors
/// Returns the violated invariant.
pub(crate) fn store(seed: u64, steps: usize) -> Result<(), Failure> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_time().build()?;
    runtime.block_on(async {
        let store = Arc::new(MemoryStore::new());
        exercise(seed, steps, &mut SingleStoreEnvironment(store)).await?;
        Ok(())
    })
}

/// Simulates a Raft cluster under injected faults.
///
/// # Errors
/// Returns the violated invariant and the trace that led to it.
pub(crate) fn replicated(seed: u64, settings: &Settings) -> Result<(), Failure> {
    match run(seed, settings) {
        Ok(_) => Ok(()),
        Err(violation) => Err(format!("{violation}\n{}", violation.trace.join("\n")).into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn store_simulations_pass_for_first_seeds() {
        for seed in 0..20 {
            store(seed, 300).unwrap();
            replicated(seed, &Settings::default()).unwrap();
        }
    }
}

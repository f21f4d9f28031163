//! Reads a cluster dump, as printed by `kubectl get -o yaml` or `-o json`. `docs/operating/capacity.md` lists the kinds.

use std::io::Read;
use std::path::Path;

use kube_cluster::Failure;
use kube_sched::Simulation;
use kube_sched::simulation::Objects;

/// Loads a dump from a file, or from stdin if `path` is `-`, to predict what the scheduler of that cluster would do.
pub(crate) fn load(path: &Path) -> Result<Simulation, Failure> {
    let mut contents = Vec::new();
    if path == Path::new("-") {
        std::io::stdin().read_to_end(&mut contents)?;
    } else {
        contents = std::fs::read(path).map_err(|error| format!("{}: {error}", path.display()))?;
    }

    let mut objects = Objects::default();
    objects.read(contents)?;
    Ok(Simulation::load(&objects)?.with_live_sampling())
}

/// Prints an answer, and what the simulation could not model.
pub(crate) fn print(lines: &[String], simulation: &Simulation) {
    for line in lines {
        println!("{line}");
    }
    for warning in simulation.warnings() {
        println!("warning: {warning}");
    }
}

/// A small cluster: a tainted control plane node, two workers with a local disk each, and various kinds of pods.
#[cfg(test)]
pub(crate) fn sample() -> Simulation {
    Simulation::from_yaml(include_str!("sample.json")).unwrap()
}

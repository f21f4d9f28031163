//! Compares the end state and the history of a run with those of the clean run.

#[cfg(test)]
mod harm_tests;
#[cfg(test)]
mod tests;

use std::collections::BTreeSet;

use super::State;
use super::disruptions::Disruptions;
use super::fields::IgnoreRules;
use super::lifecycle::{Caches, Lifecycles};
use super::random::{RandomValues, Strings};
use super::reverts::Reverts;
use super::snapshot::{Difference, Snapshot, normalize_key};
use super::state::{CLAIMS, ObjectKey, uid};

/// Resources in which built-in components keep history or allocations. They are compared only if the operator
/// itself writes them.
const DERIVED_RESOURCES: [&str; 7] = [
    "controllerrevisions.apps",
    "csinodes.storage.k8s.io",
    "endpoints",
    "endpointslices.discovery.k8s.io",
    "ipaddresses.networking.k8s.io",
    "nodes",
    "replicasets.apps",
];

/// The end state of the clean run, and the parts of it that other clean runs have shown to be random.
#[derive(Debug)]
pub(super) struct Baseline<'a> {
    state: &'a State,
    rules: &'a IgnoreRules,
    /// The resources that the operator writes.
    written: BTreeSet<String>,
    /// The normalized keys of the clean run that other clean runs lack.
    random_keys: BTreeSet<ObjectKey>,
    /// The resource and the constant name prefix of objects that the operator names at random.
    random_prefixes: BTreeSet<(String, String)>,
    random_values: Option<RandomValues>,
    /// The [locations](Difference::location) that differ between clean runs.
    pub(super) unstable: BTreeSet<String>,
}

impl<'a> Baseline<'a> {
    pub(super) fn new(state: &'a State, rules: &'a IgnoreRules, written: BTreeSet<String>) -> Self {
        Self {
            state,
            rules,
            written,
            random_keys: BTreeSet::new(),
            random_prefixes: BTreeSet::new(),
            random_values: None,
            unstable: BTreeSet::new(),
        }
    }

    /// Learns from the end state of another clean run which names and fields are random.
    pub(super) fn calibrate(&mut self, other: &State) {
        let resources = self.compared_resources(other);
        self.learn_random_names(other, &resources);

        if self.random_values.is_none() {
            let ours = Strings::new(self.state, &resources, self.rules);
            let theirs = Strings::new(other, &resources, self.rules);
            self.random_values = Some(RandomValues::learn(&ours, &theirs));
        }

        // Both runs are clean, so no perturbation can be blamed for what still differs.
        let mut differences = self.snapshot_differences(other);
        differences.extend(self.history_differences(other, Caches::Current));
        self.unstable.extend(differences.iter().map(Difference::location));
    }

    /// Treats a name as random if the other clean run lacks it, and has another name of the same resource instead.
    fn learn_random_names(&mut self, other: &State, resources: &BTreeSet<&str>) {
        let our_snapshot = Snapshot::new(self.state, resources, &self.state.generated, self.rules);
        let their_snapshot = Snapshot::new(other, resources, &other.generated, self.rules);
        let ours = our_snapshot.keys();
        let theirs = their_snapshot.keys();

        for key in ours.difference(&theirs) {
            let counterparts = theirs.difference(&ours).filter(|other| other.resource == key.resource);
            if let Some(prefix) = counterparts.map(|other| common_prefix(&key.name, &other.name)).max() {
                self.random_keys.insert((*key).clone());
                self.random_prefixes.insert((key.resource.clone(), prefix.to_owned()));
            }
        }
    }

    /// Returns the differences of a perturbed run's end state, most important first.
    pub(super) fn differences(&self, actual: &State, caches: Caches) -> Vec<Difference> {
        let mut differences = self.snapshot_differences(actual);
        if !self.rules.ignores_resource(CLAIMS) {
            differences.extend(self.deleted_claims(actual));
        }
        differences.extend(self.history_differences(actual, caches));

        differences.retain(|difference| !self.unstable.contains(&difference.location()));
        differences.sort();
        differences.dedup();
        differences
    }

    /// Returns the PVCs that the clean run keeps and `actual` has deleted.
    fn deleted_claims(&self, actual: &State) -> Vec<Difference> {
        let mut differences = Vec::new();
        for (key, claim) in self.state.entries(CLAIMS) {
            // Both runs have the same seed, so a PVC that was created before the perturbation has the same UID.
            if actual.deleted_claims.contains(&(key.clone(), uid(claim).to_owned())) {
                differences.push(Difference::DeletedClaim(key.clone()));
            }
        }
        differences
    }

    fn history_differences(&self, actual: &State, caches: Caches) -> Vec<Difference> {
        let resources = self.compared_resources(actual);
        let expected = Lifecycles::new(self.state, &resources);
        let mut differences = expected.differences(self.state, &Lifecycles::new(actual, &resources), caches);

        if let Some(random_values) = &self.random_values {
            differences.extend(random_values.differences(&Strings::new(actual, &resources, self.rules)));
        }
        differences.extend(self.disruptions(actual));
        if caches != Caches::Rewound {
            differences.extend(self.reverts(actual, resources));
        }
        differences
    }

    fn disruptions(&self, actual: &State) -> Vec<Difference> {
        let expected = Disruptions::new(self.state, self.rules);
        let actual = Disruptions::new(actual, self.rules);
        let mut differences = expected.excess(self.state, &actual);

        // The pace of a built-in controller's rollout is not the operator's doing.
        if self.written.contains("pods") {
            differences.extend(expected.shortages(&actual));
        }
        differences
    }

    fn reverts(&self, actual: &State, mut resources: BTreeSet<&str>) -> Vec<Difference> {
        resources.retain(|resource| self.written.contains(*resource));
        let expected = Reverts::new(self.state, &resources, self.rules);
        expected.excess(self.state, &Reverts::new(actual, &resources, self.rules))
    }

    fn snapshot_differences(&self, actual: &State) -> Vec<Difference> {
        let resources = self.compared_resources(actual);
        self.snapshot(self.state, &resources).differences(&self.snapshot(actual, &resources))
    }

    /// Returns the resources that changed in either run. All others are still as in a new cluster.
    fn compared_resources<'s>(&self, other: &'s State) -> BTreeSet<&'s str>
    where
        'a: 's,
    {
        let changed = self.state.changed.iter().chain(&other.changed);
        changed.map(String::as_str).filter(|resource| self.is_compared(resource)).collect()
    }

    fn is_compared(&self, resource: &str) -> bool {
        !self.rules.ignores_resource(resource)
            && (!DERIVED_RESOURCES.contains(&resource) || self.written.contains(resource))
    }

    /// Normalizes a state, treating the operator's random names like generated ones.
    fn snapshot(&self, state: &State, resources: &BTreeSet<&str>) -> Snapshot {
        let mut generated = state.generated.clone();
        for (resource, prefix) in &self.random_prefixes {
            // A fixed name may have the same prefix as the random ones, and must stay distinct from them.
            let clean =
                self.state.entries(resource).map(|(key, _)| normalize_key(key, &self.state.generated));
            let stable: BTreeSet<_> = clean.filter(|key| !self.random_keys.contains(key)).collect();

            for (key, _) in state.entries(resource) {
                let normalized = normalize_key(key, &state.generated);
                if normalized.name.starts_with(prefix) && !stable.contains(&normalized) {
                    generated.insert(&key.name, format!("{prefix}*"));
                }
            }
        }
        Snapshot::new(state, resources, &generated, self.rules)
    }
}

/// Returns the common prefix of two names, up to and including its last hyphen.
fn common_prefix<'a>(name: &'a str, other: &str) -> &'a str {
    let prefixes = name.match_indices('-').map(|(index, _)| &name[..=index]);
    prefixes.take_while(|prefix| other.starts_with(prefix)).last().unwrap_or_default()
}

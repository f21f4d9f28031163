//! Keeps the `APIService` objects of what this server answers itself.

use std::collections::{BTreeMap, HashSet};
use std::sync::Weak;
use std::time::Duration;

use futures::future::join_all;
use kube_api_kinds::apply::Live;
use kube_api_kinds::kinds::Part;
use kube_api_schema::decode::Decoded;
use kube_api_schema::error::{Error, Result};
use kube_api_storage::request::DeleteOptions;
use kube_api_storage::user::User;
use serde_json::{Value, json};
use tokio::sync::watch;

use super::registered::{LABEL, Registered};
use super::{GROUP, PLURAL, status};
use crate::catalog::Catalog;
use crate::catalog::aggregated::priority;
use crate::catalog::aggregated::priority::Priority;
use crate::catalog::view::View;
use crate::registry::own_options;
use crate::registry::{Registry, Subject};

/// How long to wait after something could not be written.
const RETRY: Duration = Duration::from_secs(1);

/// One that there should be.
#[derive(Debug, Clone, PartialEq)]
struct Wanted {
    /// Whether it is made anew and corrected whenever somebody changes it, and not just when the server starts.
    always: bool,
    spec: Value,
}

/// What to do about one.
#[derive(Debug, Clone, PartialEq)]
enum Step {
    Create(Wanted),
    Correct(Value),
    /// By its uid.
    Delete(String),
    /// Says that it is available.
    Settle,
}

/// Goes on until the registry is gone.
pub(super) async fn run(
    registry: Weak<Registry>,
    mut known: View<Vec<Registered>>,
    mut changes: watch::Receiver<()>,
) {
    let (mut seen, mut is_first) = (HashSet::new(), true);
    loop {
        let Some(registry) = registry.upgrade() else { return };
        let steps = steps(&wanted(&registry.catalog()), &known.get(), &seen, is_first);
        let written = steps.iter().map(|(name, step)| write(&registry, name, step));
        let failed: HashSet<String> = join_all(written).await.into_iter().flatten().collect();
        let done = wanted(&registry.catalog()).into_keys().filter(|name| !failed.contains(name));
        seen.extend(done);
        is_first &= !failed.is_empty();
        drop(registry);
        let pause = if failed.is_empty() { Duration::MAX } else { RETRY };
        let goes_on = tokio::select! {
            goes_on = known.changed() => goes_on,
            changed = changes.changed() => changed.is_ok(),
            () = tokio::time::sleep(pause) => true,
        };
        if !goes_on {
            return;
        }
    }
}

/// Those of everything that this server answers, by name.
fn wanted(catalog: &Catalog) -> BTreeMap<String, Wanted> {
    let own = catalog.kinds.iter().map(|kind| {
        let builtin = priority::builtin(&kind.group, &kind.version);
        (kind.group.as_ref(), kind.version.as_ref(), builtin.unwrap_or(priority::DEFINED), builtin.is_none())
    });
    let in_process = catalog.apis.iter().filter(|api| api.is_registered);
    let in_process = in_process.map(|api| (api.group.as_str(), api.version.as_str(), api.priority, false));
    let all = own.chain(in_process).filter(|(group, ..)| *group != GROUP);
    all.map(|(group, version, priority, always)| {
        (format!("{version}.{group}"), Wanted { always, spec: spec(group, version, priority) })
    })
    .collect()
}

fn spec(group: &str, version: &str, priority: Priority) -> Value {
    let mut spec = json!({
        "version": version, "groupPriorityMinimum": priority.group, "versionPriority": priority.version,
    });
    if !group.is_empty() {
        spec["group"] = group.into();
    }
    spec
}

/// What there is to do. What somebody deleted or changed stays so, except for the ones that are `always` as they should be; the others are
/// looked at once, when they are not among those `seen`. Where somebody named a Service, theirs counts, so that metrics from elsewhere can
/// take the place of those that come with the server.
fn steps(
    wanted: &BTreeMap<String, Wanted>,
    known: &[Registered],
    seen: &HashSet<String>,
    is_first: bool,
) -> Vec<(String, Step)> {
    let is_missing = |name: &String| !known.iter().any(|one| one.name == *name);
    let missing =
        wanted.iter().filter(|(name, one)| is_missing(name) && (one.always || !seen.contains(*name)));
    let create = missing.map(|(name, one)| (name.clone(), Step::Create(one.clone())));
    let others = known.iter().filter_map(|one| {
        let is_new = if wanted.contains_key(&one.name) { !seen.contains(&one.name) } else { is_first };
        let is_ours = one.managed == "true" || one.managed == "onstart" && is_new && !one.is_remote();
        let step = match wanted.get(&one.name) {
            None if is_ours => Step::Delete(one.uid.clone()),
            Some(wanted) if is_ours && wanted.spec != one.spec => Step::Correct(wanted.spec.clone()),
            _ if !one.is_remote() && !one.says("True", "Local", status::LOCAL) => Step::Settle,
            _ => return None,
        };
        Some((one.name.clone(), step))
    });
    create.chain(others).collect()
}

/// Returns the name if it has to be tried again.
async fn write(registry: &Registry, name: &str, step: &Step) -> Option<String> {
    match written(registry, name, step).await {
        // Somebody else was faster; what there is now comes back and is looked at.
        Ok(()) | Err(Error::AlreadyExists(_) | Error::Conflict { .. } | Error::NotFound(_)) => None,
        Err(error) => {
            tracing::warn!(name, %error, "failed to write APIService");
            Some(name.to_owned())
        }
    }
}

async fn written(registry: &Registry, name: &str, step: &Step) -> Result<()> {
    let subject = Subject::new(&registry.kind(GROUP, "v1", PLURAL)?, "", name, User::server());
    let options = own_options()?;
    match step {
        Step::Create(Wanted { always, spec }) => {
            let labels = json!({LABEL: if *always { "true" } else { "onstart" }});
            let object = json!({
                "kind": "APIService", "apiVersion": format!("{GROUP}/v1"), "metadata": {"name": name, "labels": labels},
                "spec": spec,
            });
            let body = Decoded { value: object, duplicates: Vec::new() };
            registry.create(&subject, body, &options).await.map(drop)
        }
        Step::Correct(spec) => {
            let make = |live: &Live| {
                let mut object = live.object.clone();
                object["spec"] = spec.clone();
                Ok(object.into())
            };
            registry.change(&subject, Part::Whole, &options, make).await.map(drop)
        }
        Step::Delete(uid) => {
            let options = DeleteOptions { uid: Some(uid.clone()), ..DeleteOptions::default() };
            registry.delete(&subject, &options).await.map(drop)
        }
        Step::Settle => status::write(registry, name, ["True", "Local", status::LOCAL]).await,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(always: bool) -> BTreeMap<String, Wanted> {
        let spec = spec("a", "v1", Priority { group: 1, version: 1 });
        BTreeMap::from([("v1.a".to_owned(), Wanted { always, spec })])
    }

    fn known(name: &str, managed: &str, more: Value) -> Registered {
        let mut spec = spec("a", "v1", Priority { group: 1, version: 1 });
        more.as_object().into_iter().flatten().for_each(|(key, value)| spec[key] = value.clone());
        let condition =
            json!({"type": "Available", "status": "True", "reason": "Local", "message": status::LOCAL});
        let labels = json!({LABEL: managed});
        Registered::new(&json!({
            "metadata": {"name": name, "uid": "u", "labels": labels}, "spec": spec, "status": {"conditions": [condition]},
        }))
    }

    #[test]
    fn what_people_change_stays_unless_a_definition_says_otherwise() {
        let (service, other) = (json!({"service": {"name": "s"}}), json!({"versionPriority": 7}));
        let wanted_spec = wanted(true)["v1.a"].spec.clone();
        let correct = Some(Step::Correct(wanted_spec));
        let delete = Some(Step::Delete("u".to_owned()));
        let create = |always| Some(Step::Create(wanted(always)["v1.a"].clone()));
        // Whether it is kept always, what there is, whether it was looked at before, and what is done.
        let cases = [
            (true, None, true, create(true)),
            (false, None, false, create(false)),
            (false, None, true, None),
            (true, Some(known("v1.a", "true", json!({}))), false, None),
            (true, Some(known("v1.a", "true", other.clone())), true, correct.clone()),
            (false, Some(known("v1.a", "onstart", other.clone())), false, correct),
            (false, Some(known("v1.a", "onstart", other.clone())), true, None),
            (false, Some(known("v1.a", "onstart", service)), false, None),
            (true, Some(known("v1.a", "", other)), false, None),
            (true, Some(known("v1.b", "true", json!({}))), true, delete.clone()),
            (true, Some(known("v1.b", "onstart", json!({}))), false, delete),
            (true, Some(known("v1.b", "onstart", json!({}))), true, None),
        ];
        for (always, known, was_seen, expected) in cases {
            let seen = HashSet::from([if was_seen { "v1.a" } else { "" }.to_owned()]);
            let is_about = |name: &str| known.as_ref().is_none_or(|known| known.name == name);
            let all: Vec<Registered> = known.iter().cloned().collect();
            let mut steps = steps(&wanted(always), &all, &seen, !was_seen);
            steps.retain(|(name, _)| is_about(name));
            assert_eq!(steps.pop().map(|(_, step)| step), expected, "{always} {known:?} {was_seen}");
        }
    }

    #[test]
    fn an_api_that_has_come_home_is_available() {
        let mut known = known("v1.a", "", json!({}));
        known.available["reason"] = "ServiceNotFound".into();
        let steps = steps(&wanted(false), &[known], &HashSet::new(), true);
        assert_eq!(steps, [("v1.a".to_owned(), Step::Settle)]);
    }
}

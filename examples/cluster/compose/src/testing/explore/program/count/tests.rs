use serde_json::json;

use super::*;
use crate::testing::explore::state::ObjectKey;

fn load(options: &str) -> Result<CountInvariant, Failure> {
    let entry = kube_api_values::yaml::from_str(&format!("{{count: {{kind: pods}}, {options}}}"))?;
    serde_json::from_value::<CountEntry>(entry)?.load("members", Path::new("."), 5)
}

/// Returns a state with the pods `ready`, `starting` and `terminating`.
fn state() -> State {
    let mut state = State::default();
    for (name, ready, deleted) in
        [("ready", "True", None), ("starting", "False", None), ("terminating", "True", Some("now"))]
    {
        let pod = json!({"metadata": {"name": name, "uid": name, "deletionTimestamp": deleted},
            "status": {"conditions": [{"type": "Ready", "status": ready}]}});
        state.apply(&ObjectKey::new("pods", "default", name), Some(pod.to_string().into()));
    }
    state
}

#[test]
fn count_invariant_applies_its_bounds_while_in_force() {
    let broken = |text: &str| Verdict::Broken(text.to_owned());
    let too_few = || broken("expected at least 3, found 2: ready, starting");

    for (options, phase, expected) in [
        ("atLeast: 2, atMost: 3", Phase::Waiting, Verdict::Holds),
        ("atLeast: 3", Phase::Waiting, Verdict::NotInForce),
        ("atLeast: 3", Phase::Started, too_few()),
        ("atLeast: 2, ready: true", Phase::Started, broken("expected at least 2, found 1: ready")),
        ("atMost: 2", Phase::Waiting, broken("expected at most 2, found 3: ready, starting, terminating")),
        ("atLeast: 3, fromStep: 3", Phase::Waiting, too_few()),
        ("atLeast: 3, fromStep: 4", Phase::Waiting, Verdict::NotInForce),
        ("atLeast: 3, untilStep: 3", Phase::Started, Verdict::NotInForce),
        ("atLeast: 3, while: {kind: pods, metadata: {name: ready}}", Phase::Waiting, too_few()),
        (
            "atLeast: 3, while: {kind: pods, metadata: {name: terminating}}",
            Phase::Started,
            Verdict::NotInForce,
        ),
    ] {
        assert_eq!(load(options).unwrap().check(&state(), 3, phase), expected, "{options}");
    }
}

#[test]
fn count_invariant_that_cannot_work_is_refused() {
    for (options, cause) in [
        ("ready: true", "expected atLeast"),
        ("atLeast: 3, atMost: 2", "atLeast is above atMost"),
        ("atLeast: 1, fromStep: 6", "there is no step 6"),
        ("atLeast: 1, fromStep: 2, untilStep: 2", "untilStep must be above fromStep"),
        ("atleast: 1", "unknown field `atleast`"),
    ] {
        let error = load(options).unwrap_err().to_string();
        assert!(error.contains(cause), "{options}: {error}");
    }
}

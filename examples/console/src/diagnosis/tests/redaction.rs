use super::*;

const VALUE: &str = "correct horse";

/// Returns the summary of a pod that ends for `reason`, and writes `value` everywhere. `secrets` is the answer to the
/// query for its Secret.
fn summarize_crash(reason: &str, value: &str, secrets: Option<Vec<Value>>) -> String {
    let exit = json!({"exitCode": 1, "reason": reason, "message": format!("exit {value}")});
    let status = json!({"name": "app", "containerID": "cri://1", "state": {"terminated": exit}});
    let pod = json!({
        "apiVersion": "v1", "kind": "Pod", "metadata": {"name": "web", "namespace": "shop"},
        "spec": {"containers": [{"name": "app", "envFrom": [{"secretRef": {"name": "db"}}]}]},
        "status": {"phase": "Failed", "containerStatuses": [status]},
    });
    let event = json!({"reason": "Unhealthy", "message": format!("Readiness probe failed: {value}")});
    // The second line is truncated in the middle of the value.
    let log = format!("cannot use {value}\n{}{value}\n", "- ".repeat(116));

    let object = Object::decode(&pod).unwrap();
    let mut observed = Observed::at(k8s_openapi::jiff::Timestamp::UNIX_EPOCH);
    loop {
        let summary = crate::summary::summarize(&object, &pod, &TraceOptions::default(), &observed);
        let queries = observed.objects.take_unanswered();
        let logs = observed.logs.take_unanswered();
        if queries.is_empty() && logs.is_empty() {
            return crate::body::to_json(&summary);
        }

        for query in queries {
            let objects = match query.kind.name {
                "Pod" => Some(vec![pod.clone()]),
                "Event" => Some(vec![event.clone()]),
                "Secret" => secrets.clone(),
                _ => None,
            };
            observed.add_objects(vec![(query, objects.map(|objects| Page { objects, is_truncated: false }))]);
        }
        observed.logs.extend(logs.into_iter().map(|it| (it, Some(log.clone()))));
    }
}

fn db_secret(value: &str) -> Vec<Value> {
    vec![json!({"kind": "Secret", "metadata": {"name": "db"}, "data": {"key": STANDARD.encode(value)}})]
}

#[test]
fn secret_is_redacted_in_log_termination_message_and_event() {
    for (value, start) in [(VALUE, "correct"), ("4821", "4821")] {
        let summary = summarize_crash("Error", value, Some(db_secret(value)));

        assert!(!summary.contains(start), "{summary}");
        for part in ["cannot use <redacted>", "exit <redacted>", "probe failed: <redacted>"] {
            assert!(summary.contains(part), "{part:?} is not in {summary}");
        }
    }
}

#[test]
fn secret_is_redacted_in_start_error() {
    let summary = summarize_crash("StartError", VALUE, Some(db_secret(VALUE)));
    assert!(!summary.contains("correct") && summary.contains("cannot start: exit <redacted>"), "{summary}");
}

#[test]
fn log_is_withheld_if_secret_is_unreadable_or_deleted() {
    for secrets in [None, Some(Vec::new())] {
        let summary = summarize_crash("Error", VALUE, secrets);
        assert!(!summary.contains(VALUE) && summary.contains("<withheld"), "{summary}");
    }
}

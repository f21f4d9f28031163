//! Logs the outcomes of retried API requests, with one warning for all that fail because the API server is down.

use std::error::Error;

pub use kube_shared_base::Outage;
use kube_shared_base::error_chain;

/// The action under which the clients of a process share an outage of the connection.
const REACH: &str = "reach the API server";
/// The action for a server that answers, but is overloaded or has lost its store.
const BE_SERVED: &str = "have requests served by the API server";

/// Records the result of one attempt at `action`, a phrase such as "renew the node's Lease".
pub fn record<T>(outage: &mut Outage, action: &str, result: &Result<T, impl Error + 'static>) {
    match result {
        Ok(_) => outage.recovered(),
        Err(error) => record_failure(outage, action, error),
    }
}

/// Records a failed attempt at `action`.
pub fn record_failure(outage: &mut Outage, action: &str, error: &(dyn Error + 'static)) {
    match shared_action(error) {
        // The error names the request, because only one API may be unavailable, such as an aggregated one.
        Some(shared) => outage.unreachable(shared, &format!("{action}: {}", error_chain(error))),
        None => outage.failed(action, &error_chain(error)),
    }
}

/// Whether a request failed because the API server is unavailable, which the process's watches report.
pub fn is_unavailable(error: &(dyn Error + 'static)) -> bool {
    shared_action(error).is_some()
}

fn shared_action(error: &(dyn Error + 'static)) -> Option<&'static str> {
    match client_error(error)? {
        kube::Error::Service(_) | kube::Error::HyperError(_) | kube::Error::ReadEvents(_) => Some(REACH),
        kube::Error::Api(status) if matches!(status.code, 429 | 502..=504) => Some(BE_SERVED),
        _ => None,
    }
}

/// Finds the client's error among an error's causes.
fn client_error<'e>(error: &'e (dyn Error + 'static)) -> Option<&'e kube::Error> {
    for cause in std::iter::successors(Some(error), |cause| (*cause).source()) {
        if let Some(boxed) = cause.downcast_ref::<Box<kube::Error>>() {
            return Some(boxed);
        }
        if let Some(error) = cause.downcast_ref::<kube::Error>() {
            return Some(error);
        }
    }
    None
}

#[cfg(test)]
mod tests {
    use kube::core::Status;

    use super::*;

    #[test]
    fn client_errors_are_classified_and_shown_without_type_names() {
        let api = |code| kube::Error::Api(Box::new(Status::failure("no (\"x\")", "Some").with_code(code)));
        let nested = kube::Error::Service(kube::Error::Service("refused".into()).into());
        for (error, action, text) in [
            (nested, Some(REACH), "refused"),
            (api(503), Some(BE_SERVED), "no (\"x\")"),
            (api(403), None, "no (\"x\")"),
        ] {
            assert_eq!((shared_action(&error), error_chain(&error).as_str()), (action, text));
            assert_eq!(shared_action(&Box::new(error)), action);
        }
    }
}

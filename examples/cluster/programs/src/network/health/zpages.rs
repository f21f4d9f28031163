//! The content of `/statusz` and `/flagz` for the components in this process, whose flags are recorded as they are
//! parsed.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};

use clap::{Arg, ArgMatches, Command};
use http::{HeaderValue, Request, Response, StatusCode};
use jiff::Timestamp;
use kube_api::Level;
use kube_shared_telemetry::zpages::{Flags, ZPage, ZPages};

/// The components that serve the pages, each with the paths that its `/statusz` lists.
const COMPONENTS: [(&str, &[&str]); 4] = [
    ("kube-controller-manager", &["/flagz", "/healthz", "/livez", "/metrics", "/readyz"]),
    ("kube-proxy", &["/configz", "/flagz", "/healthz", "/metrics"]),
    ("kube-scheduler", &["/flagz", "/healthz", "/livez", "/metrics", "/readyz"]),
    ("kubelet", &["/configz", "/flagz", "/healthz", "/metrics"]),
];

/// The flags that were last parsed for each component.
static FLAGS: Mutex<BTreeMap<String, Flags>> = Mutex::new(BTreeMap::new());
/// The component that has this process to itself, if any.
static PROGRAM: OnceLock<String> = OnceLock::new();

/// Records the command line of this process.
pub(crate) fn record_program(command: &Command, matches: &ArgMatches) {
    record(PROGRAM.get_or_init(|| command.get_name().to_owned()), command, matches);
}

/// Records a component's flags with their defaults. Hidden flags have no effect, and count only if they are set.
pub(crate) fn record(component: &str, command: &Command, matches: &ArgMatches) {
    let flags = command.get_arguments().filter_map(|arg| name_and_value(arg, matches)).collect();
    FLAGS.lock().unwrap_or_else(PoisonError::into_inner).insert(component.to_owned(), flags);
}

/// Returns a flag's entry in `/flagz`, or `None` if it is not listed.
fn name_and_value(arg: &Arg, matches: &ArgMatches) -> Option<(String, String)> {
    let name = arg.get_long()?.to_owned();
    match matches.try_get_raw(arg.get_id().as_str()) {
        Ok(Some(values)) => {
            let values: Vec<_> = values.map(std::ffi::OsStr::to_string_lossy).collect();
            Some((name, values.join(",")))
        }
        _ if arg.is_hide_set() => None,
        _ => Some((name, String::new())),
    }
}

/// Records that a component's configuration turns a feature gate off.
pub(crate) fn record_disabled_gate(component: &str, gate: &str) {
    let mut flags = FLAGS.lock().unwrap_or_else(PoisonError::into_inner);
    flags.entry(component.to_owned()).or_default().disable_gate(gate);
}

pub(crate) fn flags(component: &str) -> Flags {
    FLAGS.lock().unwrap_or_else(PoisonError::into_inner).get(component).cloned().unwrap_or_default()
}

/// Returns the pages of a component that starts now, or `None` if upstream has no such component.
pub fn of_component(name: &str) -> Option<Arc<ZPages>> {
    let (component, paths) = COMPONENTS.into_iter().find(|(component, _)| *component == name)?;
    let version = Level::LATEST.version().to_owned();
    Some(Arc::new(ZPages { component, started: Timestamp::now(), version, paths, flags: flags(name) }))
}

pub(super) fn of_program() -> Option<Arc<ZPages>> {
    of_component(PROGRAM.get()?)
}

/// Answers an authorized request, or returns `None` if it is not for an enabled page.
pub(crate) fn respond<B>(pages: Option<&ZPages>, request: &Request<B>) -> Option<Response<String>> {
    let accept = request.headers().get(http::header::ACCEPT).and_then(|accept| accept.to_str().ok());
    let rendered =
        pages?.render(ZPage::at(request.uri().path())?, accept.unwrap_or_default(), Timestamp::now())?;
    let mut response = Response::new(rendered.body);
    *response.status_mut() = StatusCode::from_u16(rendered.code).ok()?;
    for (name, value) in rendered.headers {
        response.headers_mut().insert(name, HeaderValue::from_static(value));
    }
    Some(response)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flagz_lists_defaults_and_only_those_ignored_flags_that_are_set() {
        let arg = |name: &'static str| Arg::new(name).long(name);
        let args =
            [arg("port").default_value("1"), arg("list").value_delimiter(','), arg("unset"), arg("token")];
        let command = Command::new("x").args(args).args(["given", "absent"].map(|name| arg(name).hide(true)));
        let matches = command.clone().get_matches_from(["x", "--list=a,b", "--given=2", "--token=t"]);
        record("example", &command, &matches);
        let expected =
            [("port", "1"), ("list", "a,b"), ("unset", ""), ("token", "CLASSIFIED"), ("given", "2")];
        assert_eq!(
            flags("example"),
            expected.into_iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
        );
    }
}

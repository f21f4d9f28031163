//! Admission for `CONNECT` operations: exec, attach, port-forward and proxy.

use kube_api_schema::error::Result;
use serde_json::{Value, json};

use super::ApiServerState;
use super::call::ApiRequest;
use crate::policy::admission::{AdmissionContext, Operation, Recorder};
use crate::registry::ResourceRequestContext;

impl ApiServerState {
    /// Runs admission for a `CONNECT` request. Log requests are not subject to it.
    pub(super) async fn admit_connection(&self, call: &ApiRequest, recorder: &Recorder) -> Result<()> {
        let info = &call.info;
        let Some(infix) = options_kind_infix(&info.subresource) else { return Ok(()) };
        let kind = self.registry.kind(&info.group, &info.version, &info.resource)?;
        let options = connect_options(call, &format!("{}{infix}Options", kind.kind));

        let mut subject = ResourceRequestContext::new(&kind, &info.namespace, &info.name, call.user.clone());
        subject.subresource.clone_from(&info.subresource);

        let context = AdmissionContext::new(recorder.clone(), None);
        let dry_run = false;
        let review = subject.review(Operation::Create, dry_run, &context);
        self.registry.admission.connect(&*self.registry.reader, &review, &options).await
    }
}

/// Returns the middle part of the options kind, such as `Exec` for `PodExecOptions`.
fn options_kind_infix(subresource: &str) -> Option<&'static str> {
    match subresource {
        "attach" => Some("Attach"),
        "exec" => Some("Exec"),
        "portforward" => Some("PortForward"),
        "proxy" => Some("Proxy"),
        _ => None,
    }
}

/// Builds the object that admission sees, such as a `PodExecOptions`, from the request's URL.
fn connect_options(call: &ApiRequest, kind: &str) -> Value {
    let mut options = json!({"kind": kind, "apiVersion": "v1"});
    let query = call.query();

    for flag in ["stdin", "stdout", "stderr", "tty"] {
        if query.flag(flag) {
            options[flag] = true.into();
        }
    }

    let container = query.text("container");
    if !container.is_empty() {
        options["container"] = container.into();
    }
    if !call.info.rest.is_empty() {
        options["path"] = call.info.rest.as_str().into();
    }

    let command: Vec<Value> = query.all("command").map(Value::from).collect();
    if !command.is_empty() {
        options["command"] = command.into();
    }
    options
}

//! Admission for `CONNECT` operations: exec, attach, port-forward and proxy.

use kube_api_schema::error::Result;
use serde_json::{Map, Value};

use super::ApiServerState;
use super::call::ApiRequest;
use crate::policy::admission::Operation;
use crate::registry::ResourceRequestContext;

impl ApiServerState {
    /// Runs admission for a `CONNECT` request. Log requests are not subject to it.
    pub(super) async fn admit_connection(&self, call: &ApiRequest) -> Result<()> {
        let info = &call.info;
        let Some(infix) = options_kind_infix(&info.subresource) else { return Ok(()) };
        let kind = self.registry.kind(&info.group, &info.version, &info.resource)?;
        let mut subject = ResourceRequestContext::new(&kind, &info.namespace, &info.name, call.user.clone());
        subject.subresource.clone_from(&info.subresource);
        let mut options = Map::new();
        options.insert("kind".to_owned(), format!("{}{infix}Options", kind.kind).into());
        options.insert("apiVersion".to_owned(), "v1".into());
        let query = call.query();
        for flag in ["stdin", "stdout", "stderr", "tty"].into_iter().filter(|flag| query.flag(flag)) {
            options.insert(flag.to_owned(), true.into());
        }
        let command: Vec<Value> = query.all("command").map(Value::from).collect();
        let texts = [("container", query.text("container")), ("path", info.rest.as_str())];
        for (key, text) in texts.into_iter().filter(|(_, text)| !text.is_empty()) {
            options.insert(key.to_owned(), text.into());
        }
        if !command.is_empty() {
            options.insert("command".to_owned(), command.into());
        }
        let review = subject.review(Operation::Create, false);
        self.registry.admission.connect(&*self.registry.reader, &review, &Value::Object(options)).await
    }
}

/// Returns the middle part of the options kind, such as `Exec` for `PodExecOptions`.
fn options_kind_infix(subresource: &str) -> Option<&'static str> {
    Some(match subresource {
        "attach" => "Attach",
        "exec" => "Exec",
        "portforward" => "PortForward",
        "proxy" => "Proxy",
        _ => return None,
    })
}

//! Parameters: objects that a binding hands to a policy.

use kube_api_kinds::convert;
use kube_api_schema::object::text;
use kube_api_schema::pointer::Reach;
use kube_api_schema::selector::LabelSelector;
use serde_json::Value;

use super::super::matching::Write;

/// The kind of a policy's parameters.
#[derive(Debug)]
pub(super) struct ParamKind {
    version: String,
    kind: String,
}

/// Which objects a binding means.
#[derive(Debug)]
pub(super) struct ParamRef {
    name: String,
    namespace: String,
    selector: Option<Result<LabelSelector, String>>,
    /// Whether a write is refused when there is none.
    denies: bool,
}

impl ParamKind {
    pub(super) fn new(value: &Value) -> Self {
        Self { version: text(value, "/apiVersion").to_owned(), kind: text(value, "/kind").to_owned() }
    }
}

impl ParamRef {
    pub(super) fn new(value: &Value) -> Self {
        let selector = value.get("selector").filter(|selector| selector.is_object());
        Self {
            name: text(value, "/name").to_owned(),
            namespace: text(value, "/namespace").to_owned(),
            selector: selector
                .map(|selector| LabelSelector::from_object(selector).map_err(|e| e.to_string())),
            denies: text(value, "/parameterNotFoundAction") == "Deny",
        }
    }
}

/// The parameters with which a policy is to be evaluated, one after another: one that is `null` if it takes none, and none at all if there are none
/// and that is fine.
pub(super) async fn collect(
    of: Option<&ParamKind>,
    wanted: Option<&ParamRef>,
    write: &Write<'_>,
) -> Result<Vec<Value>, String> {
    let (Some(of), Some(wanted)) = (of, wanted) else { return Ok(vec![Value::Null]) };
    let kinds = write.lookup.kinds();
    let kind = kinds.as_ref().and_then(|kinds| kinds.of_object(&of.version, &of.kind));
    let kind = kind.ok_or_else(|| format!("paramKind kind `{}, Kind={}` not known", of.version, of.kind))?;
    let namespace = match (kind.is_namespaced(), wanted.namespace.as_str(), write.review.namespace) {
        (false, "", _) => "",
        (false, ..) => {
            return Err("paramRef.namespace must not be provided for a cluster-scoped `paramKind`".to_owned());
        }
        (true, "", "") => {
            return Err(
                "cannot use namespaced paramRef in policy binding that matches cluster-scoped resources"
                    .to_owned(),
            );
        }
        (true, "", own) => own,
        (true, given, _) => given,
    };
    let (group, plural) = (kind.group.as_ref(), kind.plural.as_ref());
    let found = match &wanted.selector {
        Some(selector) => {
            let selector = selector.as_ref().map_err(Clone::clone)?;
            let all = write.lookup.list(group, plural, namespace).await.map_err(|error| error.to_string())?;
            let labels = |object: &Value| object.at("/metadata/labels").cloned().unwrap_or_default();
            all.into_iter().filter(|object| selector.matches_object(&labels(object))).collect()
        }
        None => {
            let found = write.lookup.get(group, plural, namespace, &wanted.name).await;
            Vec::from_iter(found.map_err(|error| error.to_string())?)
        }
    };
    if found.is_empty() && wanted.denies {
        return Err("no params found for policy binding with `Deny` parameterNotFoundAction".to_owned());
    }
    let found = found.iter().map(|object| Value::clone(object)).collect();
    convert::read(kind, found, write.lookup).await.map_err(|error| error.to_string())
}

//! `serviceaccounts/token`: tokens for an account, bound to what they are made for.

use jiff::Timestamp;
use kube_api_kinds::notes;
use kube_api_pki::token::{Audiences, Bound, Claims, Kubernetes};
use kube_api_schema::error::{Error, Result, Target};
use kube_api_schema::field::FieldError;
use kube_api_schema::object::{field_mut, meta, set_meta, text};
use kube_api_schema::pointer::Reach;
use kube_api_storage::request::WriteOptions;
use serde_json::{Map, Value, json};

use super::Output;
use crate::policy::admission::{Operation, Shown};
use crate::policy::auth::{Authenticator, Tokens};
use crate::registry::{Form, Registry, Subject};

/// Seconds: what is asked for when nothing is, the least, and the most.
const DEFAULT_TTL: i64 = 3600;
const MIN_TTL: i64 = 600;
const MAX_TTL: i64 = 1 << 32;
/// What a pod asks for that was given a token unasked, and how long that lives instead: its program may read it only once.
const UNASKED_TTL: i64 = 3607;
const EXTENDED_TTL: i64 = 365 * 24 * 3600;

pub(super) async fn issue(
    registry: &Registry,
    authenticator: &Authenticator,
    subject: &Subject,
    form: &Form<'_>,
    mut request: Value,
    options: &WriteOptions,
) -> Result<Output> {
    let unavailable = || Error::Unavailable("this server has no key to sign tokens".to_owned());
    let tokens = authenticator.tokens.as_ref().ok_or_else(unavailable)?;
    let signer = tokens.signer.as_ref().ok_or_else(unavailable)?;
    let account = registry.get(subject).await?.value(&subject.kind)?;
    let uid = meta(&account, "uid");
    check_uid(subject, meta(&request, "uid"), uid)?;
    let review = subject.review(Operation::Create, options.dry_run);
    registry.admission.admit(&*registry.reader, &review, &mut request, None, &mut Shown::default()).await?;
    complete(&mut request, uid, tokens);
    let seconds = seconds(&request);
    check_ttl(subject, form, seconds)?;
    registry.admission.check(&*registry.reader, &review, Some(&request), None, &Shown::default()).await?;
    let mut kubernetes = Kubernetes {
        namespace: subject.namespace.clone(),
        serviceaccount: Bound { name: subject.name.clone(), uid: uid.to_owned() },
        ..Kubernetes::default()
    };
    if let Some(reference) = request.at("/spec/boundObjectRef").filter(|reference| !reference.is_null()) {
        bind(registry, subject, reference, &mut kubernetes).await?;
    }
    let seconds = shortened(seconds, tokens);
    let (now, lives) = (registry.config.clock.now(), lives(&request, seconds, tokens));
    let start = now.as_second();
    kubernetes.warn_after = (lives > seconds).then_some(start + seconds);
    let claims = Claims {
        iss: String::new(),
        sub: format!("system:serviceaccount:{}:{}", subject.namespace, subject.name),
        aud: Audiences(audiences(&request)),
        exp: start + lives,
        nbf: start,
        iat: start,
        jti: registry.uid(),
        kubernetes,
    };
    let token = signer.sign(&claims).map_err(Error::internal)?;
    notes::annotate(
        "authentication.kubernetes.io/issued-credential-id".to_owned(),
        format!("JTI={}", claims.jti),
    );
    fill(&mut request, token, seconds, now);
    Ok(Output { value: request, created: true, warnings: Vec::new() })
}

/// Whoever names the account by its identity wants no other of its name.
fn check_uid(subject: &Subject, wanted: &str, uid: &str) -> Result<()> {
    if wanted.is_empty() || wanted == uid {
        return Ok(());
    }
    let detail = format!(
        "the UID in the token request ({wanted}) does not match the UID of the service account ({uid})"
    );
    Err(Error::Conflict {
        target: Target::new("authentication.k8s.io", "TokenRequest", &subject.name),
        detail,
    })
}

/// Fills in what was not asked for.
fn complete(request: &mut Value, uid: &str, tokens: &Tokens) {
    set_meta(request, "uid", uid);
    let spec = field_mut(request, "spec");
    if spec.get("audiences").and_then(Value::as_array).is_none_or(Vec::is_empty) {
        spec.insert("audiences".to_owned(), json!(tokens.audiences));
    }
}

fn seconds(request: &Value) -> i64 {
    request.at("/spec/expirationSeconds").and_then(Value::as_i64).unwrap_or(DEFAULT_TTL)
}

fn check_ttl(subject: &Subject, form: &Form<'_>, seconds: i64) -> Result<()> {
    let path = "spec.expirationSeconds";
    let error = match seconds {
        s if s < MIN_TTL => FieldError::invalid(path, s, "may not specify a duration less than 10 minutes"),
        s if s > MAX_TTL => {
            FieldError::invalid(path, s, "may not specify a duration larger than 2^32 seconds")
        }
        _ => return Ok(()),
    };
    form.invalid(&subject.name, vec![error])
}

/// What is left of a wish for a long life; who gets less is told.
fn shortened(seconds: i64, tokens: &Tokens) -> i64 {
    let longest = i64::try_from(tokens.settings.longest.as_secs()).unwrap_or(MAX_TTL);
    if seconds > longest {
        notes::warn(format!("requested expiration of {seconds} seconds shortened to {longest} seconds"));
    }
    seconds.min(longest)
}

fn audiences(request: &Value) -> Vec<String> {
    let audiences = request.at("/spec/audiences").and_then(Value::as_array).into_iter().flatten();
    audiences.filter_map(|audience| audience.as_str().map(str::to_owned)).collect()
}

/// For how many seconds a token is good. One that a pod got unasked, for this server, lives longer than it seems to.
fn lives(request: &Value, seconds: i64, tokens: &Tokens) -> i64 {
    let is_ours = audiences(request).iter().all(|audience| tokens.audiences.contains(audience));
    let is_pods = text(request, "/spec/boundObjectRef/kind") == "Pod";
    let is_extended = tokens.settings.extended && is_pods && is_ours && seconds == UNASKED_TTL;
    if is_extended { EXTENDED_TTL } else { seconds }
}

/// Makes the request its own answer.
fn fill(request: &mut Value, token: String, seconds: i64, now: Timestamp) {
    let time = |at: i64| Timestamp::from_second(at).unwrap_or(Timestamp::MAX).to_string();
    set_meta(request, "creationTimestamp", time(now.as_second()));
    field_mut(request, "spec").insert("expirationSeconds".to_owned(), seconds.into());
    let end = time(now.as_second() + seconds);
    *field_mut(request, "status") =
        Map::from_iter([("token".to_owned(), token.into()), ("expirationTimestamp".to_owned(), end.into())]);
}

async fn bind(
    registry: &Registry,
    subject: &Subject,
    reference: &Value,
    claims: &mut Kubernetes,
) -> Result<()> {
    let (version, kind, name) =
        (text(reference, "/apiVersion"), text(reference, "/kind"), text(reference, "/name"));
    let (plural, namespace) = match kind {
        "Pod" if !version.contains('/') => ("pods", subject.namespace.as_str()),
        "Secret" if !version.contains('/') => ("secrets", subject.namespace.as_str()),
        "Node" if !version.contains('/') => ("nodes", ""),
        _ => {
            let version = if version.contains('/') { version.to_owned() } else { format!("/{version}") };
            let message = format!("cannot bind token to object of type {version}, Kind={kind}");
            return Err(Error::bad_request(message));
        }
    };
    let missing = || Error::NotFound(Target::new("", plural, name));
    let object = registry.lookup("", plural, namespace, name).await?.ok_or_else(missing)?;
    let account = text(&object, "/spec/serviceAccountName");
    if kind == "Pod" && account != subject.name {
        let message = format!(
            "cannot bind token for serviceaccount {:?} to pod running with different serviceaccount name.",
            subject.name
        );
        return Err(Error::bad_request(message));
    }
    let (wanted, uid) = (text(reference, "/uid"), meta(&object, "uid"));
    if !wanted.is_empty() && wanted != uid {
        let detail = format!(
            "the UID in the bound object reference ({wanted}) does not match the UID in record. The object might have been deleted and then recreated"
        );
        return Err(Error::Conflict { target: Target::new("", kind, name), detail });
    }
    let bound = Some(Bound { name: name.to_owned(), uid: uid.to_owned() });
    match kind {
        "Pod" => {
            claims.pod = bound;
            claims.node = node(registry, text(&object, "/spec/nodeName")).await?;
        }
        "Secret" => claims.secret = bound,
        _ => claims.node = bound,
    }
    Ok(())
}

/// The node that a pod is on, by its name alone if there is no such node yet.
async fn node(registry: &Registry, name: &str) -> Result<Option<Bound>> {
    if name.is_empty() {
        return Ok(None);
    }
    let node = registry.lookup("", "nodes", "", name).await?;
    let uid = node.map(|node| meta(&node, "uid").to_owned()).unwrap_or_default();
    Ok(Some(Bound { name: name.to_owned(), uid }))
}

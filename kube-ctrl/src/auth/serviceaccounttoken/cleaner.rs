//! Invalidates and deletes legacy service account tokens that have been unused for a year.

use super::{ACCOUNT_NAME_ANNOTATION, TOKEN_INDEX, TOKEN_SECRET_TYPE, account_of, secrets_of};
use crate::config::Config;
use crate::error::Result;
use crate::objects::pods::Pod;
use crate::runner::{Action, Delete, Informer, Informers, Key, Patch, Plan, Reconcile, Target, Wiring};
use jiff::Timestamp;
use jiff::civil::Date;
use k8s_openapi::api::core::v1::{ConfigMap, Secret, ServiceAccount};
use serde_json::json;
use std::sync::Arc;
use std::time::Duration;

const LAST_USED: &str = "kubernetes.io/legacy-token-last-used";
const INVALID_SINCE: &str = "kubernetes.io/legacy-token-invalid-since";
/// The namespace and name of the ConfigMap in which API servers record when they started tracking legacy token use.
const TRACKING_CONFIG_MAP: (&str, &str) =
    ("kube-system", "kube-apiserver-legacy-service-account-token-tracking");
const DAY: Duration = Duration::from_hours(24);

/// The controller `legacy-serviceaccount-token-cleaner-controller`.
///
/// It handles the legacy auto-generated token Secrets, which their ServiceAccount references. A Secret that
/// has been unused for a year and that no pod references is marked invalid, and deleted after another year.
#[derive(Debug)]
pub(crate) struct LegacyTokenCleaner {
    secrets: Informer<Secret>,
    accounts: Informer<ServiceAccount>,
    pods: Informer<Pod>,
    config_maps: Informer<ConfigMap>,
    period: Duration,
}

/// An auto-generated token Secret that no pod references.
#[derive(Debug)]
pub(crate) struct UnreferencedToken {
    pub(super) secret: Arc<Secret>,
    /// The date on which API servers started tracking legacy token use.
    pub(super) tracked_since: Date,
}

impl LegacyTokenCleaner {
    /// Creates the controller from shared informers.
    pub(crate) fn new(informers: &Arc<Informers>, config: &Config) -> Self {
        let accounts: Informer<ServiceAccount> = informers.get();
        accounts.index(TOKEN_INDEX, |account| secrets_of(account).iter().map(ToString::to_string).collect());
        Self {
            secrets: informers.get(),
            accounts,
            pods: informers.get(),
            config_maps: informers.get(),
            period: config.legacy_token_period,
        }
    }

    fn tracked_since(&self) -> Option<Date> {
        let map = self.config_maps.get(&Key::new(TRACKING_CONFIG_MAP.0, TRACKING_CONFIG_MAP.1))?;
        map.data.as_ref()?.get("since")?.parse().ok()
    }

    /// Whether any pod in the Secret's namespace mentions its name anywhere in the pod spec.
    fn is_referenced_by_pod(&self, key: &Key) -> bool {
        let name = format!("{:?}", key.name);
        let names = |pod: &Arc<Pod>| serde_json::to_string(&pod.spec).is_ok_and(|spec| spec.contains(&name));
        self.pods.in_namespace(&key.namespace).iter().any(names)
    }
}

impl Reconcile for LegacyTokenCleaner {
    type View = UnreferencedToken;

    fn name(&self) -> &'static str {
        "legacy-serviceaccount-token-cleaner"
    }

    fn workers(&self) -> usize {
        1
    }

    fn wire(&self, wiring: &Wiring) {
        wiring.watch::<Secret>(|change| {
            let token =
                change.new.as_ref().filter(|secret| secret.type_.as_deref() == Some(TOKEN_SECRET_TYPE));
            token.map(|secret| Key::of(secret.as_ref())).into_iter().collect()
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<UnreferencedToken>> {
        let named = self.accounts.by_index(TOKEN_INDEX, &key.to_string());
        let is_auto_generated = |secret: &Arc<Secret>| {
            let account = account_of(secret);
            secret.metadata.deletion_timestamp.is_none()
                && named.iter().any(|named| Some(Key::of(named.as_ref())) == account)
        };
        let (Some(secret), Some(tracked)) =
            (self.secrets.get(key).filter(is_auto_generated), self.tracked_since())
        else {
            return Ok(None);
        };
        Ok((!self.is_referenced_by_pod(key)).then_some(UnreferencedToken { secret, tracked_since: tracked }))
    }

    fn plan(&self, view: &UnreferencedToken, now: Timestamp) -> Plan {
        let step = next_action(view, self.period, now);
        Plan::of(step.into_iter().collect()).again_after(DAY)
    }
}

pub(super) fn next_action(view: &UnreferencedToken, period: Duration, now: Timestamp) -> Option<Action> {
    let secret = view.secret.as_ref();
    let before = |ago: Duration| now.checked_sub(ago).unwrap_or(Timestamp::MIN);
    let date = |time: Timestamp| time.strftime("%Y-%m-%d").to_string();
    let label = |name: &str| secret.metadata.labels.as_ref()?.get(name)?.parse::<Date>().ok();
    let cutoff = date(before(period));
    let is_labelled =
        |name: &str| secret.metadata.labels.as_ref().is_some_and(|labels| labels.contains_key(name));
    let created = secret.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    // The API servers may have missed uses of the token on the first day of usage tracking.
    let too_early = view.tracked_since.to_string() > date(before(period.saturating_add(DAY)))
        || created >= before(period);
    let used = match label(LAST_USED) {
        Some(date) => date.to_string() >= cutoff,
        // If the date cannot be parsed, assume that the token is in use.
        None => is_labelled(LAST_USED),
    };
    if too_early
        || used
        || secret.metadata.annotations.as_ref().is_none_or(|all| !all.contains_key(ACCOUNT_NAME_ANNOTATION))
    {
        return None;
    }
    let Some(invalid) = label(INVALID_SINCE) else {
        let labels = json!({INVALID_SINCE: date(now)});
        let body = json!({"metadata": {"uid": secret.metadata.uid, "labels": labels}});
        return Some(Patch { target: Target::of(secret), subresource: None, body }.into());
    };
    let resource_version = secret.metadata.resource_version.clone();
    let delete = Delete { resource_version, ..Delete::of(Target::of(secret)) };
    (invalid.to_string() < cutoff).then(|| delete.into())
}

//! Invalidates and deletes legacy service account tokens that have been unused for a year.

use super::{ACCOUNT_NAME_ANNOTATION, TOKEN_INDEX, account_of, is_token, secrets_of};
use crate::config::Config;
use crate::error::Result;
use crate::objects::metadata::annotation;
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
/// The ConfigMap in `kube-system` in which API servers record when they started tracking legacy token use.
const TRACKING_CONFIG_MAP: &str = "kube-apiserver-legacy-service-account-token-tracking";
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
        let map = self.config_maps.get(&Key::new("kube-system", TRACKING_CONFIG_MAP))?;
        map.data.as_ref()?.get("since")?.parse().ok()
    }

    /// Whether any pod in the Secret's namespace mentions its name anywhere in the pod spec.
    fn is_referenced_by_pod(&self, key: &Key) -> bool {
        // Many fields can name a Secret. Searching all of them errs on the side of keeping the token.
        let quoted_name = format!("{:?}", key.name);
        let pods = self.pods.in_namespace(&key.namespace);
        pods.iter().any(|pod| serde_json::to_string(&pod.spec).is_ok_and(|spec| spec.contains(&quoted_name)))
    }

    /// Whether the Secret's own ServiceAccount references it, which it does not for a token that a user created.
    fn is_auto_generated(&self, key: &Key, secret: &Secret) -> bool {
        let Some(own_account) = account_of(secret) else { return false };
        let referencing = self.accounts.by_index(TOKEN_INDEX, &key.to_string());
        referencing.iter().any(|account| Key::of(account.as_ref()) == own_account)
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
        wiring.watch::<Secret>(|change| match &change.new {
            Some(secret) if is_token(secret) => vec![Key::of(secret.as_ref())],
            _ => Vec::new(),
        });
    }

    async fn observe(&self, key: &Key) -> Result<Option<UnreferencedToken>> {
        let Some(secret) = self.secrets.get(key) else { return Ok(None) };
        if secret.metadata.deletion_timestamp.is_some() || !self.is_auto_generated(key, &secret) {
            return Ok(None);
        }

        // Without tracking, nothing shows that a token is unused.
        let Some(tracked_since) = self.tracked_since() else { return Ok(None) };
        if self.is_referenced_by_pod(key) {
            return Ok(None);
        }
        Ok(Some(UnreferencedToken { secret, tracked_since }))
    }

    fn plan(&self, view: &UnreferencedToken, now: Timestamp) -> Plan {
        let step = next_action(view, self.period, now);
        Plan::of(step.into_iter().collect()).again_after(DAY)
    }
}

/// Marks a token that has been unused for `period` as invalid, and deletes one that has been invalid for as long.
pub(super) fn next_action(view: &UnreferencedToken, period: Duration, now: Timestamp) -> Option<Action> {
    let secret = view.secret.as_ref();
    let cutoff = now.checked_sub(period).unwrap_or(Timestamp::MIN);
    let cutoff_date = utc_date(cutoff);

    // The API servers may have missed uses of the token on the first day of usage tracking.
    let latest_tracking_start = now.checked_sub(period.saturating_add(DAY)).unwrap_or(Timestamp::MIN);
    let created = secret.metadata.creation_timestamp.as_ref().map_or(now, |time| time.0);
    if view.tracked_since > utc_date(latest_tracking_start) || created >= cutoff {
        return None;
    }

    let is_in_use = match label(secret, LAST_USED).map(str::parse::<Date>) {
        None => false,
        Some(Ok(last_used)) => last_used >= cutoff_date,
        // If the date cannot be parsed, assume that the token is in use.
        Some(Err(_)) => true,
    };
    if is_in_use || annotation(&secret.metadata, ACCOUNT_NAME_ANNOTATION).is_none() {
        return None;
    }

    let Some(Ok(invalid_since)) = label(secret, INVALID_SINCE).map(str::parse::<Date>) else {
        let labels = json!({INVALID_SINCE: utc_date(now).to_string()});
        let body = json!({"metadata": {"uid": secret.metadata.uid, "labels": labels}});
        return Some(Patch { target: Target::of(secret), subresource: None, body }.into());
    };
    if invalid_since >= cutoff_date {
        return None;
    }

    // The precondition saves a token whose labels have just changed.
    let resource_version = secret.metadata.resource_version.clone();
    Some(Delete { resource_version, ..Delete::of(Target::of(secret)) }.into())
}

fn utc_date(time: Timestamp) -> Date {
    jiff::tz::Offset::UTC.to_datetime(time).date()
}

fn label<'a>(secret: &'a Secret, name: &str) -> Option<&'a str> {
    secret.metadata.labels.as_ref()?.get(name).map(String::as_str)
}

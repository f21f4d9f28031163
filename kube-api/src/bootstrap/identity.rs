//! The Lease by which an API server announces itself in `kube-system`, and the removal of expired ones.

use std::sync::{Arc, Weak};
use std::time::Duration;

use jiff::{SignedDuration, Timestamp};
use kube_api_http::request::DeleteOptions;
use kube_api_kinds::lookup::Lookup;
use kube_api_schema::error::Result;
use kube_api_schema::gates::BehaviorGate;
use kube_api_schema::object::{meta, text};
use kube_api_values::names::label_value;
use kube_shared_base::Outage;
use kube_shared_base::next_poll;
use serde_json::{Value, json};
use sha2::{Digest, Sha256};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use super::{create_or_update, subject};
use crate::registry::Registry;

const GROUP: &str = "coordination.k8s.io";
const NAMESPACE: &str = "kube-system";
const IDENTITY_LABEL: &str = "apiserver.kubernetes.io/identity";
const HOSTNAME_LABEL: &str = "kubernetes.io/hostname";
const COMPONENT: &str = "kube-apiserver";
const LEASE_SECONDS: i64 = 3600;
const RENEW_INTERVAL: Duration = Duration::from_secs(10);
const GC_INTERVAL: Duration = Duration::from_secs(3600);
/// How long a shutdown waits for the Lease's deletion.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);

/// This server's identity Lease.
#[derive(Debug)]
pub(crate) struct IdentityLease {
    /// The Lease without its renewal time, or `None` once it is released. Locked during a write.
    desired: Mutex<Option<Value>>,
}

/// A write of the identity Lease.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum LeaseWrite {
    /// Makes this server the holder.
    Acquire,
    /// Keeps the holder. Servers with one host name share a Lease, which stays with the one that started last.
    Renew,
}

impl IdentityLease {
    /// Keeps the Lease renewed in the background, unless the gate is off or Leases are not served.
    pub(crate) fn start(registry: &Arc<Registry>, hostname: &str, peer_address: &str) -> Option<Arc<Self>> {
        let serves_leases = registry.kind(GROUP, "v1", "leases").is_ok();
        if !serves_leases || !registry.has_gate(BehaviorGate::APIServerIdentity) {
            return None;
        }

        let name = server_id(hostname);
        let holder = format!("{name}_{}", registry.uid());
        let mut desired = json!({
            "apiVersion": "coordination.k8s.io/v1",
            "kind": "Lease",
            "metadata": {"name": name, "labels": {IDENTITY_LABEL: COMPONENT}},
            "spec": {"holderIdentity": holder, "leaseDurationSeconds": LEASE_SECONDS},
        });

        // Validation would reject the whole Lease for a host name that is not a valid label value.
        let label_errors = label_value(hostname);
        if label_errors.is_empty() {
            desired["metadata"]["labels"][HOSTNAME_LABEL] = hostname.into();
        }
        if registry.has_gate(BehaviorGate::UnknownVersionInteroperabilityProxy) {
            desired["metadata"]["annotations"] =
                json!({"kubernetes.io/peer-advertise-address": peer_address});
        }

        let lease = Arc::new(Self { desired: Mutex::new(Some(desired)) });
        registry.tasks.spawn("identity Lease", Arc::clone(&lease).run(Arc::downgrade(registry)));
        Some(lease)
    }

    /// Deletes the Lease and stops renewing it. If that fails, it expires.
    pub(crate) async fn release(&self, registry: &Registry) {
        match timeout(RELEASE_TIMEOUT, self.try_release(registry)).await {
            Ok(Ok(())) => {}
            Ok(Err(error)) => {
                tracing::warn!(%error, "failed to delete the identity Lease, leaving it to expire")
            }
            Err(_) => tracing::debug!("timed out deleting the identity Lease, leaving it to expire"),
        }
    }

    async fn try_release(&self, registry: &Registry) -> Result<()> {
        let Some(own) = self.desired.lock().await.take() else { return Ok(()) };
        let current = registry.get_cached(GROUP, "leases", NAMESPACE, meta(&own, "name")).await?;

        // A successor on the same host may have taken the Lease over.
        if let Some(current) = current
            && current["spec"]["holderIdentity"] == own["spec"]["holderIdentity"]
        {
            delete_unchanged(registry, &current).await?;
        }
        Ok(())
    }

    async fn run(self: Arc<Self>, registry: Weak<Registry>) {
        let mut outage = Outage::default();
        let mut next_gc = Instant::now();
        let mut write = LeaseWrite::Acquire;
        while let Some(registry) = registry.upgrade() {
            match self.renew(&registry, write).await {
                Ok(()) => {
                    write = LeaseWrite::Renew;
                    outage.recovered();
                }
                Err(error) => outage.failed("renew the identity Lease", &error),
            }
            if next_gc <= Instant::now() {
                match delete_expired(&registry).await {
                    Ok(()) => next_gc = Instant::now() + GC_INTERVAL,
                    Err(error) => tracing::debug!(%error, "failed to delete expired identity Leases"),
                }
            }
            drop(registry);
            tokio::time::sleep_until(next_poll(RENEW_INTERVAL)).await;
        }
    }

    async fn renew(&self, registry: &Registry, write: LeaseWrite) -> Result<()> {
        let guard = self.desired.lock().await;
        let Some(desired) = guard.as_ref() else { return Ok(()) };
        let now = format!("{:.6}", registry.config.clock.now());
        let subject = subject(registry, "leases", NAMESPACE, desired)?;
        create_or_update(registry, &subject, |current| renewed(current, desired, write, &now)).await.map(drop)
    }
}

/// Returns the ID of the API server on a host, as upstream computes it.
pub(crate) fn server_id(hostname: &str) -> String {
    let mut hash = Sha256::new();
    for part in [hostname, COMPONENT] {
        hash.update(u16::try_from(part.len()).unwrap_or(u16::MAX).to_be_bytes());
        hash.update(part);
    }

    let mut prefix = [0; 16];
    prefix.copy_from_slice(&hash.finalize()[..16]);
    format!("apiserver-{}", base32(u128::from_be_bytes(prefix)))
}

/// Encodes the bits in lowercase base32 without padding, from the most significant one.
fn base32(mut bits: u128) -> String {
    const ALPHABET: &[u8; 32] = b"abcdefghijklmnopqrstuvwxyz234567";
    const DIGIT_BITS: u32 = 5;

    let mut encoded = String::new();
    for _ in 0..u128::BITS.div_ceil(DIGIT_BITS) {
        let digit = bits >> (u128::BITS - DIGIT_BITS);
        encoded.push(char::from(ALPHABET[digit as usize]));
        bits <<= DIGIT_BITS;
    }
    encoded
}

/// Returns the Lease after a renewal. Labels and annotations of others are kept.
fn renewed(current: &Value, desired: &Value, write: LeaseWrite, now: &str) -> Value {
    let mut lease = if current.is_null() { desired.clone() } else { current.clone() };
    for field in ["labels", "annotations"] {
        for (key, value) in desired["metadata"][field].as_object().into_iter().flatten() {
            lease["metadata"][field][key] = value.clone();
        }
    }
    if write == LeaseWrite::Acquire {
        lease["spec"] = desired["spec"].clone();
    }
    lease["spec"]["leaseDurationSeconds"] = LEASE_SECONDS.into();
    lease["spec"]["renewTime"] = now.into();
    lease
}

async fn delete_expired(registry: &Registry) -> Result<()> {
    let now = registry.config.clock.now();
    for lease in Lookup::list(&*registry.reader, GROUP, "leases", NAMESPACE).await? {
        if lease["metadata"]["labels"][IDENTITY_LABEL] == COMPONENT && is_expired(&lease, now) {
            delete_unchanged(registry, &lease).await?;
        }
    }
    Ok(())
}

/// Whether a Lease has run out, or lacks the fields that every API server writes.
fn is_expired(lease: &Value, now: Timestamp) -> bool {
    let Ok(renewed) = text(lease, "/spec/renewTime").parse::<Timestamp>() else { return true };
    let Some(seconds) = lease["spec"]["leaseDurationSeconds"].as_i64() else { return true };
    now.duration_since(renewed) > SignedDuration::from_secs(seconds)
}

/// Deletes a Lease unless it has been renewed since it was read.
async fn delete_unchanged(registry: &Registry, lease: &Value) -> Result<()> {
    let options = DeleteOptions {
        version: Some(meta(lease, "resourceVersion").to_owned()),
        ..DeleteOptions::default()
    };
    registry.delete(&subject(registry, "leases", NAMESPACE, lease)?, &options).await.map(drop)
}

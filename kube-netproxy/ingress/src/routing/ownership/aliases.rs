//! Additional names of a host: `server-alias` and `from-to-www-redirect`.
//!
//! A request for an alias is routed as one for its host. Copying one Ingress's rules to the alias instead would
//! leave out the access checks that the host's other Ingresses have for longer paths.

use std::sync::Arc;

use k8s_openapi::api::networking::v1::Ingress;
use kube::Resource;
use rustls::client::verify_server_name;
use rustls::pki_types::ServerName;
use rustls::server::ParsedCertificate;
use rustls::sign::CertifiedKey;

use super::{HostClaim, HostClaimSource, HostClaimant, HostOwners};
use crate::annotations::canary::is_canary;
use crate::annotations::reader::{AnnotationReader, invalid_annotation, nginx_annotation};
use crate::protocol::host::{host_key, matching_host_keys};
use crate::resources::events::WarningEvent;
use crate::resources::ingress::named_hosts;

/// A name that stands for the host of an Ingress rule.
#[derive(Debug)]
pub(crate) struct HostAlias {
    /// The alias and its Ingress. Unlike other claims, it confers no ownership.
    claim: HostClaim,
    /// The rule's host. A wildcard keeps its `*`, and so matches only the wildcard's rules.
    pub(crate) host: Arc<str>,
    pub(crate) kind: AliasKind,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum AliasKind {
    /// Requests are served with the rules of the host (`server-alias`).
    Serve,
    /// Requests are redirected to the host (`from-to-www-redirect`).
    Redirect,
}

impl HostOwners {
    /// Adds the aliases of Ingresses that are ordered oldest first.
    pub(crate) fn with_aliases(mut self, ingresses: &[Arc<Ingress>]) -> Self {
        for ingress in ingresses.iter().filter(|ingress| !is_canary(ingress)) {
            let mut problems = Vec::new();
            for alias in parse_aliases(ingress, &mut problems) {
                if let Some(cause) = self.alias_conflict(&alias) {
                    problems.push(alias.conflict_event(cause));
                } else {
                    self.aliases.entry(alias.claim.name.clone()).or_insert(alias);
                }
            }

            for problem in problems {
                self.alias_problems.push((ingress.object_ref(&()), problem));
            }
        }
        self
    }

    /// Returns the alias that a requested host matches. A wildcard matches any number of labels, as in nginx.
    pub(crate) fn alias(&self, host: &str) -> Option<&HostAlias> {
        if self.aliases.is_empty() {
            return None;
        }

        // A wildcard alias may match hosts that others have, which only the requested name can show.
        let alias = matching_host_keys(host).find_map(|name| self.aliases.get(name))?;
        if self.is_taken(host, &alias.claim) {
            return None;
        }
        Some(alias)
    }

    /// Returns the certificate of an alias's namespace that names `name`, or else its host's if that is valid for it.
    pub(super) fn alias_certificate(&self, alias: &HostAlias, name: &str) -> Option<&Arc<CertifiedKey>> {
        let namespace = &alias.claim.claimant.namespace;
        let own = self
            .certificates_for(name)
            .find(|certificate| certificate.claim.claimant.namespace == *namespace);
        match own {
            Some(certificate) => Some(&certificate.key),
            None => self.owned_certificate(&alias.host).filter(|key| is_valid_for(key, name)),
        }
    }

    /// Returns the text for an Event, if an alias cannot be added.
    fn alias_conflict(&self, alias: &HostAlias) -> Option<&'static str> {
        if !self.owner_of(&host_key(&alias.host)).is_some_and(|owner| owner.trusts(&alias.claim)) {
            return Some("that host belongs to another namespace");
        }

        let name = &alias.claim.name;
        let is_wildcard = name.starts_with('.');
        if !is_wildcard && self.is_taken(name, &alias.claim) {
            return Some("an Ingress or Gateway names it");
        }

        // Several Ingresses of a host may repeat the same alias.
        if let Some(older) = self.aliases.get(name)
            && (older.host != alias.host || older.kind != alias.kind)
        {
            return Some("an earlier alias or redirect has it");
        }
        None
    }

    /// Whether another claim on `host` keeps an alias from serving it.
    fn is_taken(&self, host: &str, alias: &HostClaim) -> bool {
        // An alias is usually listed in `spec.tls`, so that counts only if it gives the host to another namespace.
        self.holders(host).any(|holder| holder.has_rules && !holder.claim.name.is_empty())
            || self.owner_of(host).is_some_and(|owner| !owner.trusts(alias))
    }
}

impl HostAlias {
    fn new(name: &str, host: &str, kind: AliasKind, claimant: &Arc<HostClaimant>) -> Self {
        Self { claim: HostClaim::new(name, claimant), host: host.into(), kind }
    }

    fn conflict_event(&self, cause: &str) -> WarningEvent {
        let name = &self.claim.name;
        let star = if name.starts_with('.') { "*" } else { "" };
        WarningEvent::new("HostConflict", format!("{star}{name} does not lead to {}: {cause}", self.host))
    }
}

/// Returns the aliases that the annotations of an Ingress ask for.
fn parse_aliases(ingress: &Ingress, problems: &mut Vec<WarningEvent>) -> Vec<HostAlias> {
    let mut reader = AnnotationReader::new(ingress, problems);
    let redirects_www = reader.get_bool("from-to-www-redirect").unwrap_or_default();
    let server_aliases = nginx_annotation(ingress, "server-alias").unwrap_or_default();
    if !redirects_www && server_aliases.is_empty() {
        return Vec::new();
    }

    let hosts: Vec<_> = named_hosts(ingress).collect();
    let claimant = Arc::new(HostClaimant::new(HostClaimSource::Ingress, ingress));
    let mut aliases = Vec::new();

    if redirects_www {
        for host in hosts.iter().filter(|host| !host.starts_with('*')) {
            aliases.push(HostAlias::new(&toggle_www(host), host, AliasKind::Redirect, &claimant));
        }
    }

    // nginx gives an alias of several hosts to the first in alphabetical order.
    let first_host = hosts.iter().min();
    for name in server_aliases.split([',', ' ', '\n']).filter(|name| !name.is_empty()) {
        if !is_host_name(name) {
            let cause = format!("ignored {name}: expected NAME or *.NAME");
            problems.push(invalid_annotation("server-alias", cause));
        } else if !hosts.contains(&name)
            && let Some(host) = first_host
        {
            aliases.push(HostAlias::new(name, host, AliasKind::Serve, &claimant));
        }
    }
    aliases
}

/// Removes the `www.` of a host that has it, and adds it to any other.
fn toggle_www(host: &str) -> String {
    match host.strip_prefix("www.") {
        Some(domain) => domain.to_owned(),
        None => format!("www.{host}"),
    }
}

/// Whether `name` is a host name, with an optional leading wildcard.
fn is_host_name(name: &str) -> bool {
    name.trim_prefix("*.").split('.').all(is_label)
}

fn is_label(label: &str) -> bool {
    !label.is_empty() && label.bytes().all(|byte| byte.is_ascii_alphanumeric() || matches!(byte, b'-' | b'_'))
}

/// Whether the leaf certificate names `host`.
fn is_valid_for(key: &CertifiedKey, host: &str) -> bool {
    let Some(leaf) = key.cert.first() else { return false };
    let Ok(leaf) = ParsedCertificate::try_from(leaf) else { return false };
    let Ok(name) = ServerName::try_from(host) else { return false };
    verify_server_name(&leaf, &name).is_ok()
}

//! Finds another Ingress that gets the requests of a rule.

use std::cmp::Ordering;

use http::Uri;
use k8s_openapi::api::networking::v1::Ingress;

use super::ingress_controller::{addresses, class_name, controller_annotation};
use super::ingress_rule::Rule;
use super::object::Metadata;
use super::{Finding, Observed};

/// Returns `None` if the rule is known to get its requests, or the one for `url`.
pub(super) fn check(
    ingress: &Ingress,
    rule: &Rule<'_>,
    url: Option<&Uri>,
    observed: &Observed,
) -> Option<Finding> {
    // A user who may not list all Ingresses may still list those of the namespace.
    let Some(everywhere) = observed.list::<Ingress>("") else {
        let in_namespace = observed.list::<Ingress>(ingress.namespace()).unwrap_or_default();
        let finding = find_winner(ingress, rule, url, &in_namespace)
            .unwrap_or_else(|| Finding::unreadable("the Ingresses of other namespaces"));
        return Some(finding);
    };

    if let Some(finding) = find_winner(ingress, rule, url, &everywhere) {
        return Some(finding);
    }
    if observed.is_truncated::<Ingress>("") {
        return Some(Finding::info("there are too many Ingresses to compare all their rules"));
    }
    None
}

/// Finds a rule among `others` that the controller prefers to `rule`.
fn find_winner(
    ingress: &Ingress,
    rule: &Rule<'_>,
    url: Option<&Uri>,
    others: &[&Ingress],
) -> Option<Finding> {
    for other in others.iter().filter(|other| may_conflict(ingress, other)) {
        let title = format!("Ingress {}/{}", other.namespace(), other.name());
        let is_older = compare_creation(other, ingress).is_lt();

        for other_rule in Rule::all(other) {
            // It makes no difference which of two rules for the same backend wins.
            if other_rule.backend == rule.backend && other.namespace() == ingress.namespace() {
                continue;
            }

            let text = if is_older && other_rule.has_same_match(rule) {
                format!("the rule for {} is shadowed by the older {title}", rule.title())
            } else if url.is_some_and(|url| other_rule.precedence(url) > rule.precedence(url)) {
                format!("this URL goes to {title}, whose rule {} is more specific", other_rule.title())
            } else {
                continue;
            };
            let remedy = "Remove one of the rules, or change its host or path.";
            return Some(Finding::warning(text).remedy(remedy).about(other.link()));
        }
    }
    None
}

/// Whether two different Ingresses compete for the same requests.
fn may_conflict(ingress: &Ingress, other: &Ingress) -> bool {
    // A canary repeats a rule on purpose.
    let is_same = compare_creation(ingress, other).is_eq();
    if is_same || is_canary(ingress) || is_canary(other) {
        return false;
    }

    let own_class = class_name(ingress);
    let other_class = class_name(other);
    let may_share_class = own_class == other_class || own_class.is_none() || other_class.is_none();

    // Cloud controllers give each Ingress its own address.
    let own_addresses = addresses(ingress);
    let shares_address = addresses(other).iter().any(|address| own_addresses.contains(address));
    may_share_class && shares_address
}

fn is_canary(ingress: &Ingress) -> bool {
    controller_annotation(ingress, "canary") == Some("true")
}

/// Orders Ingresses from oldest to newest, and those of one second by namespace and name.
fn compare_creation(ingress: &Ingress, other: &Ingress) -> Ordering {
    ingress
        .created()
        .cmp(&other.created())
        .then_with(|| ingress.namespace().cmp(other.namespace()))
        .then_with(|| ingress.name().cmp(other.name()))
}

//! Checks whether one set of RBAC rules covers every permission of another.

use std::collections::{BTreeMap, BTreeSet};

use super::PolicyRule;
use super::rule::{contains_or_wildcard, url_covers};

/// The maximum number of single-verb, single-resource rules that a role is expanded into, since verbs,
/// groups, resources and names multiply.
const MAX_ATOMIC_RULES: usize = 20_000;
/// The maximum number of lines of missing permissions in an error message.
const MAX_LISTED: usize = 100;

/// The rules expand into too many combinations to compare.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the rules have more than {MAX_ATOMIC_RULES} combinations of verbs, groups, resources and names")]
pub(super) struct TooManyRuleCombinations;

/// Returns the single-verb, single-resource rules in `requested` that none of the `owned` rules covers.
pub(super) fn uncovered_rules(
    owned: &[PolicyRule],
    requested: &[PolicyRule],
) -> Result<Vec<PolicyRule>, TooManyRuleCombinations> {
    let mut missing = Vec::new();
    let mut expanded: usize = 0;
    for rule in requested {
        if is_covered(owned, rule) {
            continue;
        }

        // Several owned rules may cover the rule together, so its permissions are compared one by one.
        expanded = expanded.saturating_add(atomic_rule_count(rule));
        if expanded > MAX_ATOMIC_RULES {
            return Err(TooManyRuleCombinations);
        }
        missing.extend(expand_rule(rule).into_iter().filter(|atomic_rule| !is_covered(owned, atomic_rule)));
    }
    Ok(missing)
}

/// Returns the number of rules that [`expand_rule`] creates.
fn atomic_rule_count(rule: &PolicyRule) -> usize {
    let names = rule.resource_names.len().max(1);
    let resources = rule.api_groups.len().saturating_mul(rule.resources.len()).saturating_mul(names);
    resources.saturating_add(rule.non_resource_urls.len()).saturating_mul(rule.verbs.len())
}

/// Expands a rule into atomic rules, each with one verb and one resource or URL.
fn expand_rule(rule: &PolicyRule) -> Vec<PolicyRule> {
    let mut atomic_rules = Vec::new();
    for group in &rule.api_groups {
        for resource in &rule.resources {
            for verb in &rule.verbs {
                let any_name = PolicyRule::new([verb], [group], [resource]);
                if rule.resource_names.is_empty() {
                    atomic_rules.push(any_name);
                    continue;
                }
                for name in &rule.resource_names {
                    atomic_rules.push(PolicyRule { resource_names: vec![name.clone()], ..any_name.clone() });
                }
            }
        }
    }

    for url in &rule.non_resource_urls {
        for verb in &rule.verbs {
            atomic_rules.push(PolicyRule::of_urls([verb], [url]));
        }
    }
    atomic_rules
}

/// Whether a single one of the `owned` rules grants every permission of `requested`.
fn is_covered(owned: &[PolicyRule], requested: &PolicyRule) -> bool {
    owned.iter().any(|own| covers(own, requested))
}

fn covers(own: &PolicyRule, requested: &PolicyRule) -> bool {
    requested.verbs.iter().all(|verb| contains_or_wildcard(&own.verbs, verb))
        && requested.api_groups.iter().all(|group| contains_or_wildcard(&own.api_groups, group))
        && requested.resources.iter().all(|resource| covers_resource(own, resource))
        && requested.non_resource_urls.iter().all(|url| covers_url(own, url))
        && covers_names(own, &requested.resource_names)
}

fn covers_resource(own: &PolicyRule, requested: &str) -> bool {
    if contains_or_wildcard(&own.resources, requested) {
        return true;
    }

    // An entry such as `*/scale` covers that subresource of every resource.
    let Some((_, subresource)) = requested.split_once('/') else { return false };
    own.resources.iter().any(|resource| resource.strip_prefix("*/") == Some(subresource))
}

fn covers_url(own: &PolicyRule, requested: &str) -> bool {
    own.non_resource_urls.iter().any(|url| url_covers(url, requested))
}

/// Whether a rule covers the `requested` object names. An empty list means all names, on either side.
fn covers_names(own: &PolicyRule, requested: &[String]) -> bool {
    if own.resource_names.is_empty() {
        return true;
    }
    !requested.is_empty() && requested.iter().all(|name| own.resource_names.contains(name))
}

/// Formats missing permissions like upstream's privilege escalation error: one line per resource, sorted.
pub(super) fn format_rules(rules: &[PolicyRule]) -> String {
    // The verbs on one resource share a line, while those on a URL get a line each.
    let mut verbs_by_target: BTreeMap<String, Vec<String>> = BTreeMap::new();
    let mut lines = BTreeSet::new();
    for rule in rules {
        let target = format_target(rule);
        if rule.non_resource_urls.is_empty() {
            verbs_by_target.entry(target).or_default().extend_from_slice(&rule.verbs);
        } else {
            lines.insert(format_line(&target, &rule.verbs));
        }
    }
    for (target, verbs) in &verbs_by_target {
        lines.insert(format_line(target, verbs));
    }

    let omitted = lines.len().saturating_sub(MAX_LISTED);
    let mut listed: Vec<String> = lines.into_iter().take(MAX_LISTED).collect();
    if omitted > 0 {
        listed.push(format!("and {omitted} more"));
    }
    listed.join("\n")
}

fn format_line(target: &str, verbs: &[String]) -> String {
    format!("{{{target}, Verbs:{}}}", format_quoted_list(verbs))
}

/// Formats the non-empty fields of a rule, except its verbs.
fn format_target(rule: &PolicyRule) -> String {
    let fields = [
        ("APIGroups", &rule.api_groups),
        ("Resources", &rule.resources),
        ("NonResourceURLs", &rule.non_resource_urls),
        ("ResourceNames", &rule.resource_names),
    ];
    let formatted: Vec<String> = fields
        .into_iter()
        .filter(|(_, values)| !values.is_empty())
        .map(|(name, values)| format!("{name}:{}", format_quoted_list(values)))
        .collect();
    formatted.join(", ")
}

/// Formats strings like Go's `%q` for a slice: `["a" "b"]`.
pub(super) fn format_quoted_list(texts: &[String]) -> String {
    let quoted: Vec<String> = texts.iter().map(|text| format!("{text:?}")).collect();
    format!("[{}]", quoted.join(" "))
}

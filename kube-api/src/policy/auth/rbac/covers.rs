//! Checks whether one set of RBAC rules covers every permission of another.

use std::collections::{BTreeMap, BTreeSet};

use super::PolicyRule;
use super::rule::url_covers;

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
    let uncovered = requested.iter().filter(|rule| !owned.iter().any(|own| covers(own, rule)));
    let mut missing = Vec::new();
    let mut seen = 0;
    for rule in uncovered {
        for atomic_rule in expand_rule(rule) {
            seen += 1;
            if seen > MAX_ATOMIC_RULES {
                return Err(TooManyRuleCombinations);
            }
            if !owned.iter().any(|own| covers(own, &atomic_rule)) {
                missing.push(atomic_rule);
            }
        }
    }
    Ok(missing)
}

/// Expands a rule into atomic rules, each with one verb and one resource or URL.
fn expand_rule(rule: &PolicyRule) -> impl Iterator<Item = PolicyRule> {
    let names: Vec<Option<&String>> = match rule.resource_names.as_slice() {
        [] => vec![None],
        names => names.iter().map(Some).collect(),
    };
    let resources = rule.api_groups.iter().flat_map(move |group| {
        let names = names.clone();
        rule.resources.iter().flat_map(move |resource| {
            let names = names.clone();
            rule.verbs.iter().flat_map(move |verb| {
                names.clone().into_iter().map(move |name| PolicyRule {
                    resource_names: name.cloned().into_iter().collect(),
                    ..PolicyRule::new([verb], [group], [resource])
                })
            })
        })
    });
    let urls = rule.non_resource_urls.iter();
    let urls = urls.flat_map(|url| rule.verbs.iter().map(move |verb| PolicyRule::of_urls([verb], [url])));
    resources.chain(urls)
}

/// Whether the rule `own` grants every permission of `requested`.
fn covers(own: &PolicyRule, requested: &PolicyRule) -> bool {
    let all = |own: &[String], requested: &[String]| {
        own.iter().any(|item| item == "*") || requested.iter().all(|item| own.contains(item))
    };
    let resource = |requested: &String| {
        own.resources.iter().any(|own| {
            let part = own.strip_prefix("*/").zip(requested.split_once('/'));
            own == "*" || own == requested || part.is_some_and(|(own, (_, part))| own == part)
        })
    };
    let url = |requested: &String| own.non_resource_urls.iter().any(|own| url_covers(own, requested));
    let names = &own.resource_names;
    all(&own.verbs, &requested.verbs)
        && all(&own.api_groups, &requested.api_groups)
        && requested.resources.iter().all(resource)
        && requested.non_resource_urls.iter().all(url)
        && (names.is_empty()
            || (!requested.resource_names.is_empty() && all_in(names, &requested.resource_names)))
}

fn all_in(names: &[String], requested: &[String]) -> bool {
    requested.iter().all(|name| names.contains(name))
}

/// Formats missing permissions like upstream's privilege escalation error: one line per resource, sorted.
pub(super) fn format_rules(rules: &[PolicyRule]) -> String {
    let mut verbs: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut lines = BTreeSet::new();
    let line = |target: &str, verbs: &[&str]| format!("{{{target}, Verbs:{}}}", format_quoted_list(verbs));
    for atomic_rule in rules {
        let target = format_target(atomic_rule);
        let own = atomic_rule.verbs.iter().map(String::as_str);
        if atomic_rule.non_resource_urls.is_empty() {
            verbs.entry(target).or_default().extend(own);
        } else {
            lines.insert(line(&target, &own.collect::<Vec<_>>()));
        }
    }
    lines.extend(verbs.iter().map(|(target, verbs)| line(target, verbs)));
    let rest = lines.len().saturating_sub(MAX_LISTED);
    let mut listed: Vec<String> = lines.into_iter().take(MAX_LISTED).collect();
    if rest > 0 {
        listed.push(format!("and {rest} more"));
    }
    listed.join("\n")
}

fn format_target(atomic_rule: &PolicyRule) -> String {
    let parts = [
        ("APIGroups", &atomic_rule.api_groups),
        ("Resources", &atomic_rule.resources),
        ("NonResourceURLs", &atomic_rule.non_resource_urls),
        ("ResourceNames", &atomic_rule.resource_names),
    ];
    let given = parts.into_iter().filter(|(_, values)| !values.is_empty());
    given
        .map(|(name, values)| format!("{name}:{}", format_quoted_list(values)))
        .collect::<Vec<_>>()
        .join(", ")
}

/// Formats strings like Go's `%q` for a slice: `["a" "b"]`.
pub(super) fn format_quoted_list(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let quoted: Vec<String> = texts.into_iter().map(|text| format!("{:?}", text.as_ref())).collect();
    format!("[{}]", quoted.join(" "))
}

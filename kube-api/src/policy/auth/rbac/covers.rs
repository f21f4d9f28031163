//! Whether some rules allow all that others do.

use std::collections::{BTreeMap, BTreeSet};

use super::PolicyRule;
use super::rule::url_covers;

/// How many single rights a role's rules are taken apart into at most: verbs, groups, resources and names multiply.
const MAX_RIGHTS: usize = 20_000;
/// How many missing rights are named.
const MAX_NAMED: usize = 100;

/// The rules have too many combinations to be compared.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("the rules have more than {MAX_RIGHTS} combinations of verbs, groups, resources and names")]
pub(super) struct TooMany;

/// The single rights among `wanted` that none of the `owned` rules covers.
pub(super) fn missing(owned: &[PolicyRule], wanted: &[PolicyRule]) -> Result<Vec<PolicyRule>, TooMany> {
    let open = wanted.iter().filter(|rule| !owned.iter().any(|own| covers(own, rule)));
    let (mut missing, mut seen) = (Vec::new(), 0);
    for rule in open {
        for right in rights(rule) {
            seen += 1;
            if seen > MAX_RIGHTS {
                return Err(TooMany);
            }
            if !owned.iter().any(|own| covers(own, &right)) {
                missing.push(right);
            }
        }
    }
    Ok(missing)
}

/// A rule taken apart into rules of one verb on one thing.
fn rights(rule: &PolicyRule) -> impl Iterator<Item = PolicyRule> {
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

/// Whether one rule allows all that another does.
fn covers(own: &PolicyRule, wanted: &PolicyRule) -> bool {
    let all = |own: &[String], wanted: &[String]| {
        own.iter().any(|item| item == "*") || wanted.iter().all(|item| own.contains(item))
    };
    let resource = |wanted: &String| {
        own.resources.iter().any(|own| {
            let part = own.strip_prefix("*/").zip(wanted.split_once('/'));
            own == "*" || own == wanted || part.is_some_and(|(own, (_, part))| own == part)
        })
    };
    let url = |wanted: &String| own.non_resource_urls.iter().any(|own| url_covers(own, wanted));
    let names = &own.resource_names;
    all(&own.verbs, &wanted.verbs)
        && all(&own.api_groups, &wanted.api_groups)
        && wanted.resources.iter().all(resource)
        && wanted.non_resource_urls.iter().all(url)
        && (names.is_empty() || (!wanted.resource_names.is_empty() && all_in(names, &wanted.resource_names)))
}

fn all_in(names: &[String], wanted: &[String]) -> bool {
    wanted.iter().all(|name| names.contains(name))
}

/// Single rights as upstream names them: those on the same resource in one line, the lines sorted.
pub(super) fn described(rights: &[PolicyRule]) -> String {
    let mut verbs: BTreeMap<String, Vec<&str>> = BTreeMap::new();
    let mut lines = BTreeSet::new();
    let line = |thing: &str, verbs: &[&str]| format!("{{{thing}, Verbs:{}}}", quoted(verbs));
    for right in rights {
        let (thing, own) = (thing(right), right.verbs.iter().map(String::as_str));
        if right.non_resource_urls.is_empty() {
            verbs.entry(thing).or_default().extend(own);
        } else {
            lines.insert(line(&thing, &own.collect::<Vec<_>>()));
        }
    }
    lines.extend(verbs.iter().map(|(thing, verbs)| line(thing, verbs)));
    let rest = lines.len().saturating_sub(MAX_NAMED);
    let mut named: Vec<String> = lines.into_iter().take(MAX_NAMED).collect();
    if rest > 0 {
        named.push(format!("and {rest} more"));
    }
    named.join("\n")
}

fn thing(right: &PolicyRule) -> String {
    let parts = [
        ("APIGroups", &right.api_groups),
        ("Resources", &right.resources),
        ("NonResourceURLs", &right.non_resource_urls),
        ("ResourceNames", &right.resource_names),
    ];
    let given = parts.into_iter().filter(|(_, values)| !values.is_empty());
    given.map(|(name, values)| format!("{name}:{}", quoted(values))).collect::<Vec<_>>().join(", ")
}

/// A list of texts as upstream writes it.
pub(super) fn quoted(texts: impl IntoIterator<Item = impl AsRef<str>>) -> String {
    let quoted: Vec<String> = texts.into_iter().map(|text| format!("{:?}", text.as_ref())).collect();
    format!("[{}]", quoted.join(" "))
}

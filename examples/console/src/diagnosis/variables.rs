//! Compares the variables that a container refers to with those that it defines.

use k8s_openapi::api::core::v1::EnvVar;
use kube_ctrl_informer::Field;

use super::{Container, Finding};

/// Finds a reference that the program gets as literal text. It may still expand that by itself.
pub(super) fn unexpanded(container: &Container<'_>) -> Option<Finding> {
    let title = container.title();

    if let Some(name) = undefined_reference(container) {
        let text = format!("{title} gets $({name}) literally, since no earlier variable defines it");
        return Some(Finding::info(text).remedy("Define the variable before the one that refers to it."));
    }

    let name = shell_reference_without_shell(container)?;
    let text = format!("{title} gets ${name} literally, since no shell runs its command");
    Some(Finding::info(text).remedy("Write $(NAME), which Kubernetes expands."))
}

/// Finds a variable whose first value has no effect.
pub(super) fn redefined(container: &Container<'_>) -> Option<Finding> {
    let variables = container.spec.env.items();

    for (index, first) in variables.iter().enumerate() {
        if variables[index + 1..].iter().any(|later| overrides(later, first)) {
            let text = format!(
                "{} defines variable {:?} twice, and the last value wins",
                container.title(),
                first.name
            );
            return Some(Finding::info(text).remedy("Remove one of them."));
        }
    }
    None
}

/// Whether `later` replaces the value of `first` with another one. One that refers to it extends it instead.
fn overrides(later: &EnvVar, first: &EnvVar) -> bool {
    later.name == first.name && later != first && !value_of(later).contains(&format!("$({})", first.name))
}

/// Returns the first `NAME` in a `$(NAME)` that Kubernetes does not expand.
fn undefined_reference<'a>(container: &'a Container<'_>) -> Option<&'a str> {
    let variables = container.spec.env.items();

    // A value can refer only to the variables before it, and an argument to all of them.
    for (index, variable) in variables.iter().enumerate() {
        let mut names = references(value_of(variable));
        if let Some(name) = names.find(|name| is_undefined(name, &variables[..index], container)) {
            return Some(name);
        }
    }
    container.arguments().flat_map(references).find(|name| is_undefined(name, variables, container))
}

/// Whether `name` is known to have no value at a place where only the `visible` variables are defined.
fn is_undefined(name: &str, visible: &[EnvVar], container: &Container<'_>) -> bool {
    if visible.iter().any(|variable| variable.name == name) {
        return false;
    }

    // `envFrom` and service links define variables too.
    let is_defined_later = container.spec.env.items().iter().any(|variable| variable.name == name);
    let may_be_inherited =
        container.spec.env_from.is_some() || name.contains("_SERVICE_") || name.contains("_PORT");
    is_defined_later || !may_be_inherited
}

/// Returns the name of a variable that an argument refers to as `$NAME` or `${NAME}`, if no shell expands that.
fn shell_reference_without_shell<'a>(container: &'a Container<'_>) -> Option<&'a str> {
    // An image's entrypoint may be a script.
    let may_have_shell =
        container.spec.command.is_none() || container.arguments().any(|argument| argument.ends_with("sh"));
    if may_have_shell {
        return None;
    }

    for variable in container.spec.env.items() {
        let plain = format!("${}", variable.name);
        let braced = format!("${{{}}}", variable.name);
        if container.arguments().any(|argument| argument.contains(&plain) || argument.contains(&braced)) {
            return Some(variable.name.as_str());
        }
    }
    None
}

/// Returns each `NAME` in `$(NAME)`. `$$(NAME)` is an escape, and no reference.
fn references(value: &str) -> impl Iterator<Item = &str> {
    value
        .match_indices("$(")
        .filter(move |(start, _)| !value[..*start].ends_with('$'))
        .filter_map(move |(start, opening)| value[start + opening.len()..].split_once(')'))
        .map(|(name, _rest)| name)
        .filter(|name| is_variable_name(name))
}

/// A name in lower case is taken for a shell's command substitution, such as `$(date)`.
fn is_variable_name(name: &str) -> bool {
    !name.is_empty() && name.chars().all(|character| matches!(character, 'A'..='Z' | '0'..='9' | '_'))
}

fn value_of(variable: &EnvVar) -> &str {
    variable.value.as_deref().unwrap_or_default()
}

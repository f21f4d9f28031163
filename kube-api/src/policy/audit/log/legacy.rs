//! The human-readable `legacy` audit log format.

use crate::policy::audit::Event;

/// Formats an event as a one-line summary in upstream's `legacy` format.
pub(super) fn format_event(event: &Event) -> String {
    let user = &event.user;
    let groups = if user.name.is_empty() { String::new() } else { format_groups(&user.groups) };
    let (as_user, as_groups) = match &event.impersonated_user {
        Some(user) => (user.name.as_str(), format_groups(&user.groups)),
        None => ("<self>", "<lookup>".to_owned()),
    };

    let namespace = event.object_ref.as_ref().map_or("", |object| &object.namespace);
    let response = match &event.response_status {
        Some(status) => status.code.to_string(),
        None => "<deferred>".to_owned(),
    };
    let ip = match event.source_ips.first() {
        Some(ip) => ip.to_string(),
        None => "<unknown>".to_owned(),
    };

    format!(
        "{time} AUDIT: id={id:?} stage=\"{stage:?}\" ip={ip:?} method={verb:?} user={user:?} \
         groups={groups:?} as={as_user:?} asgroups={as_groups:?} user-agent={user_agent:?} \
         namespace={namespace:?} uri={uri:?} response={response:?}",
        time = event.request_received_timestamp,
        id = event.audit_id,
        stage = event.stage,
        verb = event.verb,
        user = or_none(&user.name),
        groups = or_none(&groups),
        user_agent = event.user_agent,
        namespace = or_none(namespace),
        uri = event.request_uri,
    )
}

fn format_groups(groups: &[String]) -> String {
    let quoted: Vec<String> = groups.iter().map(|group| format!("{group:?}")).collect();
    quoted.join(",")
}

fn or_none(text: &str) -> &str {
    if text.is_empty() { "<none>" } else { text }
}

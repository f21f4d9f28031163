//! The human-readable `legacy` audit log format.

use crate::policy::audit::Event;

/// Formats an event as a one-line summary in upstream's `legacy` format.
pub(super) fn format_event(event: &Event) -> String {
    let quoted =
        |groups: &[String]| groups.iter().map(|group| format!("{group:?}")).collect::<Vec<_>>().join(",");
    let or = |text: &str, absent: &str| if text.is_empty() { absent } else { text }.to_owned();
    let user = &event.user;
    let groups = if user.name.is_empty() { String::new() } else { quoted(&user.groups) };
    let (as_user, as_groups) = match &event.impersonated_user {
        Some(user) => (user.name.clone(), quoted(&user.groups)),
        None => ("<self>".to_owned(), "<lookup>".to_owned()),
    };
    let namespace = event.object_ref.as_ref().map_or("", |object| &object.namespace);
    let response =
        event.response_status.as_ref().map_or("<deferred>".to_owned(), |status| status.code.to_string());
    let ip = event.source_ips.first().map_or("<unknown>".to_owned(), ToString::to_string);
    format!(
        "{} AUDIT: id={:?} stage=\"{:?}\" ip={ip:?} method={:?} user={:?} groups={:?} as={as_user:?} asgroups={as_groups:?} user-agent={:?} namespace={:?} uri={:?} response={response:?}",
        event.request_received_timestamp,
        event.audit_id,
        event.stage,
        event.verb,
        or(&user.name, "<none>"),
        or(&groups, "<none>"),
        event.user_agent,
        or(namespace, "<none>"),
        event.request_uri,
    )
}

//! Adds the pod interfaces to firewalld's `trusted` zone. firewalld drops such runtime changes on every reload.

use super::{FirewallAction, FirewallState, command};

pub(super) async fn reconcile(prefix: &str, has_interfaces: bool, action: FirewallAction) -> FirewallState {
    let change = |verb| format!("--{verb}-interface={prefix}+");
    let command = async |verb| command::run("firewall-cmd", &["--zone=trusted", &change(verb)], "").await;
    let is_open = match (action, has_interfaces) {
        (FirewallAction::Open, false) => command("add").await.map(|_| true),
        (FirewallAction::Close, true) => command("remove").await.map(|_| false),
        _ => Ok(has_interfaces),
    };
    let firewall = "firewalld".to_owned();
    match is_open {
        Ok(true) => FirewallState::Open { firewall, rules: format!("{prefix}+ is in the zone trusted") },
        closed => FirewallState::Blocked {
            firewall,
            can_open: true,
            cause: closed.err().unwrap_or_default(),
            remedy: format!(
                "firewall-cmd --permanent --zone=trusted {} && firewall-cmd --reload",
                change("add")
            ),
        },
    }
}

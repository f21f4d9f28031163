//! firewalld, which forgets at every reload what it was told at run time.

use super::{Aim, Finding, program};

pub(super) async fn visit(prefix: &str, has_interfaces: bool, aim: Aim) -> Finding {
    let change = |verb| format!("--{verb}-interface={prefix}+");
    let command = async |verb| program::run("firewall-cmd", &["--zone=trusted", &change(verb)], "").await;
    let is_open = match (aim, has_interfaces) {
        (Aim::Open, false) => command("add").await.map(|_| true),
        (Aim::Close, true) => command("remove").await.map(|_| false),
        _ => Ok(has_interfaces),
    };
    let firewall = "firewalld".to_owned();
    match is_open {
        Ok(true) => Finding::Open { firewall, rules: format!("{prefix}+ is in the zone trusted") },
        closed => Finding::Blocked {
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

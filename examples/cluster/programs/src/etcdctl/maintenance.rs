//! `alarm` and `defrag`.

use kube_cluster_compose::Failure;
use serde_json::{Value, json};

use super::call::Server;
use super::commands::{ask, number, one, print};
use super::flags::{Alarm, Flags};

/// Prints the alarms that are raised, or that it has disarmed.
pub(super) async fn alarm(flags: &Flags, command: &Alarm) -> Result<(), Failure> {
    let (answer, mut rows) = (ask(flags, "maintenance/alarm", json!({"action": "GET"})).await?, Vec::new());
    for alarm in answer["alarms"].as_array().into_iter().flatten() {
        let (member, kind) = (number(&alarm["memberID"]), alarm["alarm"].as_str().unwrap_or_default());
        if let Alarm::Disarm = command {
            let request = json!({"action": "DEACTIVATE", "alarm": kind, "memberID": member.to_string()});
            ask(flags, "maintenance/alarm", request).await?;
        }
        rows.push(vec![format!("memberID:{member} alarm:{kind} ")]);
    }
    print(flags, &["ALARM"], &rows, &answer)
}

pub(super) async fn defragment(flags: &Flags, whole_cluster: bool) -> Result<(), Failure> {
    let mut outcome = Ok(());
    for server in if whole_cluster { members(flags).await? } else { flags.servers()? } {
        match one(flags, &server, "maintenance/defragment", &json!({})).await {
            Ok(_) => println!("Finished defragmenting etcd member[{}]", server.url),
            Err(error) => {
                eprintln!("Failed to defragment etcd member[{}] ({error})", server.url);
                outcome = Err("some members were not defragmented".into());
            }
        }
    }
    outcome
}

async fn members(flags: &Flags) -> Result<Vec<Server>, Failure> {
    let (list, tls) = (ask(flags, "cluster/member/list", json!({})).await?, flags.tls()?);
    let url = |member: &Value| member["clientURLs"][0].as_str().map(|url| Server::new(url, tls.as_ref()));
    list["members"].as_array().into_iter().flatten().filter_map(url).collect()
}

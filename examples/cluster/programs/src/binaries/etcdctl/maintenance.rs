//! The etcdctl `alarm` and `defrag` commands.

use kube_cluster_compose::Failure;
use serde::Deserialize;
use serde_json::json;

use super::client::EndpointClient;
use super::commands::{call_any, call_endpoint, print};
use super::flags::{AlarmCommand, EtcdctlFlags};
use super::responses::{AlarmMember, AlarmResponse, MembersResponse};
use crate::output::stdio;

/// Lists or disarms the active alarms, and prints them.
pub(super) async fn alarm(flags: &EtcdctlFlags, command: &AlarmCommand) -> Result<(), Failure> {
    let response = call_any(flags, "maintenance/alarm", json!({"action": "GET"})).await?;

    let alarms = AlarmResponse::deserialize(&response)?.alarms;

    let mut rows = Vec::new();
    for AlarmMember { member_id, alarm } in alarms {
        if let AlarmCommand::Disarm = command {
            let request = json!({"action": "DEACTIVATE", "alarm": alarm, "memberID": member_id.to_string()});
            call_any(flags, "maintenance/alarm", request).await?;
        }
        rows.push(vec![format!("memberID:{member_id} alarm:{alarm} ")]);
    }

    print(flags, &["ALARM"], &rows, &response);
    Ok(())
}

/// Defragments the endpoints, or all members, one after the other. A failure does not stop the others.
pub(super) async fn defragment(flags: &EtcdctlFlags, whole_cluster: bool) -> Result<(), Failure> {
    let servers = if whole_cluster { members(flags).await? } else { flags.servers()? };

    let mut outcome = Ok(());
    for server in servers {
        match call_endpoint(flags, &server, "maintenance/defragment", &json!({})).await {
            Ok(_) => stdio::print_line(format!("Finished defragmenting etcd member[{}]", server.url)),
            Err(error) => {
                stdio::eprint_line(format!("Failed to defragment etcd member[{}] ({error})", server.url));
                outcome = Err("some members were not defragmented".into());
            }
        }
    }
    outcome
}

/// Returns a client for each member that has a client URL.
async fn members(flags: &EtcdctlFlags) -> Result<Vec<EndpointClient>, Failure> {
    let response = call_any(flags, "cluster/member/list", json!({})).await?;
    let members = MembersResponse::deserialize(response)?.members;
    let tls = flags.tls()?;

    members
        .iter()
        .filter_map(|member| member.client_urls.first())
        .map(|url| EndpointClient::new(url, tls.as_ref()))
        .collect()
}

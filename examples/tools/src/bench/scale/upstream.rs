//! Commands for upstream's etcd, kube-apiserver, kube-controller-manager and kube-scheduler, with client rate
//! limits raised.

use std::net::Ipv4Addr;
use std::path::Path;
use std::process::Command;

use kube_api::pki::{self, Pki, Subject};

use super::control_plane::{POD_CIDR, PORT, SERVICE_CIDR};
use crate::Failure;

const CLIENT_FLAGS: &str = "--kubeconfig=data/admin.kubeconfig --leader-elect=false --secure-port=0 --kube-api-qps=5000 --kube-api-burst=5000";

/// Returns the commands, starting with etcd and kube-apiserver. Writes their certificates and kubeconfig under `dir`
/// in the same layout as `cluster`.
pub(crate) fn commands(
    bin: &Path,
    dir: &Path,
    new_command: fn(&Path) -> Command,
) -> Result<Vec<Command>, Failure> {
    write_credentials(dir)?;
    let api_server = format!(
        "--etcd-servers=http://127.0.0.1:2379 --secure-port={PORT} --authorization-mode=Node,RBAC --enable-admission-plugins=NodeRestriction \
         --tls-cert-file=data/pki/apiserver.crt --tls-private-key-file=data/pki/apiserver.key --client-ca-file=data/pki/ca.crt \
         --service-account-signing-key-file=data/pki/sa.key --service-account-key-file=data/pki/sa.pub \
         --service-account-issuer=https://kubernetes.default.svc --service-cluster-ip-range={SERVICE_CIDR} \
         --kubelet-client-certificate=data/pki/admin.crt --kubelet-client-key=data/pki/admin.key --kubelet-preferred-address-types=InternalIP"
    );
    let controllers = format!(
        "{CLIENT_FLAGS} --allocate-node-cidrs --cluster-cidr={POD_CIDR} --root-ca-file=data/pki/ca.crt"
    );
    let all = [
        ("etcd", "--data-dir=etcd --quota-backend-bytes=8589934592 --log-level=error"),
        ("kube-apiserver", &api_server),
        ("kube-controller-manager", &controllers),
        ("kube-scheduler", CLIENT_FLAGS),
    ];
    let command = |(program, flags): (&str, &str)| {
        let mut command = new_command(&std::path::absolute(bin.join(program))?);
        command.args(flags.split_whitespace()).current_dir(dir);
        Ok(command)
    };
    all.into_iter().map(command).collect()
}

fn write_credentials(dir: &Path) -> Result<(), Failure> {
    let pki = Pki::open(dir.join("data/pki"), jiff::Timestamp::now())?;
    // Writes the service account public key separately, because upstream's kube-apiserver cannot derive it
    // from a private key in this format.
    std::fs::write(
        pki.dir().join("sa.pub"),
        rcgen::KeyPair::from_pem(pki.service_account_key())?.public_key_pem(),
    )?;
    pki.server("apiserver", "kube-apiserver", &["localhost"], &[Ipv4Addr::LOCALHOST.into()])?;
    pki.server("kubelet", "kubelet", &["localhost"], &[])?;
    let admin = pki.client("admin", &Subject::new("admin").organization("system:masters"))?;
    let kubeconfig = pki::kubeconfig(&format!("https://127.0.0.1:{PORT}"), pki.ca_pem(), &admin, "admin");
    Ok(std::fs::write(dir.join("data/admin.kubeconfig"), kubeconfig)?)
}

//! The text of the unit. Pure.

use std::path::{Path, PathBuf};

/// Its first line, by which it is known.
pub(super) const MARK: &str =
    "# Written by `cluster service install`; `systemctl edit cluster` keeps changes apart.\n";

/// The unit that starts `program` in `here`, where relative paths among the arguments begin.
pub(super) fn text(program: &str, arguments: &[String], here: &Path, data_dir: &Path) -> String {
    let words: Vec<_> =
        arguments.iter().map(|word| format!(" {}", quoted(word).replace('$', "$$"))).collect();
    let here = here.display().to_string().replace('%', "%%");
    format!(
        "{MARK}[Unit]
Description=Kubernetes
Wants=network-online.target
After=network-online.target ufw.service firewalld.service nftables.service containerd.service crio.service
{}
StartLimitIntervalSec=0

[Service]
Type=notify
ExecStart={program}{}
WorkingDirectory=-{here}
EnvironmentFile=-/etc/systemd/system/%n.env
# Containers outlive a restart.
KillMode=process
Delegate=yes
OOMPolicy=continue
Restart=on-failure
RestartSec=5
# A member of a control plane waits for the others.
TimeoutStartSec=infinity
LimitNOFILE=1048576
TasksMax=infinity

[Install]
WantedBy=multi-user.target
",
        needs(data_dir),
        words.concat(),
    )
}

/// The arguments that [`text`] has written into a unit.
pub(super) fn arguments(unit: &str) -> Vec<String> {
    let line = setting(unit, "ExecStart=").replace("$$", "$");
    let (mut words, mut chars, mut is_quoted) = (vec![String::new()], line.chars(), false);
    while let (Some(next), Some(word)) = (chars.next(), words.last_mut()) {
        match next {
            '"' => is_quoted = !is_quoted,
            '\\' => word.extend(chars.next().map(|escaped| if escaped == 'n' { '\n' } else { escaped })),
            ' ' if !is_quoted => words.push(String::new()),
            other => word.push(other),
        }
    }
    words.split_off(1)
}

pub(super) fn working_directory(unit: &str) -> PathBuf {
    setting(unit, "WorkingDirectory=-").into()
}

fn setting(unit: &str, prefix: &str) -> String {
    unit.lines().find_map(|line| line.strip_prefix(prefix)).unwrap_or_default().replace("%%", "%")
}

/// Whether a unit runs this data folder.
pub(super) fn is_for(unit: &str, data_dir: &Path) -> bool {
    unit.lines().any(|line| line == needs(data_dir))
}

/// Without its disk the folder would look like that of a first start.
fn needs(data_dir: &Path) -> String {
    format!("RequiresMountsFor={}", quoted(&data_dir.display().to_string()))
}

/// Whether the service gets this variable of the shell that installs it.
pub(super) fn is_passed_on(name: &str) -> bool {
    ["HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY", "SSL_CERT_FILE", "SSL_CERT_DIR", "RUST_LOG"]
        .contains(&&*name.to_uppercase())
        || (cfg!(feature = "s3")
            && ["AWS_ACCESS_KEY_ID", "AWS_SECRET_ACCESS_KEY", "AWS_SESSION_TOKEN"].contains(&name))
}

/// An `EnvironmentFile`, kept apart since a proxy's address may hold a password. The lines of `earlier` stay unless their variable
/// is set again, since sudo drops most variables.
pub(super) fn environment(earlier: &str, variables: &[(String, String)]) -> String {
    let is_kept = |line: &&str| !variables.iter().any(|(name, _)| line.starts_with(&format!("{name}=")));
    let kept = earlier.lines().filter(is_kept).fold(String::new(), |text, line| text + line + "\n");
    let escaped = |value: &str| value.replace('\\', "\\\\").replace('"', "\\\"");
    variables.iter().fold(kept, |text, (name, value)| text + name + "=\"" + &escaped(value) + "\"\n")
}

fn quoted(word: &str) -> String {
    let escaped = word.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n").replace('%', "%%");
    let is_plain =
        !word.is_empty() && word.chars().all(|c| c.is_ascii_alphanumeric() || "-_./=,:".contains(c));
    if is_plain { escaped } else { format!("\"{escaped}\"") }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn arguments_reach_the_program_as_they_were_typed() {
        let arguments =
            ["--data-dir", "/srv/my $tate", "--eviction-hard=nodefs.available<5%"].map(String::from);
        let unit = text("/bin/cluster", &arguments, Path::new("/root"), Path::new("/srv/my $tate"));
        let expected =
            r#"ExecStart=/bin/cluster --data-dir "/srv/my $$tate" "--eviction-hard=nodefs.available<5%%""#;
        assert!(unit.lines().any(|line| line == expected), "{unit}");
        assert!(is_for(&unit, Path::new("/srv/my $tate")) && !is_for(&unit, Path::new("/srv/my")));
    }

    #[test]
    fn arguments_and_environment_of_an_installed_unit_are_read_back() {
        let typed = ["--a", "", "x \"y\" \\n\n", "$$%%5%"].map(String::from);
        let unit = text("/bin/cluster", &typed, Path::new("/my 5%"), Path::new("/data"));
        assert_eq!((arguments(&unit), working_directory(&unit)), (typed.to_vec(), "/my 5%".into()));
        let set = [("RUST_LOG".to_owned(), "info".to_owned())];
        assert_eq!(
            environment("NO_PROXY=\"a\"\nRUST_LOG=\"debug\"\n", &set),
            "NO_PROXY=\"a\"\nRUST_LOG=\"info\"\n"
        );
    }
}

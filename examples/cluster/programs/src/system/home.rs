//! Expands `~` in paths, and chooses the owner of files that root creates in a user's home directory.

use std::io::{Error, ErrorKind, Result};
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::system::privileges::is_root;

/// Expands a leading `~` or `~USER`, which the shell does not do in files or after `--flag=`. Under sudo, `~`
/// is the home of the user who ran sudo.
///
/// # Errors
/// Fails if the home directory is unknown.
pub fn expand(path: &Path) -> Result<PathBuf> {
    // Earlier releases took `~` literally, so an existing directory of that name may hold a cluster.
    if !path.as_os_str().as_encoded_bytes().starts_with(b"~") || path.is_dir() {
        return Ok(path.to_owned());
    }
    UserDatabase::read().expand(path)
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) struct FileOwner {
    pub(crate) uid: u32,
    pub(crate) gid: u32,
}

impl FileOwner {
    pub(crate) fn from_metadata(metadata: &std::fs::Metadata) -> Self {
        Self { uid: metadata.uid(), gid: metadata.gid() }
    }

    /// Returns the owner for a file that root creates at `path`: the user who owns the nearest existing
    /// parent directory, if that directory is in the user's home or the user ran sudo.
    pub(crate) fn for_new_file(path: &Path) -> Option<Self> {
        if !is_root() {
            return None;
        }

        let path = std::path::absolute(path).ok()?;
        let dir = path.ancestors().skip(1).find_map(|dir| dir.canonicalize().ok())?;
        let owner = Self::from_metadata(&dir.metadata().ok()?);
        UserDatabase::read().is_personal(&dir, owner.uid).then_some(owner)
    }
}

/// The user who ran sudo.
pub(crate) struct SudoUser {
    pub(crate) name: String,
    owner: FileOwner,
    home: PathBuf,
}

impl SudoUser {
    pub(crate) fn find() -> Option<Self> {
        let users = UserDatabase::read();
        let uid = users.sudo_uid.filter(|uid| *uid != 0)?;
        let gid = std::env::var("SUDO_GID").ok()?.parse().ok()?;

        let name = std::env::var("SUDO_USER").ok()?;
        Some(Self { name, owner: FileOwner { uid, gid }, home: users.expand("~".as_ref()).ok()? })
    }

    /// Returns a command that runs as this user, without root's environment.
    pub(crate) fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.uid(self.owner.uid).gid(self.owner.gid).current_dir("/");

        command.env_clear().env("HOME", &self.home).env("USER", &self.name);
        if let Some(path) = std::env::var_os("PATH") {
            command.env("PATH", path);
        }

        let runtime_dir = PathBuf::from(format!("/run/user/{}", self.owner.uid));
        if runtime_dir.is_dir() {
            command.env("XDG_RUNTIME_DIR", runtime_dir);
        }
        command
    }
}

#[derive(Default)]
struct UserDatabase {
    /// The contents of `/etc/passwd`.
    passwd: String,
    sudo_uid: Option<u32>,
    /// `SUDO_HOME` under sudo, otherwise `HOME`.
    home: Option<PathBuf>,
}

struct PasswdEntry<'a> {
    name: &'a str,
    uid: u32,
    home: &'a Path,
}

impl<'a> PasswdEntry<'a> {
    fn parse(line: &'a str) -> Option<Self> {
        let fields: Vec<&str> = line.split(':').collect();
        let [name, _password, uid, _gid, _comment, home, ..] = fields[..] else { return None };
        Some(Self { name, uid: uid.parse().ok()?, home: Path::new(home) })
    }

    fn has_in_home(&self, dir: &Path) -> bool {
        self.home.canonicalize().is_ok_and(|home| dir.starts_with(home))
    }
}

impl UserDatabase {
    fn read() -> Self {
        let sudo_uid =
            if is_root() { std::env::var("SUDO_UID").ok().and_then(|uid| uid.parse().ok()) } else { None };
        let home = std::env::var_os(if sudo_uid.is_some() { "SUDO_HOME" } else { "HOME" });
        let passwd = String::from_utf8_lossy_owned(std::fs::read("/etc/passwd").unwrap_or_default());
        Self { passwd, sudo_uid, home: home.filter(|home| !home.is_empty()).map(PathBuf::from) }
    }

    fn all(&self) -> impl Iterator<Item = PasswdEntry<'_>> {
        self.passwd.lines().filter_map(PasswdEntry::parse)
    }

    fn expand(&self, path: &Path) -> Result<PathBuf> {
        let mut rest = path.iter();
        let Some(name) = rest.next().and_then(|first| first.to_str()?.strip_prefix('~')) else {
            return Ok(path.to_owned());
        };
        if let Some(home) = self.home_of(name) {
            return Ok(home.iter().chain(rest).collect());
        }

        let cause = if name.is_empty() {
            // An unknown home directory does not fall back to root's, because a systemd service would then use
            // different files than the command that installed it.
            "no home directory is known for ~, as in a systemd service".to_owned()
        } else if rest.next().is_some() {
            format!("/etc/passwd has no user {name}")
        } else {
            // This is a file name such as `~backup.yaml`.
            return Ok(path.to_owned());
        };
        Err(Error::new(ErrorKind::NotFound, format!("{cause}: write the absolute path")))
    }

    /// Returns the home directory of the user `name`, or of the invoking user if `name` is empty.
    fn home_of(&self, name: &str) -> Option<&Path> {
        let is_invoking_user = name.is_empty();
        if is_invoking_user && let Some(home) = self.home.as_deref() {
            return Some(home);
        }

        let user = self
            .all()
            .find(|user| user.name == name || (is_invoking_user && Some(user.uid) == self.sudo_uid))?;
        Some(user.home)
    }

    /// Whether `uid` is a user other than root who ran sudo, or whose home contains `dir`.
    fn is_personal(&self, dir: &Path, uid: u32) -> bool {
        if uid == 0 {
            return false;
        }
        self.sudo_uid == Some(uid) || self.all().any(|user| user.uid == uid && user.has_in_home(dir))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const PASSWD: &str = "root:x:0:0::/root:/bin/sh\n# comment\nann:x:1000:1000:Ann:/home/ann:/bin/sh\n";

    #[test]
    fn tilde_expands_to_invoking_users_home() {
        for (sudo_uid, home, path, expected) in [
            (None, Some("/home/bob"), "~/.kube/config", Ok("/home/bob/.kube/config")),
            (None, Some("/home/bob"), "~", Ok("/home/bob")),
            (None, Some("/home/bob"), "~ann/a", Ok("/home/ann/a")),
            (Some(1000), None, "~/a", Ok("/home/ann/a")),
            (Some(5000), Some("/ldap/eve"), "~/a", Ok("/ldap/eve/a")),
            (None, None, "./~/a", Ok("./~/a")),
            (None, None, "~backup.yaml", Ok("~backup.yaml")),
            (None, None, "~/a", Err("no home directory")),
            (None, Some("/root"), "~eve/a", Err("no user eve")),
        ] {
            let users = UserDatabase { passwd: PASSWD.into(), sudo_uid, home: home.map(Into::into) };
            match (users.expand(Path::new(path)), expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found.to_str(), Some(expected)),
                (Err(error), Err(cause)) => assert!(error.to_string().contains(cause), "{error}"),
                (found, _) => panic!("{path}: {found:?}"),
            }
        }
    }

    #[test]
    fn kubeconfig_dir_is_personal_under_home_or_with_sudo() {
        let home = tempfile::tempdir().unwrap();
        let home = home.path().canonicalize().unwrap();
        let users = UserDatabase {
            passwd: format!("ann:x:1000:1000::{}:/bin/sh", home.display()),
            ..UserDatabase::default()
        };
        assert!(users.is_personal(&home.join(".kube"), 1000));
        assert!(!users.is_personal(&home.join(".kube"), 1001));
        assert!(!users.is_personal(Path::new("/srv"), 1000));
        assert!(UserDatabase { sudo_uid: Some(1000), ..users }.is_personal(Path::new("/srv"), 1000));
    }
}

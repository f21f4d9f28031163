//! An image archive that several nodes can read.

use std::fs::{File, Permissions};
use std::io::{self, BufRead, BufReader, Read};
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use kube_cluster_compose::Failure;
use kube_shared_base::bounded;

use crate::system::home::SudoUser;

const ARCHIVE_SUFFIXES: [&str; 4] = [".tar", ".tgz", ".gz", ".zst"];

#[derive(Debug)]
pub struct ImageArchive {
    file: File,
    /// Names the archive in errors, and an image in it that has no name.
    pub origin: PathBuf,
}

impl ImageArchive {
    /// Opens an archive, an OCI layout directory, standard input for `-`, or a builder's image. All but regular files
    /// are copied to an unnamed file in `scratch_dir`.
    pub fn open(source: &Path, scratch_dir: &Path) -> Result<Self, Failure> {
        let file = match image_name(source) {
            Some(image) => save(image, scratch_dir)?,
            None => spool(source, scratch_dir).map_err(|error| format!("{}: {error}", source.display()))?,
        };

        let origin = if source == "-" { "stdin".into() } else { source.to_owned() };
        Ok(Self { file, origin })
    }

    /// Opens the archive at its start. A cloned descriptor would share its position with other readers.
    pub fn reader(&self) -> io::Result<File> {
        File::open(format!("/proc/self/fd/{}", self.file.as_raw_fd()))
    }
}

/// Returns `source` as an image name, unless it is a file or looks like one.
pub fn image_name(source: &Path) -> Option<&str> {
    let name = source.to_str()?;
    let is_name = name.starts_with(|first: char| first.is_ascii_alphanumeric())
        && !ARCHIVE_SUFFIXES.iter().any(|suffix| name.ends_with(suffix));

    (is_name && !source.exists()).then_some(name)
}

fn spool(source: &Path, scratch_dir: &Path) -> io::Result<File> {
    if source != "-" && source.is_file() {
        return File::open(source);
    }

    let file = tempfile::tempfile_in(scratch_dir)?;
    if source == "-" {
        copy_stream(io::stdin(), &file)?;
    } else if source.is_dir() {
        pack_layout(source, &file)?;
    } else {
        copy_stream(File::open(source)?, &file)?;
    }
    Ok(file)
}

/// Copies an archive of unknown size. It may take half of the free space, since a node extracts it afterwards.
fn copy_stream(source: impl Read, mut output: &File) -> io::Result<()> {
    let mut source = BufReader::new(source);
    // A tar file starts with a name, and a compressed one with a magic number.
    if source.fill_buf()?.first() == Some(&0) {
        return Err(io::Error::new(io::ErrorKind::InvalidData, "not an image archive"));
    }

    // A file system without a fixed size, such as ramfs, reports no blocks at all, although it is not full.
    let disk = rustix::fs::fstatvfs(output)?;
    let limit = if disk.f_blocks == 0 { u64::MAX } else { disk.f_bavail.saturating_mul(disk.f_frsize) / 2 };
    match io::copy(&mut bounded::Reader::new(source, limit), &mut output) {
        Err(error) if error.kind() == io::ErrorKind::FileTooLarge => {
            Err(io::Error::new(error.kind(), format!("{error}, which is half of the free disk space")))
        }
        copied => copied.map(drop),
    }
}

fn pack_layout(dir: &Path, output: &File) -> io::Result<()> {
    if !["index.json", "manifest.json"].iter().any(|index| dir.join(index).is_file()) {
        return Err(io::Error::other(
            "the directory is not an OCI layout; for an image of this name, add its tag",
        ));
    }

    let mut builder = tar::Builder::new(output);
    builder.append_dir_all(".", dir)?;
    builder.finish()
}

fn save(image: &str, scratch_dir: &Path) -> Result<File, Failure> {
    let mut causes = Vec::new();

    for (builder, mut command) in builders() {
        let file = tempfile::tempfile_in(scratch_dir)
            .map_err(|error| format!("{}: {error}", scratch_dir.display()))?;
        let output = run_into(command.args(["save", image]), &file);

        let cause = match output {
            Ok(output) if output.status.success() => return Ok(file),
            Ok(output) => String::from_utf8_lossy(&output.stderr).trim().to_owned(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => "not installed".to_owned(),
            Err(error) => error.to_string(),
        };
        causes.push(format!("{builder}: {cause}"));
    }
    Err(format!("{image} is neither a file nor an image that can be saved:\n  {}", causes.join("\n  "))
        .into())
}

/// Returns the programs that are asked for an image, in order. Each user has a Podman store of their own.
fn builders() -> Vec<(String, Command)> {
    let mut builders =
        vec![("docker".to_owned(), Command::new("docker")), ("podman".to_owned(), Command::new("podman"))];
    if let Some(user) = SudoUser::find() {
        builders.push((format!("podman as {}", user.name), user.command("podman")));
    }
    builders
}

/// Podman opens `/dev/stdout` again, so its user needs to be able to write `file`. The file has no name.
fn run_into(command: &mut Command, file: &File) -> io::Result<Output> {
    file.set_permissions(Permissions::from_mode(0o622))?;
    command.stdin(Stdio::null()).stdout(file.try_clone()?).output()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn image_name_excludes_paths_and_options() {
        for name in ["app", "app:dev", "localhost:5001/team/app:1.2"] {
            assert_eq!(image_name(Path::new(name)), Some(name));
        }
        for path in ["-", "--output=x", "./app", "/app", "app.tar", "out/app.tar.zst", "Cargo.toml"] {
            assert_eq!(image_name(Path::new(path)), None, "{path}");
        }
    }

    #[test]
    fn endless_zeros_are_no_image_archive() {
        let dir = tempfile::tempdir().unwrap();
        let error = ImageArchive::open(Path::new("/dev/zero"), dir.path()).unwrap_err();
        assert_eq!(error.to_string(), "/dev/zero: not an image archive");
    }
}

//! Replaces the CA and service account keys in steps, so that no component loses trust in another.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Component, Path};

use jiff::Timestamp;
use serde::{Deserialize, Serialize};

use super::authority::{CertificateAuthority, generate_key};
use super::certificate::pem_blocks;
use super::{CA_COMMON_NAME, Certificate, PkiError, files};

/// The file in the PKI directory that records a rotation in progress.
const ROTATION_FILE: &str = "rotation.json";

/// A rotation of CA and service account keys. New keys replace the old ones in three steps, with a period in
/// which both are trusted.
///
/// Each file holds a list of PEM blocks: all are trusted, and the first is used for signing.
/// [`Rotation::trust`] appends the new entries, [`Rotation::switch`] moves them to the front, and
/// [`Rotation::finish`] drops the old ones. Every machine that shares the keys must complete a step before
/// any starts the next. An interrupted step can be repeated. Before the second step, [`Rotation::abort`]
/// undoes the first.
#[derive(Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Rotation {
    /// The new PEM block for each file, keyed by its path relative to the PKI directory.
    files: BTreeMap<String, String>,
}

/// The last [`Rotation`] step that was applied to a PKI directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum RotationStep {
    /// The old and the new key are both trusted, and the old key signs.
    Trusted,
    /// The old and the new key are both trusted, and the new key signs.
    Switched,
}

/// The state of a new PEM block in its file. Variants are ordered by rotation progress.
#[derive(PartialEq, PartialOrd)]
enum NewKeyRotationState {
    Absent,
    /// The block follows an old one, which still signs.
    Trusted,
    /// The block comes first, and an old one is still trusted.
    Signing,
    /// The old blocks are gone.
    Alone,
}

impl fmt::Debug for Rotation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_list().entries(self.files.keys()).finish()
    }
}

impl Rotation {
    /// Adds a new service account key.
    ///
    /// # Errors
    /// Returns [`PkiError::Sign`] if the system's random number generator fails.
    pub fn with_service_account_key(mut self) -> Result<Self, PkiError> {
        self.files.insert("sa.key".into(), generate_key("service-accounts")?);
        Ok(self)
    }

    /// Adds a new CA for the [`Pki`](super::Pki) in the subdirectory `subdir`; `""` is the directory itself.
    ///
    /// # Errors
    /// Returns [`PkiError::Sign`] if the system's random number generator fails.
    pub fn with_ca(mut self, subdir: &str, now: Timestamp) -> Result<Self, PkiError> {
        // Use a distinct common name, so that a verifier that looks up issuers by name cannot confuse the old
        // and new CA.
        let name = format!("{CA_COMMON_NAME}@{}", now.as_second());
        let key = generate_key(CA_COMMON_NAME)?;
        let authority = CertificateAuthority::from_key(&key, &name, now)?;

        let subdir = Path::new(subdir);
        self.files.insert(subdir.join("ca.crt").display().to_string(), authority.cert_pem().to_owned());
        self.files.insert(subdir.join("ca.key").display().to_string(), key);
        Ok(self)
    }

    /// Leaves out the CA in the subdirectory `subdir`, for a machine that does not have it.
    #[must_use]
    pub fn without_ca(mut self, subdir: &str) -> Self {
        self.files.retain(|file, _| !Path::new(file).starts_with(subdir));
        self
    }

    /// Returns the last step of the rotation in `dir`, or `None` if no rotation is in progress.
    ///
    /// # Errors
    /// Returns a [`PkiError`] with the path of the file that is missing, unreadable or malformed.
    pub fn step(dir: &Path) -> Result<Option<RotationStep>, PkiError> {
        let Some(rotation) = Self::read(dir)? else { return Ok(None) };
        for (file, new) in &rotation.files {
            if read_pem_entries(&dir.join(file))?.first() != Some(new) {
                return Ok(Some(RotationStep::Trusted));
            }
        }
        Ok(Some(RotationStep::Switched))
    }

    /// Returns the step that was interrupted in `dir` and must be repeated, if any. An interrupted
    /// [`abort`](Self::abort) looks like an interrupted first step.
    ///
    /// # Errors
    /// Returns a [`PkiError`] with the path of the file that is missing, unreadable or malformed.
    pub fn interrupted(dir: &Path) -> Result<Option<RotationStep>, PkiError> {
        let Some(rotation) = Self::read(dir)? else { return Ok(None) };
        let states = rotation.entry_states(dir)?;

        // A step edits one file after another, so an interruption leaves some files behind.
        let has_begun_switch = states.contains(&NewKeyRotationState::Signing);
        if has_begun_switch && states.iter().any(|state| *state < NewKeyRotationState::Signing) {
            return Ok(Some(RotationStep::Switched));
        }
        if states.contains(&NewKeyRotationState::Absent) {
            return Ok(Some(RotationStep::Trusted));
        }
        Ok(None)
    }

    /// Checks that [`trust`](Self::trust) would accept these keys, and changes nothing.
    ///
    /// # Errors
    /// Fails in the same cases as `trust`.
    pub fn validate(&self, dir: &Path) -> Result<(), PkiError> {
        if Self::read(dir)?.is_some_and(|other| other != *self) {
            return Err(rotation_error(
                &dir.join(ROTATION_FILE),
                "holds another rotation: finish or abort that first",
            ));
        }
        for (file, new) in &self.files {
            validate_new_entry(dir, file, new)?;
        }
        Ok(())
    }

    /// Step 1: makes `dir` trust the new keys in addition to the old ones.
    ///
    /// # Errors
    /// Returns [`PkiError::Rotation`] if another rotation is in progress, or a CA was provided externally (is
    /// not [managed](Certificate::is_managed)).
    pub fn trust(&self, dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        self.validate(dir)?;
        files::write_secret(&dir.join(ROTATION_FILE), &serde_json::json!(self).to_string())?;
        self.edit_files(dir, |list, new| {
            // An interrupted attempt may have added the entry already.
            if !list.contains(new) {
                list.push(new.clone());
            }
        })
    }

    /// Step 2: starts signing with the new keys. [`Pki`](super::Pki) reissues each certificate when it is
    /// next requested.
    ///
    /// # Errors
    /// Returns [`PkiError::Rotation`] if no rotation is in progress.
    pub fn switch(dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        Self::in_progress(dir)?.edit_files(dir, |list, new| {
            list.retain(|entry| entry != new);
            list.insert(0, new.clone());
        })
    }

    /// Step 3: deletes the old keys, so that certificates and tokens signed by them are no longer trusted.
    ///
    /// # Errors
    /// Returns [`PkiError::Rotation`] if the second step has not completed.
    pub fn finish(dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        let rotation = Self::in_progress(dir)?;
        if Self::step(dir)? != Some(RotationStep::Switched) {
            return Err(rotation_error(
                &dir.join(ROTATION_FILE),
                "holds keys that do not sign yet: switch to them first",
            ));
        }
        rotation.edit_files(dir, |list, _| list.truncate(1))?;
        files::remove(&dir.join(ROTATION_FILE))
    }

    /// Undoes the first step by deleting the new keys. Only safe if no other machine that shares the keys has
    /// run the second step.
    ///
    /// # Errors
    /// Returns [`PkiError::Rotation`] if no rotation is in progress, or if the second step has begun.
    pub fn abort(dir: &Path) -> Result<(), PkiError> {
        let _lock = files::lock(dir)?;
        let rotation = Self::in_progress(dir)?;
        if rotation.entry_states(dir)?.contains(&NewKeyRotationState::Signing) {
            return Err(rotation_error(
                &dir.join(ROTATION_FILE),
                "holds keys that sign already: finish the rotation",
            ));
        }
        rotation.edit_files(dir, |list, new| {
            if list.len() > 1 {
                list.retain(|entry| entry != new);
            }
        })?;
        files::remove(&dir.join(ROTATION_FILE))
    }

    fn entry_states(&self, dir: &Path) -> Result<Vec<NewKeyRotationState>, PkiError> {
        let mut states = Vec::new();
        for (file, new) in &self.files {
            let list = read_pem_entries(&dir.join(file))?;
            let state = match list.iter().position(|entry| entry == new) {
                None => NewKeyRotationState::Absent,
                Some(0) if list.len() == 1 => NewKeyRotationState::Alone,
                Some(0) => NewKeyRotationState::Signing,
                Some(_) => NewKeyRotationState::Trusted,
            };
            states.push(state);
        }
        Ok(states)
    }

    fn read(dir: &Path) -> Result<Option<Self>, PkiError> {
        let path = dir.join(ROTATION_FILE);
        let Some(text) = files::read(&path)? else { return Ok(None) };
        match serde_json::from_str(&text) {
            Ok(rotation) => Ok(Some(rotation)),
            Err(_) => Err(PkiError::Malformed { path, wanted: "a key rotation" }),
        }
    }

    fn in_progress(dir: &Path) -> Result<Self, PkiError> {
        Self::read(dir)?
            .ok_or_else(|| rotation_error(dir, "has no rotation in progress: trust new keys first"))
    }

    fn edit_files(&self, dir: &Path, change: impl Fn(&mut Vec<String>, &String)) -> Result<(), PkiError> {
        // A `Pki` in a subdirectory locks only that subdirectory, and must not see a mismatched certificate
        // and key.
        let subdirs = self.files.keys().filter_map(|file| file.strip_suffix("/ca.key"));
        let _locks = subdirs.map(|subdir| files::lock(&dir.join(subdir))).collect::<Result<Vec<_>, _>>()?;

        for (file, new) in &self.files {
            let path = dir.join(file);
            let mut list = read_pem_entries(&path)?;
            change(&mut list, new);

            if file.ends_with(".crt") {
                files::write_public(&path, &list.concat())?;
            } else {
                files::write_secret(&path, &list.concat())?;
            }
        }
        Ok(())
    }
}

fn validate_new_entry(dir: &Path, file: &str, new: &str) -> Result<(), PkiError> {
    // A rotation may come from another machine, so its paths must not lead out of the directory.
    let path = dir.join(file);
    let is_below = Path::new(file).components().all(|part| matches!(part, Component::Normal(_)));
    if !is_below || pem_blocks(new) != [new] {
        return Err(rotation_error(&path, "is no file of a PKI, or its new entry is damaged"));
    }

    let entries = read_pem_entries(&path)?;
    if file.ends_with(".crt") && !entries.iter().all(|pem| is_managed(pem)) {
        return Err(rotation_error(&path, "holds a CA that was not issued here, which is never replaced"));
    }
    Ok(())
}

fn is_managed(cert_pem: &str) -> bool {
    Certificate::parse(cert_pem).is_some_and(|certificate| certificate.is_managed())
}

fn read_pem_entries(path: &Path) -> Result<Vec<String>, PkiError> {
    files::read(path)?.map(|text| pem_blocks(&text)).ok_or_else(|| rotation_error(path, "does not exist"))
}

fn rotation_error(path: &Path, why: &'static str) -> PkiError {
    PkiError::Rotation { path: path.to_owned(), why }
}

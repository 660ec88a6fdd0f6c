//! Finds and rewrites the files from which the processes of an authority read its revocation list.
//!
//! The list of a folder goes to a file of `revocation_lists` if its security file has that setting, because another program can own
//! the roots. Otherwise it follows the roots.

use std::{
    collections::{BTreeMap, BTreeSet},
    fs::{self, File},
    io::{self, Write},
    path::{Path, PathBuf},
};

use rcgen::CertificateRevocationList;
use rpcnet::transport::tls::Pem;
use rpcnet_cluster::Security;
use x509_parser::parse_x509_certificate;

use super::{Authority, has_public_key, intact_certificates, read_pem, revoke::Revoked};

const BEGIN_MARKER: &str = "-----BEGIN X509 CRL-----";
const END_MARKER: &str = "-----END X509 CRL-----";

pub(super) struct ListFiles<'a> {
    authority: &'a Authority,
    /// The files that get the new list.
    targets: BTreeMap<PathBuf, Remainder>,
    /// The targets that are the roots of a process, which ignores the list if their other text is invalid.
    process_roots: BTreeSet<PathBuf>,
    /// The targets that `revocation_lists` names, to which the same applies.
    process_lists: BTreeSet<PathBuf>,
    /// The entries of the authority's lists in all files.
    pub(super) revoked: Revoked,
    /// The notes about folders and lists that stay as they are.
    pub(super) skipped: Vec<String>,
    /// The errors of files that may need the list. They must not delay the revocation in the other folders.
    pub(super) invalid: Vec<String>,
}

/// The content of a file without the lists of the authority.
#[derive(Default)]
struct Remainder {
    bytes: Vec<u8>,
    had_list: bool,
    /// Whether the file was one list in DER, which other programs may expect again.
    was_der: bool,
}

impl Remainder {
    fn has_only_comments(&self) -> bool {
        let mut lines = self.bytes.split(|byte| b"\r\n".contains(byte));
        lines.all(|line| matches!(line.trim_ascii(), [] | [b'#', ..]))
    }

    fn followed_by(&self, list: &[u8]) -> Vec<u8> {
        if self.bytes.is_empty() { list.to_vec() } else { [self.bytes.as_slice(), b"\n", list].concat() }
    }
}

impl<'a> ListFiles<'a> {
    pub(super) fn find(authority: &'a Authority) -> rpcnet::Result<Self> {
        let folder = &authority.folder;
        let entries: io::Result<Vec<_>> =
            folder.read_dir().and_then(|entries| entries.map(|entry| Ok(entry?.path())).collect());
        let mut paths = entries.map_err(|error| format!("cannot read {}: {error}", folder.display()))?;
        paths.sort();

        let (targets, process_roots, process_lists, revoked) = Default::default();
        let mut files = Self {
            authority,
            targets,
            process_roots,
            process_lists,
            revoked,
            skipped: Vec::new(),
            invalid: Vec::new(),
        };

        // `issue` copies this file, so it has the list in each layout.
        let own_roots = folder.join("ca.crt");
        let remainder = files.take_lists(&own_roots)?;
        files.targets.insert(own_roots, remainder);

        for folder in paths.iter().filter(|path| path.is_dir()).chain([folder]) {
            if let Err(error) = files.add_folder(folder) {
                files.invalid.push(error.to_string());
            }
        }

        files.skipped.sort();
        files.skipped.dedup();
        Ok(files)
    }

    fn add_folder(&mut self, folder: &Path) -> rpcnet::Result<()> {
        let (security_file, default_roots) = (folder.join("security.toml"), folder.join("ca.crt"));
        let (mut roots, mut lists, mut errors) = (default_roots.clone(), Vec::new(), Vec::new());
        if may_exist(&security_file) {
            match Security::trust_paths(&security_file) {
                Ok(paths) => (roots, lists) = paths,
                Err(error) => errors.push(error.to_string()),
            }
        }

        // The security file can name the roots by their path in a container. With cert-manager, only the container has them.
        let mut all_roots = BTreeSet::from([roots, default_roots]);
        all_roots.retain(|path| may_exist(path));
        if all_roots.is_empty() && lists.is_empty() && errors.is_empty() {
            self.skipped.push(format!("skipped {}, which has no roots and names no lists", folder.display()));
        }

        let has_process = folder != self.authority.folder || may_exist(&security_file);
        let mut gets_list = all_roots.is_empty() && !lists.is_empty();
        for path in all_roots {
            if !self.has_authority(&path, &mut errors)? {
                continue;
            }

            gets_list = true;
            let remainder = self.take_lists(&path)?;
            if lists.is_empty() {
                self.process_roots.extend(has_process.then(|| path.clone()));
                self.targets.insert(path, remainder);
            }
        }

        // Invalid files do not show whether their process trusts the authority, but its certificate does.
        if !gets_list && self.has_issued(&folder.join("tls.crt")) {
            self.invalid.append(&mut errors);
        }
        self.skipped.extend(errors.iter().map(|error| format!("skipped an invalid file: {error}")));

        if gets_list { self.add_one_of(lists) } else { Ok(()) }
    }

    /// Returns whether a file of roots has the authority. If not, adds the reason to `errors` or to `skipped`.
    fn has_authority(&mut self, path: &Path, errors: &mut Vec<String>) -> rpcnet::Result<bool> {
        let (text, key) = (read_pem(path)?, self.authority.issuer.key().public_key_raw());

        match text.roots() {
            Ok(roots) if roots.iter().any(|root| has_public_key(root, key)) => return Ok(true),
            Ok(_) => {
                self.skipped.push(format!("skipped {}, which does not have this authority", path.display()));
            }
            Err(_) if intact_certificates(&text).any(|root| has_public_key(&root, key)) => return Ok(true),
            // DER or UTF-16 can hide the authority.
            Err(error) if str::from_utf8(text.bytes()).is_err() => return Err(error.into()),
            Err(error) => errors.push(error.to_string()),
        }
        Ok(false)
    }

    fn has_issued(&self, path: &Path) -> bool {
        let Ok(chain) = read_pem(path).and_then(|text| text.certificates()) else { return false };

        match (parse_x509_certificate(&chain[0]), parse_x509_certificate(&self.authority.root)) {
            (Ok((_, certificate)), Ok((_, root))) => {
                certificate.verify_signature(Some(root.public_key())).is_ok()
            }
            _ => false,
        }
    }

    /// Selects a file that has a list of the authority, or else one without lists, because another program can own the others.
    fn add_one_of(&mut self, lists: Vec<PathBuf>) -> rpcnet::Result<()> {
        let mut candidates = Vec::new();
        for path in lists {
            let remainder = if may_exist(&path) { self.take_lists(&path)? } else { Remainder::default() };
            candidates.push((path, remainder));
        }

        let rank = |remainder: &Remainder| (!remainder.had_list, !remainder.has_only_comments());
        if let Some((path, remainder)) = candidates.into_iter().min_by_key(|(_, remainder)| rank(remainder)) {
            self.process_lists.insert(path.clone());
            self.targets.insert(path, remainder);
        }
        Ok(())
    }

    /// Adds the entries of the authority's lists in a file to `revoked`.
    fn take_lists(&mut self, path: &Path) -> rpcnet::Result<Remainder> {
        let file = read_pem(path)?;
        let lists = file.lists().unwrap_or_else(|cause| vec![Err(cause)]);
        self.skipped.extend(lists.into_iter().filter_map(Result::err).map(|cause| {
            format!(
                "skipped an unreadable list in {}, so the new one may lack its entries: {cause}",
                path.display()
            )
        }));

        let (text, der_lists) = file.split_der();
        let (mut remainder, mut rest) = (Remainder::default(), text.bytes());

        // Each section is read alone, so that damage in another one loses none of its entries.
        while let Some(end) = positions(rest, END_MARKER).next() {
            let (part, after) = rest.split_at(end + END_MARKER.len());
            let (before, section) = part.split_at(positions(part, BEGIN_MARKER).last().unwrap_or(part.len()));

            let is_taken = self.take_list(section);
            remainder.bytes.extend(if is_taken { before } else { part });
            remainder.had_list |= is_taken;
            rest = after;
        }
        remainder.bytes.extend(rest);
        remainder.bytes.truncate(remainder.bytes.trim_ascii_end().len());

        for list in der_lists {
            if self.take_list(list) {
                remainder.had_list = true;
                remainder.was_der = list == file.bytes();
            } else {
                remainder.bytes = remainder.followed_by(list);
            }
        }
        Ok(remainder)
    }

    /// Adds the entries of one list to `revoked` if the authority has signed it, and returns whether it has.
    fn take_list(&mut self, bytes: &[u8]) -> bool {
        let lists = Pem::from_bytes(bytes).read().ok().and_then(|section| section.lists().ok());
        let Some(Ok(list)) = lists.and_then(|mut lists| lists.pop()) else { return false };

        let is_own = list.is_from(&self.authority.root.as_slice().into());
        if is_own {
            self.revoked.extend(list.revoked);
        }
        is_own
    }

    /// Returns the paths of the changed files.
    pub(super) fn write(&mut self, list: &CertificateRevocationList) -> rpcnet::Result<Vec<PathBuf>> {
        let (pem, mut changed) = (list.pem()?, Vec::new());

        for (path, remainder) in &self.targets {
            let content =
                if remainder.was_der { list.der().to_vec() } else { remainder.followed_by(pem.as_bytes()) };

            match replace_file(path, &content) {
                Ok(()) => changed.push(path.clone()),
                Err(error) => self.invalid.push(format!("cannot write {}: {error}", path.display())),
            }
        }

        for path in self.process_roots.union(&self.process_lists) {
            let checked = read_pem(path).and_then(|file| {
                if self.process_roots.contains(path) {
                    file.roots()?;
                }
                file.check_lists()
            });
            self.invalid.extend(checked.err().map(|error| error.to_string()));
        }
        Ok(changed)
    }
}

fn positions(bytes: &[u8], marker: &str) -> impl Iterator<Item = usize> {
    (0..bytes.len()).filter(move |&start| bytes[start..].starts_with(marker.as_bytes()))
}

/// A file in an unreadable folder must cause an error, because its process would keep accepting the certificate.
fn may_exist(path: &Path) -> bool {
    path.try_exists().unwrap_or(true)
}

/// Replaces a file in one step, because a process can read it at any time. Keeps its owner, its permissions and the links to it.
fn replace_file(path: &Path, content: &[u8]) -> io::Result<()> {
    if !may_exist(path) {
        File::create(path)?;
    }

    let path = path.canonicalize()?;
    let (metadata, temporary) =
        (path.metadata()?, path.with_added_extension(uuid::Uuid::new_v4().to_string()));

    let replace = || {
        let mut file = File::create_new(&temporary)?;
        file.set_permissions(metadata.permissions())?;
        #[cfg(unix)]
        {
            use std::os::unix::fs::{MetadataExt, fchown};
            fchown(&file, Some(metadata.uid()), Some(metadata.gid()))?;
        }

        file.write_all(content)?;
        file.sync_all()?;
        fs::rename(&temporary, &path)
    };
    replace().inspect_err(|_| drop(fs::remove_file(&temporary)))
}

//! Opens what a route may serve, and nothing else. This blocks, and runs on a disk thread.

use std::cell::OnceCell;
use std::fs::{File, Metadata};
use std::io::{self, ErrorKind, Read as _};
use std::path::{Path, PathBuf};

use evenkeel_config::{Htaccess, HtaccessPath, NearerRules, StaticFiles};
use evenkeel_disk::{Folder, is_private, is_spelled_exactly, leaves_folder};
use evenkeel_types::decode_text_lossy;

use super::links::RefusedLink;
use super::php_source::is_hidden_source;

const MAX_HTACCESS_BYTES: u64 = 1 << 20;

/// The open `files.root`.
pub(super) struct Root<'c> {
    config: &'c StaticFiles,
    folder: Folder,
    /// The first link that was not followed.
    pub(super) refused_link: OnceCell<RefusedLink>,
}

impl<'c> Root<'c> {
    pub(super) fn new(config: &'c StaticFiles) -> io::Result<Self> {
        Ok(Self { config, folder: Folder::open(&config.folder)?, refused_link: OnceCell::new() })
    }

    /// Like [`Self::open_any`], for a file whose content may be sent.
    pub(super) fn open(
        &self,
        path: &Path,
        is_wanted: fn(&Metadata) -> bool,
    ) -> io::Result<(File, Metadata)> {
        let (file, metadata) = self.open_any(path, is_wanted)?;
        let is_hidden = match metadata.is_file() {
            true => is_hidden_source(self.config, path, &file)? || self.is_denied(path, false)?,
            false => self.is_denied(&path.join("*"), false)?,
        };
        if is_hidden {
            return Err(ErrorKind::NotFound.into());
        }
        Ok((file, metadata))
    }

    /// Whether the nearest `.htaccess` with a rule for this file denies access. That of the root does not
    /// count, since the configuration publishes this very folder.
    pub(super) fn is_denied(&self, path: &Path, is_script: bool) -> io::Result<bool> {
        if !self.config.obeys_htaccess {
            return Ok(false);
        }

        let mut nearer = NearerRules::default();
        for folder in path.ancestors().skip(1).filter(|folder| !folder.as_os_str().is_empty()) {
            let rules = read_htaccess(&self.config.folder.join(folder).join(".htaccess"))?;
            let Some(rules) = rules else { continue };

            let in_folder = &path.strip_prefix(folder).unwrap_or(path).to_string_lossy();
            let url = &format!("{}/{}", self.config.url_prefix, path.display());
            if let Some(is_denied) =
                rules.decide(HtaccessPath { url, in_folder }, is_script, &mut nearer)
            {
                return Ok(is_denied);
            }
        }
        Ok(false)
    }

    /// Opens a path that is of the wanted kind, and not one of our own secrets. All else is missing.
    pub(super) fn open_any(
        &self,
        path: &Path,
        is_wanted: fn(&Metadata) -> bool,
    ) -> io::Result<(File, Metadata)> {
        let file = match self.folder.open_beneath(or_current(path)) {
            Err(error) if leaves_folder(&error) => self.open_linked(path)?,
            file => file?,
        };

        let metadata = file.metadata()?;
        if !is_wanted(&metadata)
            || is_private(&self.config.folder, path, &file, &metadata)?
            || self.is_in_private_folder(path)?
            || !is_spelled_exactly(&self.config.folder, path)?
        {
            return Err(ErrorKind::NotFound.into());
        }
        Ok((file, metadata))
    }

    /// See [`StaticFiles::private_folders`].
    fn is_in_private_folder(&self, path: &Path) -> io::Result<bool> {
        if self.config.private_folders.is_empty() {
            return Ok(false);
        }

        let real = self.config.folder.join(path).canonicalize()?;
        let mut private = self.config.private_folders.iter().flat_map(|own| own.canonicalize());
        Ok(private.any(|folder| real.starts_with(folder)))
    }

    /// Opens a path whose links lead into a folder of `allow_links_to`.
    fn open_linked(&self, path: &Path) -> io::Result<File> {
        // With a final slash, a link would look like its folder.
        let path: PathBuf = self.config.folder.join(path).components().collect();

        // The cause of an error may be in a folder about which clients must learn nothing.
        let real = path.canonicalize().map_err(|_| ErrorKind::NotFound)?;

        for allowed in self.config.link_folders.iter().flat_map(|folder| folder.canonicalize()) {
            if let Ok(rest) = real.strip_prefix(&allowed) {
                // This stays in the folder even if a link has changed meanwhile.
                return Folder::open(&allowed)?.open_beneath(or_current(rest));
            }
        }

        if self.refused_link.get().is_none()
            && let Some(link) = RefusedLink::of(&path)
        {
            self.refused_link.get_or_init(|| link);
        }
        Err(ErrorKind::NotFound.into())
    }
}

/// As in Apache, a file that cannot be read closes its folder.
fn read_htaccess(path: &Path) -> io::Result<Option<Htaccess>> {
    // Opening a pipe would block.
    if !path.is_file() {
        return Ok(None);
    }

    let mut bytes = Vec::new();
    File::open(path)?.take(MAX_HTACCESS_BYTES).read_to_end(&mut bytes)?;
    Ok(Some(Htaccess::parse(&decode_text_lossy(&bytes))))
}

fn or_current(path: &Path) -> &Path {
    if path.as_os_str().is_empty() { Path::new(".") } else { path }
}

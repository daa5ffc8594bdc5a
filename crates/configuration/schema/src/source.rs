//! Access to what a configuration refers to, provided by the caller.

use std::any::Any;
use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use evenkeel_tls::TrustStore;

use crate::extension::Extensions;

/// The only access to the files, environment variables and secrets that a configuration names.
///
/// Any API client can send a configuration, and a mistake may name any file. So an implementation
/// must open files without blocking, read only regular files (no pipes, sockets, devices or
/// folders), and read at most one byte more than the limit. It must report whatever it rejects.
pub trait Source {
    /// The files that match an `include` pattern, sorted by name. If none matches, the list is
    /// empty; that is not an error.
    ///
    /// # Errors
    /// Why the pattern cannot be searched, in an operator's terms.
    fn include(&self, pattern: &str) -> Result<Files<'_>, String>;

    /// The value of an environment variable; `None` if it is unset or not valid text.
    fn env(&self, name: &str) -> Option<String>;

    /// Whether the configuration may refer to environment variables at all.
    fn has_environment(&self) -> bool {
        true
    }

    /// The time in seconds since 1970; `None` if nothing should depend on it.
    fn now(&self) -> Option<i64> {
        None
    }

    /// The text of a file with a secret, at most
    /// [`MAX_SECRET_BYTES`](crate::limits::MAX_SECRET_BYTES) long.
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn secret_file(&self, path: &str) -> Result<String, String>;

    /// [`Source::secret_file`] for a PEM file with our own certificate or key, which is not decoded
    /// so that another format can be recognised.
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn key_file(&self, path: &str) -> Result<Vec<u8>, String> {
        self.secret_file(path).map(String::into_bytes)
    }

    /// The text of a file with users, at most [`MAX_USERS_BYTES`](crate::limits::MAX_USERS_BYTES)
    /// long.
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn users_file(&self, path: &str) -> Result<String, String> {
        self.secret_file(path)
    }

    /// The content of a file with a certificate or something belonging to one, at most
    /// [`MAX_CERTIFICATE_BYTES`](crate::limits::MAX_CERTIFICATE_BYTES) long; `None` if there is no
    /// such file.
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn certificate_file(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        self.secret_file(path).map(|text| Some(text.into_bytes()))
    }

    /// The names of the files in a folder, and in its subfolders as `folder/file`, sorted and
    /// without hidden ones. At most
    /// [`MAX_CERTIFICATE_FILES`](crate::limits::MAX_CERTIFICATE_FILES).
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn certificate_folder(&self, _path: &str) -> Result<Vec<String>, String> {
        Err("folders cannot be read here".into())
    }

    /// The text of a file with the certificates of authorities, at most
    /// [`MAX_AUTHORITIES_BYTES`](crate::limits::MAX_AUTHORITIES_BYTES) long; for `None`, the list
    /// that this system trusts.
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn authorities(&self, _path: Option<&str>) -> Result<String, String> {
        Err("files cannot be read here".into())
    }

    /// The content of a file that is the body of a response, at most
    /// [`MAX_PAGE_BYTES`](crate::limits::MAX_PAGE_BYTES) long.
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn page_file(&self, path: &str) -> Result<Vec<u8>, String> {
        self.key_file(path)
    }

    /// The text of a file with Lua code; `None` if there is no such file.
    ///
    /// # Errors
    /// Why it could not be read, in an operator's terms.
    fn script_file(&self, path: &str) -> Result<Option<String>, String> {
        Ok(self.users_file(path).ok())
    }

    /// The path by which the process opens a list or a database, and its content of at most
    /// [`MAX_DATA_BYTES`](crate::limits::MAX_DATA_BYTES), or why that cannot be read.
    fn data_file(&self, path: &str) -> (PathBuf, Result<Vec<u8>, String>) {
        (path.into(), self.key_file(path))
    }

    /// A number that differs after any change of a [data file](Source::data_file); `None` if that
    /// is not certain, or the file cannot be read.
    fn data_file_version(&self, _path: &str) -> Option<u64> {
        None
    }

    /// The absolute paths of a folder in the configuration: as it is written, and without its links.
    fn real_folders(&self, path: &str) -> Vec<PathBuf> {
        vec![Path::new(".").join(path)]
    }

    /// The `.htaccess` files below a [served folder](Source::served_folder), each with the path of its own
    /// folder in there. It looks at no more entries than `budget`, and subtracts them.
    fn htaccess_files(&self, _folder: &Path, _budget: &mut usize) -> Vec<(String, String)> {
        Vec::new()
    }

    /// Finds a folder whose files are to be served.
    ///
    /// # Errors
    /// Why it cannot be served, in an operator's terms.
    fn served_folder(&self, _path: &str) -> Result<ServedFolder, String> {
        Err("files cannot be served here".into())
    }

    /// Why a path, relative to the working directory, is known not to be a folder.
    fn folder_problem(&self, _path: &Path) -> Option<String> {
        None
    }

    /// One of the PHP scripts in a [served folder](Source::served_folder), if it has any.
    fn php_script(&self, _folder: &Path) -> Option<PathBuf> {
        None
    }

    /// Values for the readers of particular tables, each of another type. For a configuration, they are
    /// the one in use, which the new one replaces, and the files of the old process in an upgrade.
    /// Certificate files that are broken now keep their last valid content from there.
    fn attachments(&self) -> Vec<&dyn Any> {
        Vec::new()
    }

    /// Whether listeners keep the certificates of the running configuration without reading their files
    /// again, as for a change that concerns only a route or a target.
    fn keeps_certificates(&self) -> bool {
        false
    }

    /// Whether the configuration is for a process that starts. A file that only some sites need is then a
    /// hint if it cannot be used, since no running configuration would go on serving the other sites.
    fn is_starting(&self) -> bool {
        false
    }

    /// The authorities that were last read from these files, in case they are broken now.
    fn last_authorities(&self, _paths: &[&str]) -> Option<Arc<TrustStore>> {
        None
    }

    /// The extensions of the embedding application, if any.
    fn extensions(&self) -> Option<&Extensions> {
        None
    }

    /// Whether this machine has the address; `true` if unknown.
    fn has_address(&self, _address: IpAddr) -> bool {
        true
    }
}

impl dyn Source + '_ {
    /// The one of [`Source::attachments`] that has this type.
    pub fn attachment<T: Any>(&self) -> Option<&T> {
        self.attachments().into_iter().find_map(|value| value.downcast_ref())
    }
}

/// The result of [`Source::served_folder`].
#[derive(Debug)]
pub struct ServedFolder {
    /// The path by which the process opens it.
    pub path: PathBuf,
    /// Why it cannot be opened at present.
    pub problem: Option<String>,
}

/// Included files, each read only when its turn comes: name (for messages) and text, at most
/// [`MAX_FILE_BYTES`](crate::limits::MAX_FILE_BYTES) long, or why it could not be read.
pub type Files<'s> = Box<dyn Iterator<Item = Result<(String, String), String>> + 's>;

/// An empty source: for texts that refer to nothing, and for tests.
#[derive(Debug, Clone, Copy, Default)]
pub struct EmptySource;

impl Source for EmptySource {
    fn include(&self, _pattern: &str) -> Result<Files<'_>, String> {
        Err("files cannot be included here".into())
    }

    fn env(&self, _name: &str) -> Option<String> {
        None
    }

    fn secret_file(&self, _path: &str) -> Result<String, String> {
        Err("files cannot be read here".into())
    }
}

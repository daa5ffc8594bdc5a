//! What `files` should not serve. The [loader](super::loader) marks the secrets that it reads; this
//! has the rest.

use std::collections::VecDeque;
use std::fs::FileType;
use std::path::{Path, PathBuf};

use evenkeel_config::Config;
use evenkeel_disk::{PrivatePath, mark_private};

use crate::process::state_dir::{certificate_folder, history_file};

/// The systemd unit reads the admin token and other variables from it.
const ENVIRONMENT_FILE: &str = "/etc/evenkeel/environment";
/// An application has scripts near its top, and a large site must not slow down a reload.
const MAX_SEARCHED_ENTRIES: usize = 1_000;
/// As in `wp-content/uploads/woocommerce_uploads`.
const MAX_HTACCESS_DEPTH: usize = 3;
const MAX_HTACCESS_BYTES: u64 = 64 << 10;

/// Marks the state, the cache and the logs of a configuration, which is in `file`.
pub(crate) fn hide_own_files(config: &Config, file: Option<&Path>) {
    let certificates = certificate_folder(config, file);
    if let Some(state) = certificates.parent() {
        mark_private(state, PrivatePath::ExceptRoots);
    }

    if config.history.is_some() {
        for suffix in ["", "-wal", "-shm"] {
            let mut name = history_file(config, file).into_os_string();
            name.push(suffix);
            mark_private(name.as_ref(), PrivatePath::All);
        }
    }

    if let Some(disk) = &config.cache.disk {
        for name in evenkeel_disk::store::OWN_NAMES {
            mark_private(&disk.folder.join(name), PrivatePath::All);
        }
    }

    let folder = file.and_then(Path::parent).unwrap_or(Path::new(""));
    let kubeconfig = config.kubernetes.as_ref().and_then(|own| own.kubeconfig.as_ref());
    let paths = [
        Some(certificates),
        Some(ENVIRONMENT_FILE.into()),
        kubeconfig.map(|path| folder.join(path)),
        config.access_log.as_ref().and_then(|log| log.path.clone()),
        config.admin.as_ref().and_then(|admin| admin.audit_log.clone()),
    ];
    for path in paths.into_iter().flatten() {
        mark_private(&path, PrivatePath::All);
    }
}

/// Marks a PEM file or a JWK set if it has a secret key. Certificates and public keys may be meant
/// for download.
pub(super) fn hide_if_secret(path: &Path, content: &[u8]) {
    let text = evenkeel_types::decode_text_lossy(content);
    // These members of a JWK hold a symmetric and a private key (RFC 7518 §6).
    if ["PRIVATE KEY", "\"k\"", "\"d\""].iter().any(|sign| text.contains(sign)) {
        mark_private(path, PrivatePath::All);
    }
}

/// A PHP script in a folder, relative to it.
pub(super) fn find_php_script(root: &Path) -> Option<PathBuf> {
    let mut folders = VecDeque::from([PathBuf::new()]);
    let mut budget = MAX_SEARCHED_ENTRIES;
    while let Some(folder) = folders.pop_front() {
        for entry in root.join(&folder).read_dir().into_iter().flatten().flatten() {
            budget = budget.checked_sub(1)?;
            let name = entry.file_name();
            if name.as_encoded_bytes().starts_with(b".") {
                continue;
            }

            let path = folder.join(name);
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                folders.push_back(path);
            } else if path.extension().is_some_and(|end| end.eq_ignore_ascii_case("php")) {
                return Some(path);
            }
        }
    }
    None
}

/// See [`Source::htaccess_files`](evenkeel_config::Source::htaccess_files). Upper folders come first.
pub(super) fn find_htaccess_files(root: &Path, budget: &mut usize) -> Vec<(String, String)> {
    let mut found = Vec::new();
    let mut folders = VecDeque::from([(String::new(), 0)]);

    while let Some((folder, depth)) = folders.pop_front() {
        let path = root.join(&folder);
        if let Some(text) = read_htaccess(&path.join(".htaccess")).filter(|_| depth > 0) {
            found.push((folder.clone(), text));
        }
        if depth == MAX_HTACCESS_DEPTH {
            continue;
        }

        for entry in path.read_dir().into_iter().flatten().flatten().take(*budget) {
            *budget -= 1;
            let Ok(name) = entry.file_name().into_string() else { continue };

            // A release often links to a folder of data that outlasts it.
            let is_folder =
                |kind: FileType| kind.is_dir() || kind.is_symlink() && entry.path().is_dir();
            if !name.starts_with('.') && entry.file_type().is_ok_and(is_folder) {
                folders.push_back((format!("{folder}{name}/"), depth + 1));
            }
        }
    }

    found.sort();
    found
}

/// Opening a pipe would block.
fn read_htaccess(path: &Path) -> Option<String> {
    path.metadata().ok().filter(|about| about.is_file() && about.len() <= MAX_HTACCESS_BYTES)?;
    Some(evenkeel_types::decode_text_lossy(&std::fs::read(path).ok()?).into_owned())
}

//! How each system adds and removes a trusted root.

use std::path::Path;

/// The folder for added roots and the program that applies it: Debian and Alpine, Fedora, Arch, SUSE.
const LINUX_STORES: [(&str, &str); 4] = [
    ("/usr/local/share/ca-certificates", "update-ca-certificates"),
    ("/etc/pki/ca-trust/source/anchors", "update-ca-trust"),
    ("/etc/ca-certificates/trust-source/anchors", "update-ca-trust"),
    ("/etc/pki/trust/anchors", "update-ca-certificates"),
];

/// It is in the `TRUSTPATH` of certctl(8), but a new system does not have it.
const FREEBSD_FOLDER: &str = "/usr/local/share/certs";
const MACOS_KEYCHAIN: &str = "/Library/Keychains/System.keychain";

pub(super) enum TrustStore {
    /// One file for each root, and the command line that applies them.
    Folder {
        path: &'static str,
        update: &'static str,
    },
    Keychain,
}

impl TrustStore {
    /// `system` is a value of [`std::env::consts::OS`].
    pub(super) fn of(system: &str) -> Option<Self> {
        let (path, update) = match system {
            "macos" => return Some(Self::Keychain),
            "freebsd" => (FREEBSD_FOLDER, "certctl rehash"),
            _ => LINUX_STORES.into_iter().find(|(folder, _)| Path::new(folder).is_dir())?,
        };
        Some(Self::Folder { path, update })
    }

    pub(super) fn location(&self) -> &'static str {
        match self {
            Self::Folder { path, .. } => path,
            Self::Keychain => MACOS_KEYCHAIN,
        }
    }

    /// The words of the commands that root must run for the certificate in `file`.
    pub(super) fn commands(&self, name: &str, file: &Path, is_trusted: bool) -> Vec<Vec<String>> {
        let command = |start: &str, paths: &[&str]| {
            start.split(' ').chain(paths.iter().copied()).map(str::to_owned).collect()
        };
        let file = &*file.to_string_lossy();
        let installed = &format!("{}/{name}.crt", self.location());

        match (self, is_trusted) {
            (Self::Folder { path, update }, true) => {
                let create = (!Path::new(path).is_dir()).then(|| command("install -d", &[path]));
                let add = [command("install -m 644", &[file, installed]), command(update, &[])];
                create.into_iter().chain(add).collect()
            }
            (Self::Folder { update, .. }, false) => {
                vec![command("rm -f", &[installed]), command(update, &[])]
            }
            (Self::Keychain, true) => {
                vec![command("security add-trusted-cert -d -k", &[MACOS_KEYCHAIN, file])]
            }
            (Self::Keychain, false) => vec![command("security remove-trusted-cert -d", &[file])],
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn macos_and_freebsd_use_their_own_tools() {
        for (system, is_trusted, end) in [
            ("macos", true, "add-trusted-cert -d -k /Library/Keychains/System.keychain a.pem"),
            ("macos", false, "security remove-trusted-cert -d a.pem"),
            ("freebsd", true, "a.pem /usr/local/share/certs/ca.crt certctl rehash"),
            ("freebsd", false, "rm -f /usr/local/share/certs/ca.crt certctl rehash"),
        ] {
            let commands =
                TrustStore::of(system).unwrap().commands("ca", "a.pem".as_ref(), is_trusted);
            assert!(commands.concat().join(" ").ends_with(end), "{commands:?}");
        }
    }
}

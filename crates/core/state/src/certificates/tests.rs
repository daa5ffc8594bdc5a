//! The certificate store, as the registry fills it from files.

use evenkeel_config::{Files, Source, load};

use super::*;
use crate::Registry;

pub(crate) const A: &str = concat!(
    include_str!("../../../../configuration/config/tests/golden/tls/a.pem"),
    include_str!("../../../../configuration/config/tests/golden/tls/a.key")
);
pub(crate) const B: &str = include_str!("../../../../configuration/config/tests/golden/tls/b.pem");

/// The content of `one.pem`, `sites/a.pem` and `sites/b.pem`.
pub(crate) struct Disk(pub(crate) [&'static str; 3]);

impl Source for Disk {
    fn include(&self, _: &str) -> Result<Files<'_>, String> {
        Err("none".into())
    }
    fn env(&self, _: &str) -> Option<String> {
        None
    }
    fn secret_file(&self, _: &str) -> Result<String, String> {
        Err("none".into())
    }
    fn certificate_file(&self, path: &str) -> Result<Option<Vec<u8>>, String> {
        let index = ["one.pem", "sites/a.pem", "sites/b.pem"].iter().position(|name| *name == path);
        Ok(index.map(|index| self.0[index].into()))
    }
    fn certificate_folder(&self, _: &str) -> Result<Vec<String>, String> {
        Ok(vec!["a.pem".into(), "b.pem".into()])
    }
}

/// The listener `one` with a file, and `many` with a folder.
pub(crate) fn config(disk: &Disk) -> Config {
    let text = "[listener.one]\nbind = ':443'\nprotocol = 'http'\npool = 'app'\n\
        tls.certificates = 'one.pem'\n\
        [listener.many]\nbind = ':444'\nprotocol = 'http'\npool = 'app'\n\
        tls.certificates = { directory = 'sites' }\n\
        [pool.app]\ntargets = []";
    load(text, "test", disk).unwrap()
}

fn renewals(registry: &Registry, disk: &Disk) -> Vec<CertificateRenewal> {
    let files = registry.snapshot().certificates.files().into_iter();
    files.map(|old| CertificateRenewal { new: Arc::new(old.renewed(disk)), old }).collect()
}

pub(crate) fn of(registry: &Registry, listener: &str) -> Arc<ListenerCertificates> {
    registry.snapshot().listeners[listener].certificates.clone().unwrap()
}

#[test]
fn a_renewal_changes_neither_the_configuration_nor_other_listeners() {
    let registry = Registry::new(1, config(&Disk([A, A, B])), 1);
    let before = registry.snapshot();
    assert_eq!(before.config.tls_files, []);
    let many = of(&registry, "many");

    registry.credentials().renew(&renewals(&registry, &Disk([A, A, B])));
    assert_eq!(registry.snapshot().generation, before.generation);

    registry.credentials().renew(&renewals(&registry, &Disk([B, A, B])));
    assert_eq!(of(&registry, "one").resolver.all(), &many.resolver.all()[1..]);
    assert!(Arc::ptr_eq(&registry.snapshot().config, &before.config));
    assert!(Arc::ptr_eq(&of(&registry, "many"), &many));
    assert_eq!(registry.apply(config(&Disk([B, A, B]))), [], "a reload compares with the store");
}

#[test]
fn a_reload_takes_precedence_over_files_that_were_read_before_it() {
    let registry = Registry::new(1, config(&Disk([A, A, B])), 1);
    let outdated = renewals(&registry, &Disk(["broken", A, B]));
    registry.apply(config(&Disk([B, A, B])));
    let reloaded = of(&registry, "one");
    registry.credentials().renew(&outdated);
    assert!(Arc::ptr_eq(&of(&registry, "one"), &reloaded));
}

#[test]
fn a_configuration_that_was_loaded_alone_keeps_the_content_of_broken_files() {
    let registry = Registry::new(1, config(&Disk([A, A, B])), 1);
    let before = of(&registry, "many");
    registry.apply(config(&Disk([A, A, "broken"])));
    let after = of(&registry, "many");
    assert_eq!(after.resolver.all(), before.resolver.all());
    assert_eq!(after.entries().filter(|entry| entry.error.is_some()).count(), 1);
}

//! The releases, and the files that were recorded from them.

use std::fs;
use std::path::{Path, PathBuf};

use evenkeel_testkit::{Netns, skip};

const FOLDER: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/compat");

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Release {
    V0_1_0,
    V0_2_0,
    V0_3_0,
    V0_4_0,
    V0_5_0,
    V0_6_0,
    V0_7_0,
    V0_8_0,
    V0_9_0,
}

impl Release {
    pub(crate) const ALL: [Self; 9] = [
        Self::V0_1_0,
        Self::V0_2_0,
        Self::V0_3_0,
        Self::V0_4_0,
        Self::V0_5_0,
        Self::V0_6_0,
        Self::V0_7_0,
        Self::V0_8_0,
        Self::V0_9_0,
    ];
    pub(crate) const LAST: Self = Self::V0_9_0;

    /// `first`, and all later releases.
    pub(crate) fn since(first: Self) -> impl Iterator<Item = Self> {
        Self::ALL.into_iter().filter(move |release| *release >= first)
    }

    pub(crate) fn folder(self) -> &'static str {
        match self {
            Self::V0_1_0 => "v0.1.0",
            Self::V0_2_0 => "v0.2.0",
            Self::V0_3_0 => "v0.3.0",
            Self::V0_4_0 => "v0.4.0",
            Self::V0_5_0 => "v0.5.0",
            Self::V0_6_0 => "v0.6.0",
            Self::V0_7_0 => "v0.7.0",
            Self::V0_8_0 => "v0.8.0",
            Self::V0_9_0 => "v0.9.0",
        }
    }

    /// The path of a file that the release has stored.
    pub(crate) fn fixture(self, name: &str) -> PathBuf {
        Path::new(FOLDER).join("stored-data").join(self.folder()).join(name)
    }

    /// The content of such a file.
    pub(crate) fn read(self, name: &str) -> String {
        fs::read_to_string(self.fixture(name))
            .unwrap_or_else(|error| panic!("{}/{name}: {error}", self.folder()))
    }

    /// Copies a folder of such files.
    pub(crate) fn copy(self, name: &str, to: &Path) {
        copy_dir(&self.fixture(name), to);
    }
}

/// A recording of what the last release sends to other processes.
pub(crate) fn read_last_release(name: &str) -> String {
    fs::read_to_string(Path::new(FOLDER).join("last-release").join(name)).unwrap()
}

fn copy_dir(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap().map(Result::unwrap) {
        if entry.path().is_dir() {
            copy_dir(&entry.path(), &to.join(entry.file_name()));
        } else {
            fs::copy(entry.path(), to.join(entry.file_name())).unwrap();
        }
    }
}

/// Defines one test per release for each of these functions, which take a [`Release`].
macro_rules! test_each_release {
    ($($test:ident),+ $(,)?) => {$(
        mod $test {
            #[test]
            fn v0_1_0() {
                super::$test(crate::release::Release::V0_1_0);
            }

            #[test]
            fn v0_2_0() {
                super::$test(crate::release::Release::V0_2_0);
            }

            #[test]
            fn v0_3_0() {
                super::$test(crate::release::Release::V0_3_0);
            }

            #[test]
            fn v0_4_0() {
                super::$test(crate::release::Release::V0_4_0);
            }

            #[test]
            fn v0_5_0() {
                super::$test(crate::release::Release::V0_5_0);
            }

            #[test]
            fn v0_6_0() {
                super::$test(crate::release::Release::V0_6_0);
            }

            #[test]
            fn v0_7_0() {
                super::$test(crate::release::Release::V0_7_0);
            }

            #[test]
            fn v0_8_0() {
                super::$test(crate::release::Release::V0_8_0);
            }

            #[test]
            fn v0_9_0() {
                super::$test(crate::release::Release::V0_9_0);
            }
        }
    )+};
}
pub(crate) use test_each_release;

/// Runs a test whose recording has fixed addresses in a network namespace of its own.
pub(crate) fn in_netns(test: impl FnOnce() + Send) {
    let Ok(netns) = Netns::new() else { skip!("no network namespaces") };
    netns.enter(test);
}

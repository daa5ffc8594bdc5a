//! Makes `cargo test -p PACKAGE` reuse the build of `cargo test --workspace`.
//!
//! Cargo enables only the features that the selected packages ask for, and compiles a dependency
//! again for each set of features. This empty crate depends on every external crate of the
//! workspace except the Kubernetes client, with all features in use.
//!
//! Packages have it only as a dev-dependency, so it affects neither the shipped binary nor users of
//! the library. `xtask/tests/workspace/features.rs` checks the result.

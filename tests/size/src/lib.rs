//! Chooses how often a long test repeats its steps.
//!
//! Owns: the variable `EVENKEEL_FULL_SIZE`, which `.ci/full` sets.
//!
//! Does not know: any other crate, so that the unit tests of every crate can use it.

/// Returns `full` if `EVENKEEL_FULL_SIZE` is 1, and `usual` if that variable is not set.
///
/// # Panics
/// If the variable has another value.
pub fn test_size<T>(usual: T, full: T) -> T {
    let Some(value) = std::env::var_os("EVENKEEL_FULL_SIZE") else { return usual };

    assert!(value == "1", "EVENKEEL_FULL_SIZE must be 1 or unset, but is {value:?}");
    full
}

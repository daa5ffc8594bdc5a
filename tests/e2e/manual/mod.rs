//! End to end: the longer walks through the manual. `tests/smoke` checks its other pages.

mod library;
mod together;
mod tutorial;

use evenkeel_tests::common::manual as helpers;

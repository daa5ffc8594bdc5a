//! `status` names the cause and the fix of incidents that are injected into the real binary.

mod advice;
mod harness;
mod mechanism;
mod notifications;
mod public;

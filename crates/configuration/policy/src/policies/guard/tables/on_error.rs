//! `on_error` of the guards that run code or ask a service.

use evenkeel_schema::prelude::*;

keyword_enum! {
    /// What to do with a request if its filter gives no valid response.
    pub enum OnFilterError {
        /// Reject the request.
        Reject = "refuse",
        /// Forward the request unchanged.
        Pass = "pass",
    }
}

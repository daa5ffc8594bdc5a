//! What a route changes in requests and responses.
//!
//! Owns: the grammar of templates such as `https://{host}{path}`, the rules for header fields, how
//! paths and queries are rewritten, CORS headers, which responses are compressed, the messages
//! for application firewalls, and the interface for the filters of an embedding application.
//!
//! Does not know: HTTP library types, sockets, pools, how a request is parsed, or which route it
//! takes.

mod compression;
mod cors;
pub mod filter;
pub mod firewall;
mod header_name;
mod headers;
mod request_edits;
mod rewrite;
mod template;

pub use compression::{
    AcceptedEncoding, Compression, CompressionDecision, MediaRange, MediaRangeError,
    weaken_validators,
};
pub use cors::{Cors, CorsOrigin, OriginError, Preflight};
pub use header_name::{FieldNameError, field_name};
pub use headers::{HeaderReplacement, HeaderRules, StatusRules, add_security_headers};
pub use request_edits::RequestEdits;
pub use rewrite::{QueryRules, Rewrite, without_prefix, write_path_and_query};
pub use template::{
    Template, TemplateError, TemplatePart, TemplateSource, TemplateValues, Variable,
};

//! Why labels have no equivalent.

/// Completes the message of a route that is closed or left out.
#[derive(Debug, Clone, PartialEq, thiserror::Error)]
pub(super) enum Unsupported {
    #[error("{0} is not supported here")]
    Feature(String),
    #[error("`{0}` is missing or invalid")]
    Invalid(String),
    #[error(
        "it follows {0}, and Evenkeel's fixed order would give another result; if the order does not matter, list it earlier"
    )]
    Order(&'static str),
    #[error("{0}; define it in `docker.traefik_middlewares`")]
    NeedsDefinition(&'static str),
    #[error("the entry point {0:?} has middlewares, but no listener has that name")]
    NoListener(String),
    #[error(
        "Traefik tests the address of a trusted proxy, and Evenkeel that of its client; remove the listener's `trust_forwarded`, or move the rule into a site with `allow`"
    )]
    ForwardedAddress,
    #[error("the middleware {0:?}: {1}")]
    Middleware(String, Box<Self>),
}

impl Unsupported {
    pub(super) fn feature(what: &str) -> Self {
        Self::Feature(what.to_owned())
    }

    pub(super) fn invalid(what: &str) -> Self {
        Self::Invalid(what.to_owned())
    }

    pub(super) fn in_middleware(self, name: &str) -> Self {
        Self::Middleware(name.to_owned(), Box::new(self))
    }
}

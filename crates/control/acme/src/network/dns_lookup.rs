//! Finds where the TXT record of a challenge belongs.

use std::net::SocketAddr;

use evenkeel_config::CertificateName;
use evenkeel_discovery::NameResolver;
use hickory_proto::op::Query;
use hickory_proto::rr::rdata::TXT;
use hickory_proto::rr::{Name, RData, RecordType};

use crate::error::OrderError;
use crate::schedule::FailureKind;

const MAX_ALIASES: usize = 8;

pub(crate) struct TxtRecord {
    pub(crate) name: Name,
    pub(crate) value: String,
}

impl TxtRecord {
    /// `None` for a value above 255 bytes, which no challenge has.
    pub(super) fn data(&self) -> Option<RData> {
        TXT::try_from(self.value.clone()).ok().map(RData::TXT)
    }

    pub(super) fn is_among(&self, values: &[RData]) -> bool {
        self.data().is_some_and(|data| values.contains(&data))
    }
}

/// In lower case, and without the final dot.
pub(crate) fn text(name: &Name) -> String {
    name.to_ascii().trim_end_matches('.').to_ascii_lowercase()
}

/// `_acme-challenge.NAME`, or the name that it is an alias for.
pub(crate) async fn record_name(
    names: &NameResolver,
    of: &CertificateName,
) -> Result<Name, OrderError> {
    let first = format!("_acme-challenge.{}.", of.base());
    let invalid = |what| OrderError::new(FailureKind::Validation, format!("{first} {what}"));
    let mut name = Name::from_ascii(&first).map_err(|_| invalid("is too long"))?;
    for _ in 0..MAX_ALIASES {
        let Some(alias) = alias_of(names, &name).await else { return Ok(name) };
        // A wildcard CNAME is no delegation: our record takes precedence once it exists.
        if alias_of(names, &name.clone().into_wildcard()).await.as_ref() == Some(&alias) {
            return Ok(name);
        }
        // The name becomes an argument of `command`.
        let is_plain = |byte: &u8| byte.is_ascii_alphanumeric() || b"-_".contains(byte);
        if !alias.iter().all(|label| label.iter().all(is_plain) && !label.starts_with(b"-")) {
            return Err(invalid("is an alias for a name with unusual characters"));
        }
        name = alias;
    }
    Err(invalid("has a loop of CNAME records"))
}

async fn alias_of(names: &NameResolver, name: &Name) -> Option<Name> {
    let response = names.query(Query::query(name.clone(), RecordType::CNAME)).await?;
    response.answers.into_iter().find_map(|record| match record.data {
        RData::CNAME(alias) if record.name == *name => Some(alias.0),
        _ => None,
    })
}

/// The zone that contains a name, according to `servers` or else the resolver.
pub(super) async fn zone_of(
    names: &NameResolver,
    servers: &[SocketAddr],
    name: &Name,
) -> Option<Name> {
    let mut candidate = name.clone();
    while !candidate.is_root() {
        let query = Query::query(candidate.clone(), RecordType::SOA);
        let response = match names.query_at(servers.to_vec(), query.clone()).await {
            Some(response) => response,
            None => names.query(query).await?,
        };
        let mut records = response.answers.iter().chain(&response.authorities);
        if let Some(soa) =
            records.find(|one| one.record_type() == RecordType::SOA && one.name.zone_of(name))
        {
            return Some(soa.name.clone());
        }
        candidate = candidate.base_name();
    }
    None
}

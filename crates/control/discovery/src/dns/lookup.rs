//! Looks up one name: in the hosts file first, then with the name servers.

use std::collections::VecDeque;
use std::future::{Future, ready};
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use evenkeel_config::Resolver as ResolverSettings;
use hickory_proto::op::{Query, ResponseCode};
use hickory_proto::rr::rdata::SRV;
use hickory_proto::rr::{Name, Record, RecordType};
use tokio::time::{Instant, timeout};

use crate::dns::hosts::Hosts;
use crate::dns::name_servers::{NameServers, WantedRecords, has_soa};
use crate::dns::resolv_conf::ResolvConf;
use crate::dns::response::{self, DnsResult, FamilyResult, MAX_ALIASES};
use crate::dns::system_files::{HOSTS_TTL, SystemFiles};

/// What is wrong with a name about which no name server has said anything.
pub(crate) const UNANSWERED: &str = "no name server gives a valid response";

/// How long to wait for the second address family once the first has a result. RFC 8305 §3 waits 50
/// ms before dialing; a little longer is worthwhile for a busy name server.
const SECOND_FAMILY_TIMEOUT: Duration = Duration::from_millis(100);

/// Which address families to query.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum WantedFamilies {
    Both,
    V4,
    V6,
}

impl WantedFamilies {
    /// The other family.
    pub(crate) fn other(self) -> Self {
        match self {
            Self::Both => Self::Both,
            Self::V4 => Self::V6,
            Self::V6 => Self::V4,
        }
    }
}

/// The result of a look-up, and what is still missing.
pub(crate) struct LookupOutcome {
    pub(crate) result: DnsResult,
    /// The other family, if it takes longer than the first.
    pub(crate) late: Option<(WantedFamilies, LateLookup)>,
}

/// Completes when the query for the other family does.
pub(crate) type LateLookup = Pin<Box<dyn Future<Output = DnsResult> + Send>>;
type FamilyQuery = Pin<Box<dyn Future<Output = FamilyResult> + Send>>;

impl From<DnsResult> for LookupOutcome {
    fn from(response: DnsResult) -> Self {
        Self { result: response, late: None }
    }
}

/// Why a query has no records.
enum QueryError {
    NxDomain,
    Failed,
}

/// A DNS client. Rebuilt when the settings or this machine's files change.
#[derive(Debug)]
pub(crate) struct DnsClient {
    pub(crate) servers: NameServers,
    hosts: Arc<Hosts>,
    conf: ResolvConf,
    timeout: Duration,
}

impl DnsClient {
    pub(crate) fn new(settings: &ResolverSettings, system: &SystemFiles) -> Self {
        // Search domains and options belong to the machine's own name servers.
        let conf = match settings.nameservers.is_empty() {
            true => system.resolv.clone(),
            false => ResolvConf::of_servers(settings.nameservers.clone()),
        };
        Self {
            servers: NameServers::new(&conf, settings.timeout),
            hosts: Arc::clone(&system.hosts),
            conf,
            timeout: settings.timeout,
        }
    }

    /// Queries A and AAAA records, and returns as soon as either is found. The timeout applies to
    /// each name that is tried.
    pub(crate) async fn lookup(
        self: Arc<Self>,
        host: Arc<str>,
        wanted: WantedFamilies,
        records: WantedRecords,
    ) -> LookupOutcome {
        let Ok(mut name) = Name::from_ascii(&*host) else { return DnsResult::FAILED.into() };
        name.set_fqdn(true);
        if let Some(response) = self.lookup_hosts_file(&name).or_else(|| loopback(&name)) {
            return response.into();
        }
        let mut none = DnsResult::NXDOMAIN;
        let mut candidates = self.candidates(&host, &name);
        while let Some(candidate) = candidates.pop_front() {
            let started = Instant::now();
            let lookup_result =
                self.query_servers(&candidate, wanted, records, candidates.is_empty()).await;
            // Use both families of the same name: a host with an A record in one domain must not
            // get AAAA records from another.
            if lookup_result.result.ttl().is_some() {
                return lookup_result;
            }
            if !matches!(lookup_result.result.v4, FamilyResult::NoData | FamilyResult::NxDomain) {
                self.end_search_on_timeout(&mut candidates, &candidate, &name, started);
            }
            none = none.merge(lookup_result.result);
        }
        none.into()
    }

    /// Queries SRV records. Returns them with the shortest TTL.
    ///
    /// # Errors
    /// What is wrong with the name.
    pub(crate) async fn services(&self, host: &str) -> Result<(Vec<SRV>, Duration), &'static str> {
        let Ok(mut name) = Name::from_ascii(host) else {
            return Err("this is not a valid DNS name");
        };
        name.set_fqdn(true);
        let mut problem = None;
        let mut candidates = self.candidates(host, &name);
        while let Some(candidate) = candidates.pop_front() {
            let started = Instant::now();
            match self.query_records(&candidate, RecordType::SRV, WantedRecords::All).await {
                Ok(records) => {
                    if let Some(found) = response::services(&records, &candidate) {
                        return Ok(found);
                    }
                    problem.get_or_insert("the name has no SRV record");
                }
                Err(QueryError::NxDomain) => {}
                Err(QueryError::Failed) => {
                    problem = Some(UNANSWERED);
                    self.end_search_on_timeout(&mut candidates, &candidate, &name, started);
                }
            }
        }
        Err(problem.unwrap_or("there is no such name (NXDOMAIN)"))
    }

    /// As in glibc, a timeout in one search domain leaves only the name itself to try.
    fn end_search_on_timeout(
        &self,
        candidates: &mut VecDeque<Name>,
        failed: &Name,
        name: &Name,
        started: Instant,
    ) {
        if failed != name && started.elapsed() >= self.timeout {
            candidates.retain(|candidate| candidate == name);
        }
    }

    /// Queries both families of one name concurrently.
    async fn query_servers(
        self: &Arc<Self>,
        name: &Name,
        wanted: WantedFamilies,
        records: WantedRecords,
        is_last: bool,
    ) -> LookupOutcome {
        let query = |record_type, unwanted: WantedFamilies| -> FamilyQuery {
            match wanted == unwanted {
                true => Box::pin(ready(FamilyResult::Pending)),
                false => {
                    Box::pin(Arc::clone(self).query_family(name.clone(), record_type, records))
                }
            }
        };
        let mut v4 = query(RecordType::A, WantedFamilies::V6);
        let mut v6 = query(RecordType::AAAA, WantedFamilies::V4);
        let (first, mut other, left) = tokio::select! {
            first = &mut v4 => (first, v6, WantedFamilies::V6),
            first = &mut v6 => (first, v4, WantedFamilies::V4),
        };
        let both = move |first, second| match left {
            WantedFamilies::V4 => DnsResult { v4: second, v6: first },
            WantedFamilies::V6 | WantedFamilies::Both => DnsResult { v4: first, v6: second },
        };
        match first {
            FamilyResult::Found { .. } => match timeout(SECOND_FAMILY_TIMEOUT, &mut other).await {
                Ok(second) => both(first, second).into(),
                Err(_) => {
                    let late: LateLookup =
                        Box::pin(async move { both(FamilyResult::Pending, other.await) });
                    LookupOutcome {
                        result: both(first, FamilyResult::Pending),
                        late: Some((left, late)),
                    }
                }
            },
            // If the name does not exist, it has no AAAA records either (RFC 8020). The reverse
            // cannot be trusted: some servers deny a name because it has no AAAA record (RFC 4074
            // §4.2).
            FamilyResult::NxDomain if left == WantedFamilies::V6 && !is_last => {
                let second = timeout(SECOND_FAMILY_TIMEOUT, other).await;
                both(first, second.unwrap_or(FamilyResult::NxDomain)).into()
            }
            _ => both(first, other.await).into(),
        }
    }

    /// The name's addresses in the hosts file. If it has any, name servers are not queried for
    /// either family.
    fn lookup_hosts_file(&self, name: &Name) -> Option<DnsResult> {
        let listed = self.hosts.addresses(name);
        let family = |is_of_family: fn(&IpAddr) -> bool| {
            let of_family = listed.iter().copied().filter(is_of_family);
            let addresses: Vec<_> = of_family.filter(|ip| response::is_usable(*ip)).collect();
            match addresses.is_empty() {
                true => FamilyResult::NoData,
                false => FamilyResult::Found { addresses, ttl: HOSTS_TTL },
            }
        };
        let response = DnsResult { v4: family(IpAddr::is_ipv4), v6: family(IpAddr::is_ipv6) };
        response.ttl().is_some().then_some(response)
    }

    /// The full names to try, in order (resolv.conf(5), `ndots` and `search`).
    fn candidates(&self, host: &str, name: &Name) -> VecDeque<Name> {
        if self.conf.search.is_empty() || name.is_localhost() || host.ends_with('.') {
            return [name.clone()].into();
        }
        let mut relative = name.clone();
        relative.set_fqdn(false);
        let in_domain = |domain: &Name| relative.clone().append_domain(domain).ok();
        let dots = host.matches('.').count();
        let first = (dots >= self.conf.ndots).then(|| name.clone());
        let last = (dots > 0 || !self.conf.no_tld_query).then(|| name.clone());
        let searched = self.conf.search.iter().filter_map(in_domain);
        let mut names = VecDeque::new();
        for candidate in first.into_iter().chain(searched).chain(last) {
            if !names.contains(&candidate) {
                names.push_back(candidate);
            }
        }
        names
    }

    async fn query_family(
        self: Arc<Self>,
        name: Name,
        record_type: RecordType,
        wanted: WantedRecords,
    ) -> FamilyResult {
        if record_type == RecordType::AAAA && self.conf.no_aaaa {
            return FamilyResult::NoData;
        }
        match self.query_records(&name, record_type, wanted).await {
            Ok(records) => response::read(&records, &name, record_type),
            Err(QueryError::NxDomain) => FamilyResult::NxDomain,
            Err(QueryError::Failed) => FamilyResult::Failed,
        }
    }

    /// The answer records for a name, and for aliases that the server has not resolved itself.
    async fn query_records(
        &self,
        name: &Name,
        record_type: RecordType,
        wanted: WantedRecords,
    ) -> Result<Vec<Record>, QueryError> {
        // These must not be sent to a name server (RFC 6761 §6.4, RFC 7686 §2).
        let top_level = name.iter().next_back().unwrap_or_default();
        if top_level.eq_ignore_ascii_case(b"invalid") || top_level.eq_ignore_ascii_case(b"onion") {
            return Err(QueryError::NxDomain);
        }
        let mut records = Vec::new();
        let mut queried = name.clone();
        for _ in 0..MAX_ALIASES {
            let query = Query::query(queried.clone(), record_type);
            let response = self.servers.query(query, wanted).await.ok_or(QueryError::Failed)?;
            if response.metadata.response_code == ResponseCode::NXDomain {
                return Err(QueryError::NxDomain);
            }
            let is_final = has_soa(&response);
            records.extend(response.answers);
            match response::unresolved_alias(&records, name) {
                Some(alias) if !is_final && *alias != queried => queried = alias.clone(),
                _ => break,
            }
        }
        Ok(records)
    }
}

/// The addresses of `localhost` and the names below it (RFC 6761 §6.3).
fn loopback(name: &Name) -> Option<DnsResult> {
    let found = |ip: IpAddr| FamilyResult::Found { addresses: vec![ip], ttl: HOSTS_TTL };
    name.is_localhost().then(|| DnsResult {
        v4: found(Ipv4Addr::LOCALHOST.into()),
        v6: found(Ipv6Addr::LOCALHOST.into()),
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::dns::resolv_conf::ResolverEnvironment;
    use evenkeel_testkit::dns::{self, A, CNAME, NameServer, a, srv};

    fn system(resolv: &str) -> SystemFiles {
        let mut system = SystemFiles::of("/nonexistent".into(), "/nonexistent".into());
        system.resolv = ResolvConf::parse(resolv, &ResolverEnvironment::default());
        system
    }

    fn client(resolv: &str, server: &NameServer, timeout_s: u64) -> Arc<DnsClient> {
        let mut system = system(resolv);
        system.resolv.servers = vec![server.addr];
        let timeout = Duration::from_secs(timeout_s);
        Arc::new(DnsClient::new(&ResolverSettings { timeout, ..Default::default() }, &system))
    }

    async fn lookup(dns: Arc<DnsClient>, host: &str) -> LookupOutcome {
        let outcome = dns.lookup(host.into(), WantedFamilies::Both, WantedRecords::Any);
        timeout(Duration::from_secs(20), outcome).await.unwrap()
    }

    fn candidates(resolv: &str, nameservers: &[&str], host: &str) -> Vec<String> {
        let nameservers = nameservers.iter().map(|text| text.parse().unwrap()).collect();
        let settings = ResolverSettings { nameservers, ..ResolverSettings::default() };
        let dns = DnsClient::new(&settings, &system(resolv));
        let mut name = Name::from_ascii(host).unwrap();
        name.set_fqdn(true);
        dns.candidates(host, &name).iter().map(ToString::to_string).collect()
    }

    #[test]
    fn root_domain_and_options_shape_the_search() {
        assert_eq!(candidates("search . a.test", &[], "db"), ["db.", "db.a.test."]);
        assert_eq!(candidates("search a.test\noptions no-tld-query", &[], "db"), ["db.a.test."]);
        assert_eq!(candidates("options no-tld-query", &[], "db"), ["db."]);
    }

    #[tokio::test]
    async fn search_continues_after_an_error_and_ends_after_a_timeout() {
        let server = NameServer::new(|query| match query.name.as_str() {
            "db.failing.test" => vec![query.empty_response(2)],
            "db.silent.test" => vec![],
            "db.b.test" => vec![query.response(&[a(60, "10.0.0.1"), srv(60, 0, 1, "b.test:1")])],
            _ => vec![query.response(&[a(60, "10.0.0.2"), srv(60, 0, 1, "b.test:2")])],
        });
        for (first, timeout_s, expected) in [("failing", 60, 1), ("silent", 2, 2)] {
            let dns = client(&format!("search {first}.test b.test"), &server, timeout_s);
            let (services, outcome) = tokio::join!(dns.services("db"), lookup(dns.clone(), "db"));
            assert_eq!(services.unwrap().0[0].port, u16::from(expected));
            assert_eq!(outcome.result.addresses(), [IpAddr::from([10, 0, 0, expected])]);
        }
    }

    #[tokio::test]
    async fn alias_that_leaves_the_response_is_followed() {
        let alias =
            || dns::Record { record_type: CNAME, ttl: 5, value: b"\x01b\x04test\0".to_vec() };
        let server = NameServer::new(move |query| match query.name.as_str() {
            "a.test" => vec![query.response(&[alias()])],
            _ => vec![query.response(&[a(60, "10.0.0.1")])],
        });
        let result = lookup(client("options no-aaaa", &server, 60), "a.test").await.result;
        assert_eq!(result.addresses(), [IpAddr::from([10, 0, 0, 1])]);
        assert_eq!(result.ttl(), Some(Duration::from_secs(5)));
        assert!(server.queries().iter().all(|query| query.record_type == A));
    }

    #[tokio::test]
    async fn special_names_are_not_sent_to_name_servers() {
        let server = NameServer::new(|_| vec![]);
        for (host, count) in
            [("localhost", 2), ("a.localhost.", 2), ("a.invalid", 0), ("a.onion", 0)]
        {
            let result = lookup(client("", &server, 60), host).await.result;
            assert_eq!(result.addresses().len(), count, "{host}");
        }
        assert_eq!(server.queries(), []);
    }

    #[tokio::test]
    async fn search_domains_come_first_for_names_with_few_dots() {
        let resolv = "nameserver 192.0.2.1\nsearch a.test b.test\noptions ndots:2\n";
        let of = |host| candidates(resolv, &[], host);
        assert_eq!(of("db"), ["db.a.test.", "db.b.test.", "db."]);
        assert_eq!(of("db.x"), ["db.x.a.test.", "db.x.b.test.", "db.x."]);
        assert_eq!(of("db.x.y"), ["db.x.y.", "db.x.y.a.test.", "db.x.y.b.test."]);
        assert_eq!(of("db.x."), ["db.x."], "a final dot means that this is the whole name");
        assert_eq!(of("localhost"), ["localhost."], "a question that never leaves this machine");
        assert_eq!(
            candidates("nameserver 192.0.2.1\ndomain c.test\n", &[], "db"),
            ["db.c.test.", "db."]
        );
    }

    #[tokio::test]
    async fn a_silent_family_does_not_end_the_search() {
        let server = NameServer::new(|query| match (query.record_type, query.name.as_str()) {
            (A, "db") => vec![query.response(&[a(60, "10.0.0.1")])],
            (A, _) => vec![query.empty_response(3)],
            _ => vec![],
        });
        let lookup_result = lookup(client("search a.test b.test", &server, 60), "db").await;
        assert!(matches!(
            lookup_result.result,
            DnsResult { v4: FamilyResult::Found { .. }, v6: FamilyResult::Pending }
        ));
        assert!(lookup_result.late.is_some_and(|(family, _)| family == WantedFamilies::V6));
    }

    #[tokio::test]
    async fn configured_name_servers_disable_search_domains() {
        let resolv = "nameserver 192.0.2.1\nsearch a.test\n";
        assert_eq!(candidates(resolv, &["192.0.2.2:53"], "db"), ["db."]);
    }
}

//! The services on an agent's command line, as in `http shop 3000 tcp ssh 22`.

use evenkeel_types::{NameError, PoolName};

/// What a service speaks.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ServiceProtocol {
    /// `http`.
    Http,
    /// `tcp`.
    Tcp,
    /// `udp`.
    Udp,
}

/// One service.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ServiceLine {
    /// What it speaks.
    pub protocol: ServiceProtocol,
    /// Its name at the balancer.
    pub endpoint: PoolName,
    /// Where its servers listen, as written; at least one address.
    pub addresses: Vec<String>,
}

/// Why the services cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum ServiceLineError {
    /// The endpoint or the address is missing.
    #[error("each service needs a protocol, an endpoint and an address, as in `tcp ssh 22`")]
    Incomplete,
    /// The word after a protocol is no valid name.
    #[error("{0:?} cannot be the name of an endpoint: {1}")]
    Endpoint(String, #[source] NameError),
    /// The balancer would spread its clients over both.
    #[error(
        "two services have the endpoint {0}; only a UDP service can share its name with another"
    )]
    Repeated(PoolName),
}

impl ServiceLine {
    /// Splits the words after the first protocol and endpoint. A protocol begins the next service,
    /// since it is no valid address.
    ///
    /// # Errors
    /// If a service is incomplete, or cannot be told from another one.
    pub fn split(
        protocol: ServiceProtocol,
        endpoint: &PoolName,
        words: &[String],
    ) -> Result<Vec<Self>, ServiceLineError> {
        let mut services = Vec::new();
        let mut current = Self { protocol, endpoint: endpoint.clone(), addresses: Vec::new() };
        let mut words = words.iter();
        while let Some(word) = words.next() {
            let Some(protocol) = ServiceProtocol::of(word) else {
                current.addresses.push(word.clone());
                continue;
            };
            let name = words.next().ok_or(ServiceLineError::Incomplete)?;
            let endpoint = PoolName::endpoint(name)
                .map_err(|error| ServiceLineError::Endpoint(name.clone(), error))?;
            let next = Self { protocol, endpoint, addresses: Vec::new() };
            std::mem::replace(&mut current, next).add_to(&mut services)?;
        }
        current.add_to(&mut services)?;
        Ok(services)
    }

    /// Whether it relays datagrams.
    pub fn is_udp(&self) -> bool {
        self.protocol == ServiceProtocol::Udp
    }

    fn add_to(self, services: &mut Vec<Self>) -> Result<(), ServiceLineError> {
        if self.addresses.is_empty() {
            return Err(ServiceLineError::Incomplete);
        }
        let is_same =
            |other: &Self| other.endpoint == self.endpoint && other.is_udp() == self.is_udp();
        if services.iter().any(is_same) {
            return Err(ServiceLineError::Repeated(self.endpoint));
        }
        services.push(self);
        Ok(())
    }
}

impl ServiceProtocol {
    fn of(word: &str) -> Option<Self> {
        match word {
            "http" => Some(Self::Http),
            "tcp" => Some(Self::Tcp),
            "udp" => Some(Self::Udp),
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn split(line: &str) -> Result<Vec<String>, String> {
        let words: Vec<_> = line.split(' ').map(str::to_owned).collect();
        let shop = PoolName::endpoint("shop").unwrap();
        let services = ServiceLine::split(ServiceProtocol::Http, &shop, &words);
        let describe = |one: &ServiceLine| {
            format!("{:?} {} {}", one.protocol, one.endpoint, one.addresses.join("+"))
        };
        services.map(|all| all.iter().map(describe).collect()).map_err(|error| error.to_string())
    }

    #[test]
    fn a_protocol_begins_the_next_service() {
        let services = split("1 2 tcp udp 3 udp shop a:4").unwrap();
        assert_eq!(services, ["Http shop 1+2", "Tcp udp 3", "Udp shop a:4"]);

        for (line, cause) in [
            ("tcp ssh 22", "each service needs"),
            ("1 tcp", "each service needs"),
            ("1 tcp 22", "each service needs"),
            ("1 tcp a/b 22", "cannot be the name"),
            ("1 tcp shop 22", "two services have the endpoint shop"),
        ] {
            assert!(split(line).unwrap_err().contains(cause), "{line}");
        }
    }
}

//! Finds the targets behind a port of a Service.

use std::collections::{BTreeMap, HashMap};
use std::net::{IpAddr, SocketAddr};

use evenkeel_config::{ObjectName, ServiceError, Target, target_address};
use evenkeel_types::TargetAddr;
use serde_json::Value as Json;

use crate::objects::{Object, Objects};
use crate::spec::core::{Endpoint, EndpointSlice, Service, ServicePort};

const SERVICE_LABEL: &str = "kubernetes.io/service-name";

/// The `appProtocol` of a port that expects TLS.
pub(crate) const SECURE_WEBSOCKET: &str = "kubernetes.io/wss";

/// The priority of ready endpoints whose hints are for other zones.
const OTHER_ZONE: u16 = 1;
/// The priority of endpoints that are terminating but still serving.
const TERMINATING: u16 = 2;

pub(crate) struct Services<'o> {
    objects: &'o Objects,
    /// By namespace and Service.
    slices: HashMap<(&'o str, &'o str), Vec<&'o EndpointSlice>>,
    zone: Option<&'o str>,
    external_names: bool,
}

/// A port of a Service.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Backend<'o> {
    pub(crate) service: &'o Object<Service>,
    pub(crate) number: u16,
    /// A Service of type `ExternalName` need not list its ports.
    pub(crate) port: Option<&'o ServicePort>,
}

impl<'o> Backend<'o> {
    /// Empty if it has none.
    pub(crate) fn app_protocol(self) -> &'o str {
        self.port.and_then(|port| port.app_protocol.as_deref()).unwrap_or_default()
    }
}

impl<'o> Services<'o> {
    pub(crate) fn new(objects: &'o Objects, zone: Option<&'o str>, external_names: bool) -> Self {
        let mut slices: HashMap<_, Vec<_>> = HashMap::new();
        for slice in objects.slices.values() {
            if let Some(service) = slice.labels.get(SERVICE_LABEL) {
                slices.entry((slice.namespace(), service.as_str())).or_default().push(&slice.spec);
            }
        }
        Self { objects, slices, zone, external_names }
    }

    /// `port` is a name or a number, and `protocols` lists `TCP`, `UDP` or both.
    pub(crate) fn find(
        &self,
        name: &ObjectName,
        port: &str,
        protocols: &[&str],
    ) -> Result<Backend<'o>, String> {
        let service =
            self.objects.services.get(name).ok_or_else(|| format!("there is no Service {name}"))?;
        let is_external = service.spec.kind == "ExternalName";
        if is_external && !self.external_names {
            return Err(format!(
                "the Service {name} is of type ExternalName, which needs kubernetes.external_names (the chart's value externalNames)"
            ));
        }
        let number = port.parse::<u16>().ok();
        let found = service.spec.ports.iter().find(|one| {
            (Some(one.port) == number || one.name == port)
                && protocols.contains(&one.protocol.as_deref().unwrap_or("TCP"))
        });
        let number = found.map(|one| one.port).or(number.filter(|_| is_external));
        let number = number.ok_or_else(|| {
            format!("the Service {name} has no {} port {port:?}", protocols.join(" or "))
        })?;
        Ok(Backend { service, number, port: found })
    }

    pub(crate) fn discover(
        &self,
        port: &evenkeel_config::ServicePort,
    ) -> Result<Vec<Target>, ServiceError> {
        let backend = self
            .find(&port.service, &port.port, &["TCP", "UDP"])
            .map_err(ServiceError::Unusable)?;
        Ok(self.targets(backend))
    }

    pub(crate) fn targets(&self, backend: Backend<'_>) -> Vec<Target> {
        let Service { kind, external_name, ip_families, .. } = &backend.service.spec;
        if kind == "ExternalName" {
            // As in ingress-nginx. There are no pods that could resolve a named `targetPort`.
            let port = backend.port.and_then(|port| port.target_port.as_u64());
            let port = port.filter(|port| *port > 0).unwrap_or(u64::from(backend.number));
            let address = target_address(&format!("{external_name}:{port}"));
            return address
                .ok()
                .filter(|_| !external_name.contains(':') && external_name != "unix")
                .map(Target::new)
                .into_iter()
                .collect();
        }
        let slices = self.slices_of(backend);
        // A pod of a dual-stack Service is in one slice of each family.
        let is_primary = |slice: &EndpointSlice| ip_families.first() == Some(&slice.address_type);
        let has_primary =
            slices.iter().any(|slice| is_primary(slice) && !slice.endpoints.is_empty());
        let mut targets: BTreeMap<SocketAddr, Target> = BTreeMap::new();
        for slice in slices.iter().filter(|slice| is_primary(slice) || !has_primary) {
            let Some(port) = slice_port(slice, backend) else { continue };
            for endpoint in &slice.endpoints {
                let ip =
                    endpoint.addresses.first().and_then(|address| address.parse::<IpAddr>().ok());
                let Some((ip, priority)) = ip.zip(self.priority(endpoint)) else { continue };
                let address = SocketAddr::new(ip, port);
                // While an endpoint moves between slices, it is in both.
                if targets.get(&address).is_none_or(|known| known.priority > priority) {
                    let name = endpoint.target_ref.name.parse().ok();
                    targets.insert(
                        address,
                        Target { name, priority, ..Target::new(TargetAddr::Ip(address)) },
                    );
                }
            }
        }
        targets.into_values().collect()
    }

    /// Whether it has an endpoint that is ready, and not only such that are terminating.
    pub(crate) fn has_ready_target(&self, backend: Backend<'_>) -> bool {
        self.targets(backend).iter().any(|target| target.priority < TERMINATING)
    }

    /// For a port without targets: why, unless it is only that no endpoint is ready.
    pub(crate) fn why_empty(&self, backend: Backend<'_>) -> Option<String> {
        let service = &backend.service.spec;
        if service.kind == "ExternalName" {
            return Some(format!(
                "its externalName {:?} is not a host name",
                service.external_name
            ));
        }

        let mut slices = self.slices_of(backend).iter().filter(|slice| !slice.endpoints.is_empty());
        slices.find_map(|slice| {
            if slice.address_type == "FQDN" {
                return Some(
                    "an EndpointSlice has the addressType FQDN, which is not supported".to_owned(),
                );
            }

            let name = backend.port.map_or("", |port| &port.name);
            slice_port(slice, backend)
                .is_none()
                .then(|| format!("its endpoints have no port with the name {name:?}"))
        })
    }

    fn slices_of(&self, backend: Backend<'_>) -> &[&'o EndpointSlice] {
        let name = &backend.service.id.name;
        // The key borrows from the store, which outlives `backend`.
        let service = self.objects.services.get(name);
        let key = service.map(|service| (service.namespace(), service.id.name.name.as_str()));
        key.and_then(|key| self.slices.get(&key)).map_or(&[], Vec::as_slice)
    }

    /// `None` if it must get no traffic.
    fn priority(&self, endpoint: &Endpoint) -> Option<u16> {
        let conditions = &endpoint.conditions;
        if conditions.terminating == Some(true) {
            return conditions.serving.or(conditions.ready).unwrap_or(true).then_some(TERMINATING);
        }
        let zones = &endpoint.hints.for_zones;
        let is_near = zones.is_empty()
            || self.zone.is_none_or(|own| zones.iter().any(|zone| zone.name == own));
        conditions.ready.unwrap_or(true).then_some(if is_near { 0 } else { OTHER_ZONE })
    }
}

/// The port of a slice's endpoints. Slices that people write often name it differently than the
/// Service does; ingress-nginx then falls back in the same way.
fn slice_port(slice: &EndpointSlice, backend: Backend<'_>) -> Option<u16> {
    let wanted = backend.port?;
    if let Some(named) = slice.ports.iter().find(|one| one.name == wanted.name) {
        return named.port;
    }

    // The slices of a selector lack a named `targetPort` if its pods do.
    let service = &backend.service.spec;
    if !service.selector.is_empty() && wanted.target_port.is_string() {
        return None;
    }

    match (&slice.ports[..], &service.ports[..], &wanted.target_port) {
        ([only], [_], _) => only.port,
        (.., Json::Null) => Some(wanted.port),
        (.., target) => u16::try_from(target.as_u64()?).ok(),
    }
}

//! The kinds of objects that are read.

use std::fmt;
use std::str::FromStr;

use evenkeel_config::{Kubernetes, ObjectName};

pub(crate) const GATEWAY_GROUP: &str = "gateway.networking.k8s.io";
const OWN_GROUP: &str = "gateway.evenkeel";

macro_rules! kinds {
    ($($variant:ident = $name:literal, $group:expr, $plural:literal;)*) => {
        /// A kind of object.
        #[derive(Debug, Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
        pub enum Kind {
            $(#[doc = concat!("`", $name, "`.")] $variant,)*
        }

        impl Kind {
            const ALL: &[Self] = &[$(Self::$variant),*];

            /// As in the `kind` of an object.
            pub fn name(self) -> &'static str {
                match self { $(Self::$variant => $name,)* }
            }

            /// Its API group; empty for the core group.
            pub fn group(self) -> &'static str {
                match self { $(Self::$variant => $group,)* }
            }

            /// Its name in URLs and RBAC rules.
            pub fn plural(self) -> &'static str {
                match self { $(Self::$variant => $plural,)* }
            }
        }
    };
}

kinds! {
    Service = "Service", "", "services";
    EndpointSlice = "EndpointSlice", "discovery.k8s.io", "endpointslices";
    Secret = "Secret", "", "secrets";
    ConfigMap = "ConfigMap", "", "configmaps";
    Namespace = "Namespace", "", "namespaces";
    IngressClass = "IngressClass", "networking.k8s.io", "ingressclasses";
    Ingress = "Ingress", "networking.k8s.io", "ingresses";
    GatewayClass = "GatewayClass", GATEWAY_GROUP, "gatewayclasses";
    Gateway = "Gateway", GATEWAY_GROUP, "gateways";
    ListenerSet = "ListenerSet", GATEWAY_GROUP, "listenersets";
    HttpRoute = "HTTPRoute", GATEWAY_GROUP, "httproutes";
    GrpcRoute = "GRPCRoute", GATEWAY_GROUP, "grpcroutes";
    TlsRoute = "TLSRoute", GATEWAY_GROUP, "tlsroutes";
    TcpRoute = "TCPRoute", GATEWAY_GROUP, "tcproutes";
    UdpRoute = "UDPRoute", GATEWAY_GROUP, "udproutes";
    ReferenceGrant = "ReferenceGrant", GATEWAY_GROUP, "referencegrants";
    BackendTlsPolicy = "BackendTLSPolicy", GATEWAY_GROUP, "backendtlspolicies";
    RoutePolicy = "RoutePolicy", OWN_GROUP, "routepolicies";
    SecurityPolicy = "SecurityPolicy", "gateway.envoyproxy.io", "securitypolicies";
    AuthorizationPolicy = "AuthorizationPolicy", "security.istio.io", "authorizationpolicies";
    AuthPolicy = "AuthPolicy", "kuadrant.io", "authpolicies";
}

impl Kind {
    /// The kind with this name.
    pub fn named(name: &str) -> Option<Self> {
        Self::ALL.iter().copied().find(|kind| kind.name() == name)
    }

    /// The kinds that a configuration needs.
    pub fn needed(settings: Option<&Kubernetes>) -> Vec<Self> {
        let ingress = settings.is_some_and(|settings| settings.ingress.is_some());
        let gateway = settings
            .is_some_and(|settings| settings.gateway_class.is_some() || settings.gateway.is_some());
        let is_needed = |kind: &Self| match kind {
            Self::Service | Self::EndpointSlice => true,
            Self::Secret => ingress || gateway,
            Self::IngressClass | Self::Ingress => ingress,
            _ => gateway,
        };
        Self::ALL.iter().copied().filter(is_needed).collect()
    }

    /// The API versions that can be read, the preferred one first.
    pub fn versions(self) -> &'static [&'static str] {
        match self {
            Self::ReferenceGrant => &["v1", "v1beta1"],
            Self::TlsRoute | Self::TcpRoute | Self::UdpRoute => &["v1", "v1alpha2"],
            Self::RoutePolicy | Self::SecurityPolicy => &["v1alpha1"],
            Self::AuthorizationPolicy => &["v1", "v1beta1"],
            _ => &["v1"],
        }
    }

    /// Whether its objects belong to a namespace.
    pub fn is_namespaced(self) -> bool {
        !matches!(self, Self::Namespace | Self::IngressClass | Self::GatewayClass)
    }

    /// Whether a cluster may lack its definition.
    pub fn is_custom(self) -> bool {
        [GATEWAY_GROUP, OWN_GROUP].contains(&self.group()) || self.is_foreign_policy()
    }

    /// Whether another implementation of Gateway API restricts access with it.
    pub fn is_foreign_policy(self) -> bool {
        matches!(self, Self::SecurityPolicy | Self::AuthorizationPolicy | Self::AuthPolicy)
    }
}

/// Names an object. Displayed as `Ingress shop/api`.
#[derive(Debug, Clone, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ObjectId {
    /// Its kind.
    pub kind: Kind,
    /// Its namespace and name.
    pub name: ObjectName,
}

impl fmt::Display for ObjectId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {}", self.kind.name(), self.name)
    }
}

impl FromStr for ObjectId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let (kind, name) = text.split_once(' ').ok_or(())?;
        let (namespace, name) = name.split_once('/').unwrap_or(("", name));
        Ok(Self { kind: Kind::named(kind).ok_or(())?, name: ObjectName::new(namespace, name) })
    }
}

//! Converts rejections into HTTP responses.

use axum::Json;
use axum::http::{HeaderValue, StatusCode, header};
use axum::response::{IntoResponse, Response};
use evenkeel_admin_api::{ErrorBody, ErrorDetail};
use evenkeel_state::RegistryError;
use evenkeel_types::Reason;

use crate::control::ApiRejection;

/// The header that carries the reason of every rejection, as on the data path.
pub(crate) const REASON_HEADER: &str = "x-evenkeel-reason";

/// The only place that maps reasons to statuses.
fn status(reason: Reason) -> StatusCode {
    use Reason as R;
    match reason {
        Reason::BadInput => StatusCode::BAD_REQUEST,
        Reason::Unauthorized => StatusCode::UNAUTHORIZED,
        Reason::Forbidden => StatusCode::FORBIDDEN,
        Reason::NotFound => StatusCode::NOT_FOUND,
        Reason::WrongMethod => StatusCode::METHOD_NOT_ALLOWED,
        Reason::BodyTimeout => StatusCode::REQUEST_TIMEOUT,
        Reason::AlreadyExists
        | Reason::NotConfirmed
        | Reason::NeedsRestart
        | Reason::BindFailed => StatusCode::CONFLICT,
        Reason::LandingRefused | Reason::LandingUnreachable | Reason::LandingUnhealthy => {
            StatusCode::CONFLICT
        }
        Reason::NodeUnreachable => StatusCode::BAD_GATEWAY,
        Reason::Conflict => StatusCode::PRECONDITION_FAILED,
        Reason::BodyTooLarge => StatusCode::PAYLOAD_TOO_LARGE,
        Reason::BadContentType => StatusCode::UNSUPPORTED_MEDIA_TYPE,
        Reason::BadConfig => StatusCode::UNPROCESSABLE_ENTITY,
        Reason::Starting | Reason::Draining | Reason::Overloaded => StatusCode::SERVICE_UNAVAILABLE,
        Reason::UpgradeFailed | Reason::SaveFailed | Reason::Internal => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
        // These concern traffic and targets, and are never returned here. All are listed, so that a
        // new reason must be given a status.
        #[rustfmt::skip]
        R::Finished | R::ClientClosed | R::ClientReset | R::TargetClosed | R::TargetReset | R::IdleTimeout |
        R::ClosedByAdmin | R::FlowReplaced | R::BadSource | R::BadQuery | R::ZoneUnknown | R::NameUnknown | R::DatagramTooLarge | R::UnexpectedAnswer | R::BadRequestLine | R::TlsNotExpected | R::PlainHttpOnTls | R::TlsFailed |
        R::TlsTimeout | R::BadMethod | R::BadTarget | R::BadVersion | R::BadHeaderName | R::BadHeaderValue |
        R::SpaceBeforeColon | R::FoldedHeader | R::BareLineFeed | R::BareCarriageReturn | R::DowngradeRequired | R::StreamRefused |
        R::ConflictingFraming | R::BadContentLength | R::BadTransferEncoding | R::UnsupportedCoding |
        R::BadChunk | R::BadTrailer | R::MissingHost | R::BadHost | R::BadExpect | R::HeadTooLarge |
        R::TooManyHeaders | R::TargetTooLong | R::HeaderTimeout | R::MethodRefused | R::AddressDenied |
        R::RouteResponse | R::NoRoute | R::ListenerFull | R::NoTarget | R::BreakerOpen | R::SlowAnswers | R::Trial | R::TrialsServed | R::TrialsFailed | R::QueueFull | R::QueueTimeout | R::RateLimited | R::RouteFull | R::CredentialsMissing | R::CredentialsRefused | R::AuthRefused | R::AuthFailed | R::FilterAnswered | R::FilterFailed |
        R::AgentGone | R::LinkFailed | R::AgentRefused | R::TooManyTunnels | R::AgentTooHeavy | R::EndpointDenied | R::EndpointMissing | R::EndpointUnknown | R::NodeJoined | R::NodeLeft | R::NodeNameTaken | R::Moved |
        R::NodeDrained | R::NodeStopping | R::NodeRefuses | R::NodeSilent | R::CpuShort | R::MemoryShort | R::NetworkShort | R::NoListener | R::WarmingUp | R::RebalanceOff |
        R::CredentialsRepeated | R::TokenMalformed | R::TokenUntrusted | R::TokenKeyUnknown | R::TokenExpired |
        R::TokenEarly | R::TokenMisdirected | R::ClaimsMissing | R::KeysMissing | R::KeysRenewed | R::KeysFailed |
        R::KeysSkipped | R::TargetDown | R::SeveralPrimaries | R::PrimariesResolved |
        R::ConnectRefused | R::ConnectTimeout | R::ConnectFailed | R::Unreachable | R::ConnectForbidden |
        R::SourceForbidden | R::SourceNotLocal | R::NotResolved | R::LocalPortsExhausted | R::RequestTimeout | R::DeadlineExceeded | R::TargetClosedEarly |
        R::BadResponse | R::AnswerHeadTooLarge | R::AnswerTooManyHeaders | R::Loop | R::TargetFailed |
        R::WriteTimeout | R::ProbeSucceeded | R::Served | R::ProbeRefused | R::ProbeTimeout | R::ProbeStatus |
        R::ProbeBody | R::ProbeNotServing | R::ProbeUnknownService | R::ProbeUnimplemented | R::ProbeNotReady | R::ProbeWrongRole | R::ProbeLogin | R::ProbeCommand |
        R::Delisted | R::DiscoveryFailed | R::DiscoveryHeld | R::DiscoveryRecovered | R::CollectorFailed | R::CollectorRecovered |
        R::ProbeFailed | R::ConnectErrors | R::BrokenAnswers | R::ErrorShare | R::EjectionOver | R::Recovered |
        R::HandedOver | R::PeerSilent | R::PeerPreferred | R::Unfit | R::InterfaceDown | R::GivenUp | R::PolicyChanged | R::Added | R::Removed | R::Enabled | R::Disabled | R::Drained | R::WeightChanged |
        R::Resolved | R::NameGone | R::NameUnanswered | R::TlsVerifyFailed | R::TlsHandshakeFailed |
        R::TlsBroken | R::CertificateRejected | R::ClientCertificateMissing | R::ClientCertificateRefused |
        R::HandshakeFlood | R::Misdirected | R::CertificateRenewed | R::CertificateBroken | R::CertificateExpires |
        R::ProxyHeaderBad | R::ProxyHeaderMissing | R::ProxyHeaderTimeout | R::ProxyNotTrusted | R::ProxyNotExpected |
        R::BadFrame | R::PingFlood | R::SettingsFlood | R::PriorityFlood | R::WindowFlood |
        R::ProtocolMismatch | R::TargetBusy | R::HeaderFlood | R::ContinuationFlood |
        R::DataFlood | R::FrameFlood | R::ResetFlood |
        R::TunnelLost | R::TunnelRetired | R::TunnelFull | R::DatagramDropped | R::StreamReset | R::BadStream | R::WindowExceeded | R::BadOffset | R::BadWebSocket | R::TextMessage => StatusCode::INTERNAL_SERVER_ERROR,
    }
}

impl IntoResponse for ApiRejection {
    fn into_response(self) -> Response {
        let mut response =
            (status(self.reason), Json(body(self.reason, self.message, self.at, self.problems)))
                .into_response();
        let headers = response.headers_mut();
        headers.insert(REASON_HEADER, HeaderValue::from_static(self.reason.as_str()));
        if self.reason == Reason::Unauthorized {
            headers.insert(header::WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
        }
        response
    }
}

/// The body of every rejection.
pub(crate) fn body(
    reason: Reason,
    message: String,
    at: Option<String>,
    problems: Vec<String>,
) -> ErrorBody {
    ErrorBody { error: ErrorDetail { reason: reason.as_str().to_owned(), message, at, problems } }
}

impl From<RegistryError> for ApiRejection {
    fn from(error: RegistryError) -> Self {
        Self::new(error.reason(), error.to_string())
    }
}

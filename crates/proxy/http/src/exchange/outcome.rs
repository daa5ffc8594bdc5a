//! Reports what the client of an exchange got, and where its time went.

use std::time::Duration;

use evenkeel_http_filters::Rewrite;
use evenkeel_http1::{Head, Method};
use evenkeel_outcomes::{ByPhase, Outcome, Phase};
use evenkeel_state::{RequestEnd, RequestFacts, RequestLine, SLOW_THRESHOLD};
use evenkeel_types::Reason;

use super::Exchange;
use crate::telemetry::request_traits::{is_from_own_page, may_be_long_poll, redirect};

impl Exchange<'_> {
    #[inline]
    pub(super) fn begin_outcome(&mut self) {
        let recorder = &self.admitted.worker.outcomes;
        let route = self.request.route_match.index();

        let open = recorder.begin(self.view, route, self.started.into_std(), &|| self.facts());
        self.stats.open = Some(open);
    }

    /// Only the first call counts, which for a WebSocket is at its upgrade.
    #[inline]
    pub(crate) fn record_outcome(&mut self, reason: Reason) {
        let Some(open) = self.stats.open.take() else { return };
        let stats = &self.stats;
        let reason = if stats.has_grpc_failed { Reason::TargetFailed } else { reason };

        let until_head = match stats.status {
            _ if !stats.first_byte.is_zero() => stats.first_byte,
            0 => self.started.elapsed(),
            _ => self.ended - self.started,
        };
        let mut end = RequestEnd {
            outcome: Outcome { status: stats.status, reason },
            latency_us: micros(until_head),
            time_us: None,
        };

        let has_later_phases =
            !stats.client_download.is_zero() || !stats.filter_times.response_scripts.is_zero();
        if until_head >= SLOW_THRESHOLD || has_later_phases {
            let time_us = self.time_by_phase(until_head, open.phase());
            end.latency_us = time_us.without_client();
            end.time_us = Some(time_us);
        }
        self.admitted.worker.outcomes.end(open, &end, &|| self.facts());
    }

    /// Keeps where a redirect leads, so that loops can be found.
    #[cold]
    pub(super) fn note_redirect(&mut self, response: &Head) {
        // After a rewrite, the head for the target does not have the URL that the client asked for.
        let route = self.request.route_match.route(self.view);
        let is_rewritten = route.is_some_and(|route| route.policies.rewrite != Rewrite::default());
        if is_rewritten || !matches!(self.request.method, Method::Get | Method::Head) {
            return;
        }

        let client = self.request.client;
        let claims_https = client.untrusted_proxy.is_some_and(|proxy| proxy.claims_https);
        self.stats.redirect =
            redirect(&self.request.outgoing, client.is_secure || claims_https, response);
    }

    /// Time that no phase has measured was spent connecting if there was an attempt, and otherwise
    /// in the `last` phase.
    fn time_by_phase(&self, until_head: Duration, last: Phase) -> ByPhase {
        let stats = &self.stats;
        let upload_us = micros(stats.client_upload);

        let mut time_us = ByPhase::default();
        time_us[Phase::Authentication] = micros(stats.filter_times.authentication);
        time_us[Phase::Scripts] = micros(stats.filter_times.request_scripts);
        time_us[Phase::Queue] = micros(stats.queued);
        time_us[Phase::Target] = micros(stats.uploading + stats.waited).saturating_sub(upload_us);

        let has_connected = !stats.connected.is_zero() || !stats.failed_attempts.is_empty();
        let rest = if has_connected { Phase::Connect } else { last };
        time_us[rest] += micros(until_head).saturating_sub(time_us.without_client() + upload_us);

        time_us[Phase::Scripts] += micros(stats.filter_times.response_scripts);
        time_us[Phase::Client] += upload_us + micros(stats.client_download);
        time_us
    }

    #[cold]
    fn facts(&self) -> RequestFacts {
        let head = &self.request.outgoing;
        RequestFacts {
            client: self.client_addr().ip(),
            is_from_untrusted_proxy: self.request.client.untrusted_proxy.is_some(),
            line: RequestLine::of(head.as_bytes()),
            may_be_long_poll: may_be_long_poll(head),
            is_for_page: self.request.prefers_html,
            is_from_own_page: is_from_own_page(head),
            redirect: self.stats.redirect,
        }
    }
}

#[inline]
fn micros(time: Duration) -> u64 {
    time.as_micros() as u64
}

//! What a node does with the messages of other machines, and what it tells them.

use std::net::IpAddr;

use evenkeel_state::{DropCause, uptime};
use tracing::debug;

use super::{Attachment, RouterNode};
use crate::advertisement::{Advertisement, PRIORITY_RESIGN};
use crate::election::{ElectionRole, PRIORITY_OWNER, PeerAdvertisement};
use crate::group::Group;
use crate::network::{Content, Received};
use crate::reachability::TestDemand;
use crate::reception::Peer;

/// How many advertisements of rivals cause an immediate announcement between two renewals. Two
/// machines that disagree must not flood the network.
const MAX_CORRECTIONS: u32 = 4;

impl RouterNode {
    pub(super) fn handle_message(&mut self, attachment: &mut Attachment, received: Received) {
        let from = received.from;
        match received.content {
            Content::Advertisement(advert, checksum_scope) => {
                attachment.network.adopt_checksum_scope(checksum_scope);
                self.handle_advertisement(attachment, from, &advert);
            }
            Content::Report(report) => {
                let membership = &attachment.membership;
                membership.modify(|group, now| group.handle_peer_report(from, report, now));
            }
            Content::Incompatible(advert, cause) => {
                self.handle_incompatible(attachment, from, &advert, cause);
            }
            Content::Dropped(cause) => self.warnings.dropped(from, cause),
        }
    }

    /// Sends a report if one is due or has changed, and starts the tests that the peers' reports ask for.
    pub(super) fn tell_peers(&self, attachment: &mut Attachment) {
        let Attachment { network, membership, sent_report, .. } = attachment;
        self.test_demand.send_replace(TestDemand {
            is_challenging: membership.election().is_challenging(),
            failing_elsewhere: membership.read(Group::pools_failing_elsewhere),
        });

        if let Some(report) = membership.read(|group| group.own_report(uptime()))
            && sent_report.as_ref().is_none_or(|sent| !sent.has_same_states(&report))
        {
            network.send_report(report.clone());
            *sent_report = Some(report);
        }
    }

    fn handle_advertisement(
        &mut self,
        attachment: &mut Attachment,
        from: IpAddr,
        advert: &Advertisement,
    ) {
        let Attachment { network, membership, rivals, announcements, corrections, .. } = attachment;
        self.record_sender(from, advert);
        self.warnings.compare(from, advert, &self.router);
        let advertisement = PeerAdvertisement {
            priority: advert.priority,
            interval: advert.interval,
            is_higher: from > network.own(),
        };
        let now = uptime();
        membership
            .modify(|group, now| group.handle_advertisement(&self.name, from, advertisement, now));
        let election = membership.election();
        if election.role() == ElectionRole::Backup {
            // Our advertisement must not make the active machine yield to a backup.
            let is_preferred =
                (advert.priority, advertisement.is_higher) > (election.priority(), false);
            if rivals.handle_as_backup(advertisement, now) && is_preferred {
                network.notify_active(election.priority());
            }
            return;
        }

        // Neighbours may have learned of the rival, as when two backups take over at the same time.
        if *corrections < MAX_CORRECTIONS && !election.is_handing_over() {
            *corrections += 1;
            network.announce();
        }
        *announcements = (*announcements).max(2);
        if rivals.handle_as_active(advertisement, now) {
            self.repeat_on_change();
        }
        if rivals.is_persistent() && advert.priority != PRIORITY_RESIGN {
            self.warnings.rival(from, advert.interval);
        }
    }

    /// Defers to the sender whatever its priority, since it would not hear this machine.
    fn handle_incompatible(
        &mut self,
        attachment: &mut Attachment,
        from: IpAddr,
        advert: &Advertisement,
        cause: DropCause,
    ) {
        self.record_sender(from, advert);
        self.warnings.dropped(from, cause);

        let mut priority = PRIORITY_RESIGN;
        if advert.priority != PRIORITY_RESIGN {
            priority = PRIORITY_OWNER;
            self.warnings.incompatible_owner(from, cause, advert.interval);
        }
        let advertisement =
            PeerAdvertisement { priority, interval: advert.interval, is_higher: true };
        attachment
            .membership
            .modify(|group, now| group.handle_advertisement(&self.name, from, advertisement, now));
    }

    fn record_sender(&self, from: IpAddr, advert: &Advertisement) {
        debug!(router = %self.name, %from, priority = advert.priority, "received an advertisement");
        let peer = Peer { address: from, priority: advert.priority, interval: advert.interval };
        self.senders.send_replace(Some(peer));
        self.live.update(|status| status.peer = Some((from, advert.priority)));
    }
}

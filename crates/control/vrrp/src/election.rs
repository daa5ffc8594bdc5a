//! Elects the node that holds a virtual router's addresses: the state machine of RFC 9568 §6.4. No
//! I/O; `now` is the time since an arbitrary start. It adds three things to the RFC:
//!
//! * A node with a fault advertises its [`Score`], and a better one preempts it after a delay.
//! * A node that resigns keeps the addresses until a successor advertises.
//! * A node that receives nothing releases the addresses, and resumes if no successor has come.

use std::time::Duration;

use evenkeel_types::Reason;

use crate::advertisement::{PRIORITY_RESIGN, Version};
use crate::score::Score;

/// With this priority, the addresses belong to the node itself, which never waits for others.
pub(crate) const PRIORITY_OWNER: u8 = 255;
/// A node that serves nothing takes the addresses only if no other node does: an error response is
/// better than none.
const PRIORITY_UNFIT: u8 = 1;
/// The shortest silence that counts as deafness. With the default interval, a deaf backup knows that
/// before it would take over.
pub(crate) const DEAFNESS_TIME: Duration = Duration::from_millis(2750);
/// Bounds the delay of a stop if there is no backup.
const MAX_SUCCESSOR_WAIT: Duration = Duration::from_secs(1);
/// How long a deaf node keeps the addresses after it has resigned. It may still respond to ARP, which
/// would take clients from its successor.
const DEAF_HOLD_TIME: Duration = Duration::from_secs(5);
/// Silence for this many intervals means that the active node is gone.
pub(crate) const MAX_MISSED_ADVERTISEMENTS: u32 = 3;

/// The settings of one virtual router.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct ElectionConfig {
    pub(crate) version: Version,
    pub(crate) priority: u8,
    /// Takes the addresses from an active node with a lower priority.
    pub(crate) preempt: bool,
    pub(crate) interval: Duration,
}

/// The state of a node.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum ElectionRole {
    /// Waits until the active node is silent, or leaves.
    Backup,
    /// Has the addresses.
    Active,
}

/// Whether a node may hold the addresses at all.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Availability {
    Available,
    /// It receives nothing, so it would not hear a successor.
    Deaf,
    /// Its operator wants it without the addresses, even if no other node takes them.
    OutOfService,
}

/// An advertisement of another node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct PeerAdvertisement {
    pub(crate) priority: u8,
    pub(crate) interval: Duration,
    /// Its address is higher than ours, which decides between equal priorities.
    pub(crate) is_higher: bool,
}

/// What to do now.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct ElectionAction {
    /// Send an advertisement with this priority.
    pub(crate) advertise: Option<u8>,
    /// The role has changed, for this reason.
    pub(crate) change: Option<(ElectionRole, Reason)>,
}

/// One node's view of which node is active.
///
/// ```text
///            timeout, or priority 0
///   Backup ─────────────────────────▶ Active
///      ◀─────────────────────────────
///        higher priority advertised,
///        a successor after a give-up,
///        or no longer available
/// ```
#[derive(Debug, Clone)]
pub(crate) struct Election {
    election_config: ElectionConfig,
    role: ElectionRole,
    /// When it last became active.
    active_since: Duration,
    /// Backup: when the active node counts as gone. Active: when to advertise next.
    due: Duration,
    /// The interval of the active node, which a backup waits for.
    active_interval: Duration,
    score: Score,
    /// Gave up the addresses on request, so it does not take them back from a working node.
    has_given_up: bool,
    availability: Availability,
    handover: Option<Handover>,
    preemption: Preemption,
    challenge: Option<Challenge>,
    /// The node has released the addresses because it was deaf, and has heard no successor since.
    may_resume: bool,
    /// When an active node with a fault offers the addresses to peers that never preempt.
    offer_at: Option<Duration>,
}

/// The conditions under which a backup takes the addresses from a running node.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Preemption {
    /// The backup does not know yet whether it reaches its targets.
    pub(crate) is_blocked: bool,
    /// The backup may serve less than the active node, so its configured priority is no reason.
    pub(crate) may_serve_less: bool,
    /// Another backup would be a better successor.
    pub(crate) has_better_backup: bool,
    /// How long the active node must have served less. Within this time, all nodes notice that a
    /// fault that they share has begun or ended.
    pub(crate) delay: Duration,
}

/// An active node has resigned, but keeps the addresses until a backup advertises or is overdue.
#[derive(Debug, Clone, Copy)]
struct Handover {
    reason: Reason,
    /// It releases them even if no backup has advertised.
    is_final: bool,
    is_for_deafness: bool,
}

/// A backup hears an active node that it may preempt.
#[derive(Debug, Clone, Copy)]
struct Challenge {
    since: Duration,
    /// When it would take over without the conditions of [`Preemption`].
    due: Duration,
    /// The backup's priority at the start.
    ours: u8,
    /// The active node's priority at the start.
    theirs: u8,
}

impl Election {
    pub(crate) fn new(election_config: ElectionConfig, score: Score, now: Duration) -> Self {
        let active_interval = election_config.interval;
        let role = ElectionRole::Backup;
        let mut new = Self {
            election_config,
            role,
            active_since: now,
            due: now,
            active_interval,
            score,
            has_given_up: false,
            availability: Availability::Available,
            handover: None,
            preemption: Preemption::default(),
            challenge: None,
            may_resume: false,
            offer_at: None,
        };
        if election_config.priority != PRIORITY_OWNER {
            new.reset_down_timer(now);
        }
        new
    }

    pub(crate) fn role(&self) -> ElectionRole {
        self.role
    }

    /// For how long an active node has had the addresses.
    pub(crate) fn tenure(&self, now: Duration) -> Duration {
        now.saturating_sub(self.active_since)
    }

    /// Whether it has given the addresses up on request, and not had them since.
    pub(crate) fn has_given_up(&self) -> bool {
        self.has_given_up
    }

    /// Whether it has released the addresses while it was deaf, and knows of no successor. Its
    /// connections survive if the whole network has only paused.
    pub(crate) fn may_resume(&self) -> bool {
        self.may_resume
    }

    /// When to call [`Election::poll`].
    pub(crate) fn due(&self) -> Duration {
        self.due
    }

    /// The advertised priority.
    pub(crate) fn priority(&self) -> u8 {
        self.score.priority(self.election_config.priority)
    }

    /// Lets time pass.
    pub(crate) fn poll(&mut self, now: Duration) -> ElectionAction {
        if now < self.due {
            return ElectionAction::default();
        }
        if let Some(handover) = self.handover.take().filter(|handover| handover.is_final) {
            self.may_resume = handover.is_for_deafness;
            return self.complete_handover(handover, now);
        }
        if self.availability != Availability::Available {
            self.reset_down_timer(now);
            return ElectionAction::default();
        }
        if self.offer_at.take_if(|at| *at <= now).is_some() {
            // Only a backup without a fault takes over before the next advertisement.
            self.due = now + self.election_config.interval * 9 / 10;
            return ElectionAction { advertise: Some(PRIORITY_RESIGN), change: None };
        }

        self.challenge = None;
        self.may_resume = false;
        self.due = now + self.election_config.interval;
        let change = (self.role == ElectionRole::Backup)
            .then_some((ElectionRole::Active, Reason::PeerSilent));
        if change.is_some() {
            self.active_since = now;
        }
        (self.role, self.has_given_up) = (ElectionRole::Active, false);
        ElectionAction { advertise: Some(self.priority()), change }
    }

    /// Another node has advertised.
    pub(crate) fn handle_advertisement(
        &mut self,
        advertisement: PeerAdvertisement,
        now: Duration,
    ) -> ElectionAction {
        match self.role {
            ElectionRole::Active => self.handle_as_active(advertisement, now),
            ElectionRole::Backup => {
                if advertisement.priority != PRIORITY_RESIGN && self.may_resume {
                    self.may_resume = false;
                    self.reset_down_timer(now);
                }

                if advertisement.priority == PRIORITY_RESIGN {
                    self.due = if self.score.is_full() {
                        now + self.takeover_wait()
                    } else {
                        // The sender keeps the addresses if it has only offered them.
                        now + self.skew() + self.active_interval / 2
                    };
                } else if self.preempts(advertisement.priority) {
                    self.handle_lower_priority(advertisement, now);
                } else {
                    self.challenge = None;
                    self.active_interval = advertisement.interval;
                    self.reset_down_timer(now);
                }
                ElectionAction::default()
            }
        }
    }

    /// The better a successor this node is, the sooner it takes over from a running one.
    fn takeover_wait(&self) -> Duration {
        if self.preemption.has_better_backup {
            self.active_interval + self.skew() / 4
        } else {
            self.skew()
        }
    }

    fn handle_lower_priority(&mut self, advertisement: PeerAdvertisement, now: Duration) {
        let ours = self.priority();
        let theirs = advertisement.priority;

        // A shared fault reaches the nodes at different times. So the backup must be better now than
        // the active node was at the start, and must have been better then than that node is now.
        let lasting = self.challenge.filter(|start| ours > start.theirs && start.ours > theirs);
        let challenge = lasting.unwrap_or(Challenge { since: now, due: self.due, ours, theirs });
        self.challenge = Some(challenge);

        let has_fault = self.score.shows_fault(theirs, self.election_config.priority);
        let is_early = has_fault && now < challenge.since + self.preemption.delay;
        if is_early || self.preemption.is_blocked {
            self.active_interval = advertisement.interval;
            self.reset_down_timer(now);
        } else if has_fault {
            self.due = self.due.min(now + self.takeover_wait());
        } else {
            self.due = self.due.min(challenge.due.max(now + self.skew()));
        }
    }

    fn handle_as_active(
        &mut self,
        advertisement: PeerAdvertisement,
        now: Duration,
    ) -> ElectionAction {
        if let Some(handover) = self.handover {
            if advertisement.priority == PRIORITY_RESIGN {
                return ElectionAction::default();
            }

            self.active_interval = advertisement.interval;
            return self.complete_handover(handover, now);
        }

        let own = self.priority();
        if advertisement.priority > own
            || (advertisement.priority == own && advertisement.is_higher)
        {
            self.active_interval = advertisement.interval;
            let why = if self.score.is_full() { Reason::PeerPreferred } else { Reason::Unfit };
            return self.resign(why, None, now);
        }
        // The other one must learn that it is not alone.
        self.due = now + self.election_config.interval;
        ElectionAction { advertise: Some(own), change: None }
    }

    /// Expires the timer, so that the node does not wait for others.
    pub(crate) fn expire_timer(&mut self, now: Duration) {
        self.due = now;
    }

    /// Makes a backup wait anew, because it may have missed advertisements.
    pub(crate) fn handle_link_flap(&mut self, now: Duration) {
        if self.role == ElectionRole::Backup {
            self.reset_down_timer(now);
        }
    }

    /// Applies new settings and keeps the role.
    pub(crate) fn apply(&mut self, election_config: ElectionConfig) {
        self.election_config = election_config;
    }

    /// Sets how much this node can serve. An active node only changes its priority: the other nodes
    /// may have the same fault, and then the addresses should stay.
    pub(crate) fn set_score(&mut self, score: Score, preemption: Preemption, now: Duration) {
        let before = self.priority();
        self.score = score;
        self.preemption = preemption;

        let priority = self.priority();
        if priority == before || self.handover.is_some() {
            return;
        }

        if self.role == ElectionRole::Backup {
            if self.challenge.take_if(|start| priority <= start.theirs).is_some() {
                self.reset_down_timer(now);
            }
            return;
        }

        self.due = now;
        if score.is_full() {
            self.offer_at = None;
        } else if priority < before {
            // Backups that preempt have decided by then.
            let wait =
                preemption.delay * 2 + self.election_config.interval * MAX_MISSED_ADVERTISEMENTS;
            self.offer_at = Some(now + wait);
        }
    }

    /// Sets whether this node may hold the addresses.
    pub(crate) fn set_availability(
        &mut self,
        availability: Availability,
        now: Duration,
    ) -> ElectionAction {
        if std::mem::replace(&mut self.availability, availability) == availability {
            return ElectionAction::default();
        }

        if self.role == ElectionRole::Backup {
            self.challenge = None;
            self.reset_down_timer(now);
            if self.may_resume {
                // A successor would advertise within one interval.
                self.due = now + self.active_interval * 5 / 4;
            }
            return ElectionAction::default();
        }

        match availability {
            Availability::OutOfService => self.resign(Reason::Unfit, Some(PRIORITY_RESIGN), now),
            // Its own deafness has made it take over, so it has no clients.
            Availability::Deaf if self.tenure(now) < DEAFNESS_TIME => {
                self.resign(Reason::Unfit, Some(PRIORITY_RESIGN), now)
            }
            Availability::Deaf => {
                let handover =
                    Handover { reason: Reason::Unfit, is_final: true, is_for_deafness: true };
                self.begin_handover(handover, now + DEAF_HOLD_TIME)
            }
            Availability::Available => {
                // The node listens for a successor before it advertises again.
                if let Some(handover @ Handover { is_for_deafness: true, .. }) = &mut self.handover
                {
                    handover.is_final = false;
                    self.due = now + self.election_config.interval * 3 / 2;
                }
                ElectionAction::default()
            }
        }
    }

    /// Whether this node has resigned, and waits for a successor.
    pub(crate) fn is_handing_over(&self) -> bool {
        self.handover.is_some()
    }

    /// Whether this node is a backup that may preempt the active one.
    pub(crate) fn is_challenging(&self) -> bool {
        self.challenge.is_some()
    }

    /// Leaves the addresses to another node, and takes them back only if there is none.
    pub(crate) fn give_up(&mut self, now: Duration) -> ElectionAction {
        self.has_given_up = true;
        match self.role {
            ElectionRole::Active => self.resign(Reason::GivenUp, Some(PRIORITY_RESIGN), now),
            ElectionRole::Backup => ElectionAction::default(),
        }
    }

    /// Resigns, but stays active until a backup takes over. If none does, the node keeps the
    /// addresses, unless it `is_stopping`. [`Reason::GivenUp`] has the effect of [`Election::give_up`].
    pub(crate) fn hand_over(
        &mut self,
        reason: Reason,
        is_stopping: bool,
        now: Duration,
    ) -> ElectionAction {
        let interval = self.election_config.interval;
        let is_final = is_stopping || self.availability != Availability::Available;
        // A backup with a fault waits for up to one and a half intervals.
        let wait = if is_final { interval.min(MAX_SUCCESSOR_WAIT) } else { interval * 2 };

        self.has_given_up |= reason == Reason::GivenUp;
        self.begin_handover(Handover { reason, is_final, is_for_deafness: false }, now + wait)
    }

    fn begin_handover(&mut self, handover: Handover, deadline: Duration) -> ElectionAction {
        self.handover = Some(handover);
        self.offer_at = None;
        self.active_interval = self.active_interval.max(self.election_config.interval);
        self.due = deadline;
        ElectionAction { advertise: Some(PRIORITY_RESIGN), change: None }
    }

    fn complete_handover(&mut self, handover: Handover, now: Duration) -> ElectionAction {
        // A deaf node may have responded to ARP meanwhile. Priority 0 makes its successor announce
        // the addresses again.
        let advertise = handover.is_for_deafness.then_some(PRIORITY_RESIGN);
        self.resign(handover.reason, advertise, now)
    }

    fn resign(&mut self, why: Reason, advertise: Option<u8>, now: Duration) -> ElectionAction {
        if advertise.is_some() {
            // The other nodes time out according to the interval that this node has advertised.
            self.active_interval = self.active_interval.max(self.election_config.interval);
        }
        self.role = ElectionRole::Backup;
        self.offer_at = None;
        self.handover = None;
        self.reset_down_timer(now);
        ElectionAction { advertise, change: Some((ElectionRole::Backup, why)) }
    }

    /// Whether to preempt an active node with this priority.
    fn preempts(&self, theirs: u8) -> bool {
        let config = &self.election_config;
        let has_reason = if self.has_given_up {
            theirs == PRIORITY_UNFIT
        } else {
            let is_eager = config.preempt && !self.preemption.may_serve_less;
            is_eager || self.score.shows_fault(theirs, config.priority)
        };
        has_reason && theirs < self.priority() && self.availability == Availability::Available
    }

    /// Restarts the timer after which the active node counts as down.
    fn reset_down_timer(&mut self, now: Duration) {
        self.due = now + self.active_interval * MAX_MISSED_ADVERTISEMENTS + self.skew();
    }

    /// The lower the priority, the longer a node waits, so that the best one is first.
    fn skew(&self) -> Duration {
        let interval = if self.election_config.version == Version::V2 {
            Duration::from_secs(1)
        } else {
            self.active_interval
        };
        interval * (256 - u32::from(self.priority())) / 256
    }
}

#[cfg(test)]
mod tests;

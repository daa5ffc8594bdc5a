//! Turns what a machine has lost into a priority. No I/O.
//!
//! A machine without a loss advertises its configured priority. Any other counts down from 40, so
//! that adding or removing a working pool changes nothing. The losses form a number with one digit
//! for each [`Kind`], so one loss outweighs all losses of the later kinds. A machine that has lost
//! all its pools is the worst, whatever its check says, since it may be cut off without knowing it.

use std::time::Duration;

use evenkeel_config::VirtualRouter;

/// A node that serves nothing takes the addresses only if no other node does: an error response is
/// better than none.
pub(crate) const PRIORITY_UNFIT: u8 = 1;
/// A node has lost all its pools, but passes its check. If the configured priority is among the
/// reduced ones, it has lost some pools of `"*"`.
pub(crate) const PRIORITY_BARELY_FIT: u8 = 2;
const LEVELS: u32 = VirtualRouter::MAX_REDUCED_PRIORITY as u32;
/// A fault that the active node has had for this long is not explained by single failed probes.
const STEADY_FAULT_TIME: Duration = Duration::from_secs(30);

/// What a machine tracks, the most important first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Kind {
    /// A member of a group, which must be able to receive. The first is needed to take part at all,
    /// so it does not count.
    Router,
    Check,
    /// A pool that the router names, directly or by its site.
    NamedPool,
    /// A pool for which `"*"` stands.
    ImpliedPool,
}

/// How well one thing works, the best first.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Grade {
    Working,
    /// A probe has failed lately.
    RecentlyFailed,
    /// It is not lost, but the active node may still count it as lost.
    RecentlyLost,
    Lost,
}

/// The grades of all things of one kind.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Share {
    total: u32,
    lost: u32,
    recently_lost: u32,
    recently_failed: u32,
    /// How many the active node may not have in its configuration yet.
    pub(crate) added: u32,
    /// How many lost ones only the active node may still have in its configuration.
    pub(crate) removed: u32,
    /// The time within which all machines notice a loss that they share.
    pub(crate) delay: Duration,
}

impl Share {
    /// Counts one more thing.
    pub(crate) fn count(&mut self, grade: Grade) {
        self.total += 1;
        self.lost += u32::from(grade == Grade::Lost);
        self.recently_lost += u32::from(grade == Grade::RecentlyLost);
        self.recently_failed += u32::from(grade == Grade::RecentlyFailed);
    }

    fn add(&mut self, other: Self) {
        self.total += other.total;
        self.lost += other.lost;
        self.recently_lost += other.recently_lost;
        self.recently_failed += other.recently_failed;
        self.added += other.added;
        self.removed += other.removed;
        self.delay = self.delay.max(other.delay);
    }

    fn losses(self) -> Losses {
        Losses { count: self.lost, total: self.total }
    }

    /// The losses that the active node may have without being worse off than this one.
    fn possible_losses(self, age: Duration, skips_delay: bool) -> Losses {
        let total = self.total + self.removed;
        let mut count = self.lost + self.recently_lost + self.removed;
        if age < STEADY_FAULT_TIME {
            count += self.recently_failed;
        }

        let may_be_unnoticed = age < self.delay && !skips_delay;
        if may_be_unnoticed || count > 0 && count + self.added >= total {
            count = total;
        }
        Losses { count, total }
    }
}

/// What a backup knows about a fault of the active node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Evidence {
    pub(crate) priority: u8,
    /// For how long the active node has advertised it.
    pub(crate) age: Duration,
    /// The active node has offered the addresses.
    pub(crate) is_offer: bool,
}

impl Evidence {
    /// A slight fault that has lasted so long that waiting would add nothing.
    pub(crate) const STEADY: Self = Self { priority: u8::MAX, age: Duration::MAX, is_offer: false };
}

/// What works on a machine.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Tally {
    /// Indexed by [`Kind`].
    shares: [Share; 4],
    /// A worker is stalled, or the configuration is missing.
    pub(crate) serves_nothing: bool,
    /// Something keeps failing, or is lost and cannot be tested again. A higher configured priority
    /// is then no reason to take the addresses.
    pub(crate) is_unproven: bool,
}

impl Tally {
    pub(crate) fn share(&mut self, kind: Kind) -> &mut Share {
        &mut self.shares[kind as usize]
    }

    pub(crate) fn add(&mut self, other: Self) {
        for (own, other) in self.shares.iter_mut().zip(other.shares) {
            own.add(other);
        }
        self.serves_nothing |= other.serves_nothing;
        self.is_unproven |= other.is_unproven;
    }

    pub(crate) fn is_full(&self) -> bool {
        !self.serves_nothing && self.shares.iter().all(|share| share.lost == 0)
    }

    /// Whether the machine itself has a fault, rather than its way to some targets.
    pub(crate) fn has_own_fault(&self) -> bool {
        self.serves_nothing || self.shares[Kind::Check as usize].lost > 0
    }

    /// The longest [`Share::delay`].
    pub(crate) fn delay(&self) -> Duration {
        self.shares.iter().map(|share| share.delay).max().unwrap_or_default()
    }

    /// The priority to advertise. A fault always lowers it, except from 1.
    pub(crate) fn priority(&self, configured: u8) -> u8 {
        let losses = self.shares.map(Share::losses);
        self.priority_with(losses, has_no_pool(losses), configured)
    }

    /// The priority if all that is in doubt were lost. An active node below it has a fault that this
    /// machine does not have.
    pub(crate) fn assured_priority(&self, configured: u8, evidence: Evidence) -> u8 {
        // A node that offers the addresses at once has a fault of its own, which needs no delay.
        let is_stalled = evidence.is_offer && evidence.priority == PRIORITY_UNFIT;
        let [routers, others @ ..] = self.shares;
        let routers = routers.possible_losses(evidence.age, evidence.is_offer);
        let [checks, named, implied] =
            others.map(|it| it.possible_losses(evidence.age, is_stalled));
        let losses = [routers, checks, named, implied];

        // Pools that are merely in doubt must not hide a failed check of the active node.
        let worst = self.priority_with(losses, has_no_pool(losses), configured);
        if evidence.priority <= worst || has_no_pool(self.shares.map(Share::losses)) {
            return worst;
        }
        self.priority_with(losses, false, configured)
    }

    /// Whether another machine that tracks the same things can have this priority due to a fault.
    pub(crate) fn shows_fault(&self, theirs: u8, configured: u8) -> bool {
        let totals = self.shares.map(|share| share.total + share.removed);
        let [routers, checks, named, implied] = totals;
        let theirs = u32::from(theirs);
        if theirs <= u32::from(PRIORITY_UNFIT) {
            return theirs > 0;
        }
        if u32::from(configured) <= LEVELS {
            return theirs == u32::from(PRIORITY_BARELY_FIT) && implied > 1;
        }

        let bases = bases(totals);
        let levels: u32 = bases.iter().product();
        // A group that has lost a member no longer counts what that member tracks.
        if theirs >= levels || routers > 0 {
            return theirs < levels;
        }

        let mut rest = levels - theirs;
        let is_possible = bases.into_iter().zip(totals).rev().all(|(base, total)| {
            let digit = rest % base;
            rest /= base;
            digit == 0 || digit < total || digit == base - 1 && total > 0
        });
        // The lowest ones stand for the loss of all pools, or come from release 0.8.0, which counts up.
        is_possible || theirs <= named + implied + checks.min(1)
    }

    fn priority_with(&self, losses: [Losses; 4], is_worst: bool, configured: u8) -> u8 {
        if self.serves_nothing {
            return PRIORITY_UNFIT;
        }
        if losses.iter().all(|losses| losses.count == 0) {
            return configured;
        }

        if u32::from(configured) <= LEVELS {
            let [others @ .., implied] = losses;
            let is_unfit = implied.are_all() || others.iter().any(|losses| losses.count > 0);
            let reduced = if is_unfit { PRIORITY_UNFIT } else { PRIORITY_BARELY_FIT };
            return reduced.min(configured - 1).max(PRIORITY_UNFIT);
        }

        let bases = bases(losses.map(|losses| losses.total));
        let [routers, checks, ..] = losses;
        if is_worst {
            let lowest =
                (bases[0] - 1 - routers.digit(bases[0])) * bases[1..].iter().product::<u32>();
            return (lowest + 1 + u32::from(checks.count < checks.total)) as u8;
        }

        let digits = bases.into_iter().zip(losses);
        let number = digits.fold(0, |number, (base, losses)| number * base + losses.digit(base));
        (bases.iter().product::<u32>() - number) as u8
    }
}

#[derive(Clone, Copy)]
struct Losses {
    count: u32,
    total: u32,
}

impl Losses {
    fn are_all(self) -> bool {
        self.count > 0 && self.count == self.total
    }

    /// The highest digit is kept for the loss of everything, if there are enough digits.
    fn digit(self, base: u32) -> u32 {
        if self.are_all() { base - 1 } else { self.count.min(base.saturating_sub(2).max(1)) }
    }
}

fn has_no_pool([_, _, named, implied]: [Losses; 4]) -> bool {
    Losses { count: named.count + implied.count, total: named.total + implied.total }.are_all()
}

/// How many values the digit of each kind has. The number of pools plays no part in that.
fn bases([routers, checks, named, implied]: [u32; 4]) -> [u32; 4] {
    let routers = (routers + 1).min(3);
    let checks = (checks + 1).min(3);
    let pools = LEVELS / (routers * checks);

    let [named, implied] = match (named, implied) {
        // A group that has lost a member is still better than one that serves nothing.
        (0, 0) => [1, routers.min(2)],
        (0, _) => [1, pools],
        (_, 0) => [pools, 1],
        _ => {
            let named = (pools / 3).clamp(2, 4);
            [named, pools / named]
        }
    };
    [routers, checks, named, implied]
}

#[cfg(test)]
mod tests;

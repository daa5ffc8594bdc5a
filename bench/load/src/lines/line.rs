//! The lines of visitors.

use std::time::Duration;

use clap::ValueEnum;
use evenkeel_testkit::LinePlan;

#[derive(Debug, Clone, Copy, PartialEq, Eq, ValueEnum)]
pub(super) enum Line {
    /// 20 ms, 200 Mbit/s
    Fibre,
    /// 30 ms, 100 Mbit/s down and 20 up, with a queue of 200 ms
    Home,
    /// 4 ms, 10 Mbit/s, with a queue of 200 ms
    Uplink,
    /// 150 ms, 100 Mbit/s
    Far,
    /// 70 ms, 20 Mbit/s down and 5 up, with 1 % loss
    Mobile,
    /// Like mobile, with losses in bursts of four packets on average
    Bursty,
    /// 200 ms, 2 Mbit/s, with a queue of 1 s
    Slow,
    /// 50 ms, 2 Mbit/s
    Narrow,
}

impl Line {
    pub(super) fn plan(self, seed: u64) -> LinePlan {
        let plain = |mbit_per_second, round_trip_ms| {
            let round_trip = Duration::from_millis(round_trip_ms);
            LinePlan {
                queue: Some(round_trip),
                mtu: 1500,
                seed,
                ..LinePlan::new(mbit_per_second, round_trip)
            }
        };

        match self {
            Self::Fibre => plain(200, 20),
            Self::Home => LinePlan {
                up_mbit_per_second: 20,
                queue: Some(Duration::from_millis(200)),
                ..plain(100, 30)
            },
            Self::Uplink => LinePlan { queue: Some(Duration::from_millis(200)), ..plain(10, 4) },
            Self::Far => plain(100, 150),
            Self::Mobile => LinePlan { up_mbit_per_second: 5, loss: 0.01, ..plain(20, 70) },
            Self::Bursty => LinePlan { loss_burst_packets: 4.0, ..Self::Mobile.plan(seed) },
            Self::Slow => LinePlan { queue: Some(Duration::from_secs(1)), ..plain(2, 200) },
            Self::Narrow => plain(2, 50),
        }
    }

    /// The size of a transfer that lasts beyond slow start.
    pub(super) fn bulk_bytes(self) -> usize {
        match self {
            Self::Fibre | Self::Home | Self::Far => 16_000_000,
            Self::Uplink | Self::Mobile | Self::Bursty | Self::Slow | Self::Narrow => 1_000_000,
        }
    }
}

//! Checks that the UDP receive buffers of HTTP/3 can be as large as wanted.

use evenkeel_config::Config;
use evenkeel_net::datagram::{RECEIVE_BUFFER_BYTES, available_receive_buffer};

use super::MissingRequirement;

pub(super) fn is_used(config: &Config) -> bool {
    config.listeners.iter().any(|listener| listener.http3.is_some())
}

pub(super) fn examine(config: &Config) -> Vec<MissingRequirement> {
    let available = is_used(config).then(available_receive_buffer).and_then(Result::ok);
    available.and_then(check_buffer).into_iter().collect()
}

fn check_buffer(available: usize) -> Option<MissingRequirement> {
    (available < RECEIVE_BUFFER_BYTES).then(|| MissingRequirement {
        what: format!(
            "HTTP/3 loses packets in bursts, because a UDP receive buffer gets {} KiB instead of {} KiB",
            available >> 10,
            RECEIVE_BUFFER_BYTES >> 10
        ),
        commands: vec![format!("sysctl -w net.core.rmem_max={RECEIVE_BUFFER_BYTES}")],
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_default_of_linux_is_too_small() {
        assert_eq!(
            check_buffer(212_992).unwrap().to_string(),
            "# HTTP/3 loses packets in bursts, because a UDP receive buffer gets 208 KiB instead of 4096 KiB\n\
             sysctl -w net.core.rmem_max=4194304\n"
        );
        assert_eq!(check_buffer(RECEIVE_BUFFER_BYTES), None);
    }
}

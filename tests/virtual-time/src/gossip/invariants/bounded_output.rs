//! Messages, bursts of datagrams and repeated timeouts are limited.

use super::ProcessActivity;

/// The maximum size of a request or response on a stream.
const STREAM_BYTES_MAX: usize = 256 * 1024;
/// The maximum number of datagrams per input: 40 monitored peers that are probed through three helpers each, and a gossip round.
const DATAGRAMS_PER_INPUT_MAX: usize = 256;
/// The number of repeated timeouts at one time that counts as a busy loop.
const TIMER_REPETITIONS_MAX: u32 = 100;

pub(super) const NAME: &str = "messages, bursts and timeouts are limited";

/// Checks one activity. This runs for each event, so it is not a method that all invariants have.
pub(super) fn check(activity: ProcessActivity) -> Result<(), String> {
    match activity {
        ProcessActivity::DatagramSent { bytes, bytes_max } if bytes > bytes_max => {
            Err(format!("a datagram of {bytes} bytes (limit: {bytes_max})"))
        }
        ProcessActivity::StreamMessageSent { bytes } if bytes > STREAM_BYTES_MAX => {
            Err(format!("a stream message of {bytes} bytes (limit: {STREAM_BYTES_MAX})"))
        }
        ProcessActivity::InputHandled { datagrams } if datagrams > DATAGRAMS_PER_INPUT_MAX => {
            Err(format!("one input caused {datagrams} datagrams (limit: {DATAGRAMS_PER_INPUT_MAX})"))
        }
        ProcessActivity::TimerRan { repetitions } if repetitions == TIMER_REPETITIONS_MAX => {
            Err(format!("a timer fired {repetitions} times without a delay"))
        }
        _ => Ok(()),
    }
}

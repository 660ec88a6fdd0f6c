//! The window of a store whose limits cannot hold the records of a day.

use crate::{base::MissingSetting, idempotency::values::CacheLimits};

/// Returns the line to add, unless the user has chosen the window.
pub(super) fn missing_window(limits: &CacheLimits) -> Option<MissingSetting> {
    if limits.has_stated_window() {
        return None;
    }

    Some(MissingSetting::new(
        "window=DURATION",
        "Add it to the URL of the store, or use `CacheLimits::with_window`. A repeat after the window runs again, so choose a longer \
         time than any client or queue repeats a call, such as `window=1h`. The limits must hold it: `entries_max` the keyed calls \
         of a window, and `bytes_max` their responses.",
    ))
}

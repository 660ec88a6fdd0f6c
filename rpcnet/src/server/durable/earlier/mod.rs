//! The readers of the steps that releases up to 0.2.5 have stored. A request is converted under its first claim by this release.
//!
//! | file | content |
//! |---|---|
//! | `conversion` | turns all that an earlier release has left into rows |
//! | `journal` | the entries of releases 0.2.4 and 0.2.5 |
//! | `log` | the records in which release 0.2.3 has noted that steps have run |
//! | `calls` | the recorded calls of a converted step |

mod calls;
mod conversion;
mod journal;
mod log;

pub(super) use self::{
    calls::EarlierCalls,
    conversion::{Conversion, convert},
};

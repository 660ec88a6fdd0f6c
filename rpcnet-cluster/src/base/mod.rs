//! The values and small mechanisms that several folders share. This folder uses no other one.
//!
//! | modules | content |
//! |---|---|
//! | `id`, `instance`, `node`, `tags` | a node, its processes, and the tags that have a meaning for RpcNet |
//! | `selector` | conditions on tags |
//! | `interface` | the interface of link-local addresses |
//! | `event`, `published_view` | the changes of a cluster, and subscriptions to them |
//! | `circuit_state` | the state of a circuit breaker or an ejected worker |
//! | `standing` | how good a worker is for a call |
//! | `slow_start` | the growing share of a worker that has started to get calls |
//! | `backoff`, `sliding_window`, `time` | growing delays, expiring counts, and times that cannot overflow |

mod backoff;
mod circuit_state;
mod event;
mod id;
mod instance;
mod interface;
mod node;
mod published_view;
mod selector;
mod sliding_window;
mod slow_start;
mod standing;
mod tags;
mod time;

pub use circuit_state::CircuitState;
pub use event::ClusterEvent;
pub use id::{Generation, Incarnation, NodeId};
pub use node::{MemberView, Node, NodeState};
pub use selector::{Selector, SelectorError};
pub use standing::Standing;
pub use tags::{DRAINING_TAG, IDENTITY_TAG, SERVICES_TAG, VERSION_TAG};

pub(crate) use backoff::{Backoff, jittered_backoff};
pub(crate) use instance::Instance;
pub(crate) use interface::Interface;
pub(crate) use node::DEPARTED_MEMBERS_MAX;
pub(crate) use published_view::{PublishedView, Subscription, View};
pub(crate) use sliding_window::SlidingWindow;
pub(crate) use slow_start::slow_start_factor;
pub(crate) use tags::{LEAVING_TAG, LEAVING_VALUE, NOT_READY_TAG, STARTING_VALUE, split_services};
pub(crate) use time::{DELAY_MAX, add_clamped};

/// Returns whether `count` is more than half of `total`. If so many workers fail, they probably have a common cause.
pub(crate) fn is_majority(count: usize, total: usize) -> bool {
    count * 2 > total
}

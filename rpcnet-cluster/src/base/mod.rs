//! The values and small mechanisms that several folders share. This folder uses no other one.

mod backoff;
mod circuit_state;
mod event;
mod id;
mod instance;
mod node;
mod published_view;
mod sliding_window;
mod tags;
mod time;

pub use circuit_state::CircuitState;
pub use event::ClusterEvent;
pub use id::{Generation, Incarnation, NodeId};
pub use node::{MemberView, Node, NodeState};
pub use tags::{DRAINING_TAG, IDENTITY_TAG};

pub(crate) use backoff::{Backoff, jittered_backoff};
pub(crate) use instance::Instance;
pub(crate) use node::DEPARTED_MEMBERS_MAX;
pub(crate) use published_view::{PublishedView, Subscription, View};
pub(crate) use sliding_window::SlidingWindow;
pub(crate) use tags::NOT_READY_TAG;
pub(crate) use time::{DELAY_MAX, add_clamped};

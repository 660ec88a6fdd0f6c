//! Request ids that move between servers: `handovers` replies to the queries of clients, and `notes` remembers where each id went.

mod alias;
mod handovers;
mod notes;

pub(crate) use self::{
    alias::Alias,
    handovers::{HandoverQuery, Handovers},
};

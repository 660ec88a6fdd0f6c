//! A shop whose durable checkout charges and ships in steps, and whose customers never retry.
//!
//! Each order belongs to a [`Case`], which selects a changed or careless part of the handler. The [`Operator`] helps the orders that wait,
//! and cancels some. The [`History`] judges all of them. The program `resilience` runs the shop in virtual time, and `faults` as real
//! processes.

mod cancel;
mod checkout;
mod customer;
mod history;
mod operator;
mod order;
mod services;
pub mod verdict;

pub use self::{
    checkout::Release,
    customer::{PlacedOrder, Query, Reply, ask_last, place_once, place_or_start},
    history::{Effect, Entry, Event, History, Row},
    operator::Operator,
    order::{CUSTOMERS, Case, Order, Version},
    services::{CHECKOUT, Database, PAYMENT, SHIPPING, ShopError, TIERS, wire},
};

//! An order, and the case of the handler that it tests.

use std::time::Duration;

use rpcnet::prelude::Uuid;
use serde::{Deserialize, Serialize};

/// The customers have their own identities, and use the same request ids.
pub const CUSTOMERS: u32 = 2;

/// Each list price is a multiple of this number of cents, so a charge shows whether it has the rebate.
pub(super) const PRICE_UNIT: u32 = 1000;
pub(super) const REBATE: u32 = 100;

/// The version of the code of checkout.
#[derive(Debug, Clone, Copy, PartialEq, clap::ValueEnum)]
pub enum Version {
    /// As `Old`, without the undo.
    WithoutUndo,
    /// Has none of the changes.
    Old,
    /// Has the change of each case.
    New,
    /// As `New`, without the mistakes of the careless cases. Its undo reads each name that the charge has had.
    Mended,
}

/// The part of the handler that an order runs.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Case {
    /// All versions have the same steps.
    Plain,
    /// Three sellers are paid in parallel steps, which start in another order in each run.
    Parallel,
    /// Shipping refuses the parcel, and the handler refunds the charge.
    Refund,
    /// Shipping refuses the parcel. The same step then books a courier, whose response is lost. The handler refunds after each error.
    FailingFallback,
    /// The step makes its keyed call in a spawned task, and then fails.
    SpawnedCall,
    /// The step calls a durable method, which fails before its first step.
    DurableCallee,
    /// A provider does not respond.
    HangingProvider,
    /// Payment records its outage as the response.
    RecordedOutage,
    /// The step calls a method without `rerun`.
    WithoutRerun,

    /// The new version renames `charge`.
    RenamedStep,
    /// The same with `patched`.
    PatchedRename,
    /// The new version has a further step before the charge.
    InsertedStep,
    /// The same with `patched`.
    PatchedInsertion,
    /// The new version lacks a step before the charge.
    RemovedStep,
    /// The same with `patched`.
    PatchedRemoval,
    /// The new version authorizes the card, and captures the amount at the end.
    Authorization,
    /// The order has a value for the argument `discount`, which only the new version has.
    Discount,
    /// The new version renames the field with the rebate in the value of a step.
    RenamedField,
    /// The new version adds a field without importance to that value.
    AddedField,

    /// Careless: a loop has another order in each run, and ends an expired order unless it has passed the charge.
    UnstableLoop,
    /// Careless: one branch of `join!` ends an expired order before the charge.
    CheckInBranch,
    /// Careless: the charge is a step inside a step.
    NestedStep,
}

impl Case {
    /// All cases.
    pub const ALL: [Self; 22] = [
        Self::Plain,
        Self::Parallel,
        Self::Refund,
        Self::FailingFallback,
        Self::SpawnedCall,
        Self::DurableCallee,
        Self::HangingProvider,
        Self::RecordedOutage,
        Self::WithoutRerun,
        Self::RenamedStep,
        Self::PatchedRename,
        Self::InsertedStep,
        Self::PatchedInsertion,
        Self::RemovedStep,
        Self::PatchedRemoval,
        Self::Authorization,
        Self::Discount,
        Self::RenamedField,
        Self::AddedField,
        Self::UnstableLoop,
        Self::CheckInBranch,
        Self::NestedStep,
    ];

    /// Returns the steps or fields of which the error of a waiting order must name one. Without any, `version` must finish the order.
    pub(super) fn misfits(self, version: Version) -> &'static [&'static str] {
        match (self, version) {
            (_, Version::Mended) => &[],
            (_, Version::WithoutUndo) => self.misfits(Version::Old),
            (Self::RenamedStep, _) | (Self::PatchedRename, Version::Old) => &["charge card"],
            (Self::InsertedStep | Self::RemovedStep, _) => &["fraud check"],
            (Self::PatchedInsertion | Self::PatchedRemoval, Version::Old) => &["fraud check"],
            (Self::Authorization, _) => &["authorize"],
            (Self::Discount, Version::Old) => &["discount"],
            (Self::RenamedField, Version::Old) => &["reduction"],
            (Self::RenamedField, Version::New) => &["rebate"],
            (Self::AddedField, Version::Old) => &["catalog"],
            (Self::UnstableLoop, _) => &["reserve", "charge"],
            (Self::CheckInBranch | Self::NestedStep, _) => &["charge"],
            _ => &[],
        }
    }

    /// Returns the further steps for an order that is cancelled: the undo does not read the charge of another version.
    pub(super) fn misfits_of_undo(self, version: Version) -> &'static [&'static str] {
        match (self, version) {
            (Self::RenamedStep | Self::Authorization, Version::New) => &["charge", "refund"],
            (Self::RenamedStep | Self::Authorization | Self::PatchedRename, Version::Old) => &["refund"],
            _ => &[],
        }
    }
}

/// The argument of checkout. Its times are those of [`Database::now`](super::Database::now).
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct Order {
    /// Identifies the order in its shop.
    pub number: u32,
    /// The part of the handler that it runs.
    pub case: Case,
    /// The time of its call.
    pub placed_at: Duration,
    /// Its runs fail until this time, so that other workers and versions continue it. Unless its case has a failure, a query fails.
    pub stalls_until: Duration,
    /// Whether that query precedes the charge.
    pub stalls_early: bool,
}

impl Order {
    /// Creates an order that does not stall.
    pub fn new(number: u32, case: Case, now: Duration) -> Self {
        Self { number, case, placed_at: now, stalls_until: Duration::ZERO, stalls_early: false }
    }

    /// Creates an order that stalls for up to 10 s, in three of four cases.
    pub fn draw(number: u32, case: Case, now: Duration, random: &mut fastrand::Rng) -> Self {
        let stall = if random.u8(..4) == 0 { 0 } else { random.u64(..10_000) };
        let stalls_until = now + Duration::from_millis(stall);
        Self { stalls_until, stalls_early: random.bool(), ..Self::new(number, case, now) }
    }

    pub(super) fn request_id(self) -> Uuid {
        Uuid::from_u128(u128::from(1 + self.number / CUSTOMERS))
    }

    pub(super) fn customer(self) -> u32 {
        self.number % CUSTOMERS
    }

    /// Returns whether payment declines its card.
    pub fn is_declined(self) -> bool {
        self.number % 11 == 10
    }

    /// Returns the cents by which its charge must be below a list price.
    pub(super) fn rebate(self) -> u32 {
        if matches!(self.case, Case::Discount | Case::RenamedField) { REBATE } else { 0 }
    }
}

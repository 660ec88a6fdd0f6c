//! The undo of a cancelled order: it recalls the parcel, and refunds the charge.

use super::{Run, SELLERS};
use crate::orders::{
    history::{Effect, Row},
    order::{Case, Version},
    services::{Database, ShopError},
};

const KEPT_STEPS: [&str; 8] =
    ["price", "fraud check", "reserve", "reserve 1", "reserve 2", "invoice", "capture", "mail"];

impl<D: Database> Run<'_, D> {
    pub(super) async fn undo(&self) -> Result<(), ShopError> {
        let (ctx, order) = (self.ctx, self.order);
        ctx.keep_steps(KEPT_STEPS);
        for seller in SELLERS {
            ctx.keep_steps([format!("payout {seller}"), format!("booking {seller}")]);
        }

        let mut charge = None;
        for name in self.charge_steps() {
            // The step of `SpawnedCall` has the value `None` for a declined card.
            charge = charge.or(ctx.step_value::<Option<Row>>(name)?.flatten());
        }
        let parcel = ctx.step_value::<Row>("ship")?;
        let is_refunded = ctx.step_value::<Row>("refund")?.is_some();

        if let Some(parcel) = parcel {
            self.call("recall", |id| self.till.shipping.recall(id, order, parcel.cents)).await?;
        }
        let Some(Row { cents, .. }) = charge else { return Ok(()) };
        if is_refunded {
            return Ok(());
        }

        // The handler has a step of this name too.
        self.query(order.number.is_multiple_of(3))?;
        self.book("refund", Effect::Refund, cents).await?;
        self.query(true)?;

        let note = Row::new(order, Effect::CreditNote, cents, None, self.now());
        self.till.database.complete(ctx, note).await.map(drop)
    }

    /// Returns the names under which this version looks for the charge. After a rename, only a careful one has the earlier name too.
    fn charge_steps(&self) -> &'static [&'static str] {
        match (self.till.release.version, self.order.case) {
            (Version::Mended, _) => &["charge", "charge card", "authorize", "pay by card"],
            (Version::New, Case::PatchedRename) => &["charge", "charge card"],
            (Version::New, Case::RenamedStep) => &["charge card"],
            (Version::New, Case::Authorization) => &["authorize"],
            _ => &["charge"],
        }
    }
}
